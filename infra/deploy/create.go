package deploy

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"embed"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"text/template"

	"warren/definitions"
	"warren/internal/project"
	"warren/topology"
	"warren/topology/stackconfig"
)

//go:embed template
var templates embed.FS

// Choices are what a new stack is. The zero value is three nodes from the official images on one machine.
type Choices struct {
	Image, HAProxyImage string
	// Hosts are engines such as ssh://root@192.0.2.1, one for each node. "=ADDRESS" follows if clients and other
	// hosts reach it at another address than that of the engine.
	Hosts []string
	// TLS is required by default on several hosts, and off on one machine.
	TLS        topology.TLS
	Monitoring bool
	// Backend is where Pulumi keeps the state. The default is PULUMI_BACKEND_URL, or a folder in the user's
	// home.
	Backend string
}

// CheckFolder returns an error unless a folder is empty, or a project to which [Create] can add a stack.
func CheckFolder(dir string) error {
	entries, err := os.ReadDir(dir)
	var names []string
	for _, entry := range entries {
		// A new repository may be there, and the command itself.
		if !slices.Contains([]string{".git", ".DS_Store", "warren"}, entry.Name()) {
			names = append(names, entry.Name())
		}
	}
	if err != nil || len(names) == 0 || project.Read(dir).Installed() {
		return err
	}
	return fmt.Errorf("this folder is not empty: it has %s. Nothing was changed: run this in a new folder",
		strings.Join(names[:min(3, len(names))], ", "))
}

// Create writes the file of a new stack into a folder, and a project around it if that is empty. It returns
// the names of the files, or an error with all mistakes and nothing written. It gets Pulumi first, which it
// says on progress.
func Create(ctx context.Context, dir, stack string, choices Choices, progress io.Writer) ([]string, error) {
	if err := CheckFolder(dir); err != nil {
		return nil, err
	}
	files, err := choices.render(ctx, dir, stack)
	if err != nil {
		return nil, err
	}
	if err := project.GetPulumi(ctx, progress); err != nil {
		return nil, err
	}
	maps.DeleteFunc(files, func(name string, _ []byte) bool {
		_, err := os.Stat(filepath.Join(dir, name))
		return err == nil
	})
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o644); err != nil {
			return nil, err
		}
	}
	return slices.Sorted(maps.Keys(files)), nil
}

// notInName matches what the name of a Pulumi project can't have.
var notInName = regexp.MustCompile(`[^A-Za-z0-9_.-]+`)

// render returns the files of a project in a folder, by their names.
func (c Choices) render(ctx context.Context, dir, stack string) (map[string][]byte, error) {
	config := topology.Config{Image: c.Image, HAProxyImage: c.HAProxyImage, TLS: c.TLS}
	var problems []error
	for i, written := range c.Hosts {
		host, err := parseHost(ctx, written)
		host.Name = fmt.Sprintf("h%d", i+1)
		config.Hosts, problems = append(config.Hosts, host), append(problems, err)
		config.TLS, config.Nodes.Count = cmp.Or(c.TLS, topology.TLSRequired), len(c.Hosts)
	}
	dir, err := filepath.Abs(dir)
	if err := errors.Join(append(problems, err)...); err != nil {
		return nil, err
	}
	cluster, err := stackconfig.New(stack, stackconfig.ForProduction(config))
	if err != nil {
		return nil, err
	}
	name := notInName.ReplaceAllString(filepath.Base(dir), "-")
	// Another folder of the same name must not share the state.
	unique := name + "-" + strings.ToLower(rand.Text()[:6])
	own := url.URL{Scheme: "file", Path: filepath.Join(project.Home(), unique)}
	values := map[string]any{
		"Project": name, "Backend": withoutPassword(cmp.Or(c.Backend, os.Getenv("PULUMI_BACKEND_URL"),
			own.String())),
		"Image": cluster.Image, "HAProxyImage": cluster.HAProxyImage, "Nodes": len(cluster.Nodes),
		"Hosts": cluster.Hosts, "TLS": string(cluster.TLS), "Monitoring": c.Monitoring,
	}
	if c.Monitoring && strings.HasPrefix(cluster.Image, topology.ImagePrefix) { // so there may be no registry
		values["Monitoring"] = fmt.Sprintf("{prometheusImage: %q, alertmanagerImage: %q}",
			topology.DefaultPrometheusImage, topology.DefaultAlertmanagerImage)
	}
	all := template.Must(template.New("").Funcs(template.FuncMap{"quote": strconv.Quote}).
		ParseFS(templates, "template/*"))
	files := map[string][]byte{}
	for file, from := range map[string]string{
		"Pulumi.yaml": "Pulumi.yaml", project.StackFile(stack): "stack.yaml", "app.yaml": "app.yaml",
		".gitignore": "gitignore",
	} {
		var text bytes.Buffer
		if err := all.ExecuteTemplate(&text, from, values); err != nil {
			return nil, err
		}
		files[file] = text.Bytes()
	}
	return files, nil
}

// withoutPassword returns the URL of a backend as it may be shown and committed.
func withoutPassword(backend string) string {
	u, err := url.Parse(backend)
	if err != nil || u.User == nil {
		return backend
	}
	u.User = url.User(u.User.Username())
	return u.String()
}

// parseHost reads "ENGINE" or "ENGINE=ADDRESS". An engine without a scheme is reached by SSH.
func parseHost(ctx context.Context, written string) (host topology.Host, err error) {
	host.Engine, host.Address, _ = strings.Cut(written, "=")
	if !strings.Contains(host.Engine, "://") {
		host.Engine = "ssh://" + host.Engine
	}
	if engine, err := url.Parse(host.Engine); err == nil && host.Address == "" {
		if found, _ := net.DefaultResolver.LookupIP(ctx, "ip4", engine.Hostname()); len(found) > 0 {
			host.Address = found[0].String()
		}
	}
	if host.Address == "" {
		return host, fmt.Errorf("the IP address of host %s is not known: write it as %[1]s=ADDRESS", written)
	}
	return host, nil
}

// languagePlugin is what Pulumi runs for `runtime: warren`.
const languagePlugin = `#!/bin/sh
# Pulumi runs this for "runtime: warren".
exec "${` + project.ProgramVariable + `:-warren}" pulumi-language "$@"
`

// writeSupport writes the language plugin and the schemas of this version into a project, where they differ.
func writeSupport(root string) error {
	folder := filepath.Join(root, ".warren")
	errs := []error{os.MkdirAll(folder, 0o755)}
	write := func(name string, text []byte, mode os.FileMode) {
		if there, _ := os.ReadFile(filepath.Join(folder, name)); !bytes.Equal(there, text) {
			errs = append(errs, os.WriteFile(filepath.Join(folder, name), text, mode))
		}
	}
	write("pulumi-language-"+project.Runtime, []byte(languagePlugin), 0o755)
	for name, schema := range map[string]*topology.Schema{
		"stack.schema.json": stackconfig.FileSchema(), "app.schema.json": definitions.FileSchema(),
	} {
		text, err := json.MarshalIndent(schema, "", "  ")
		errs = append(errs, err)
		write(name, text, 0o644)
	}
	return errors.Join(errs...)
}
