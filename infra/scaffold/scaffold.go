// Package scaffold writes the files of a new project or stack, for `warren init`.
package scaffold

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
	"warren/internal/atomicfile"
	"warren/internal/project"
	"warren/topology"
	"warren/topology/stackconfig"
)

//go:embed template
var templates embed.FS

// Choices describes a new stack. The zero value is three nodes on one machine, using the official images.
type Choices struct {
	// Image and HAProxyImage are the images of the nodes and of the load balancer.
	Image, HAProxyImage string
	// Hosts lists one Docker engine for each node, such as ssh://root@192.0.2.1. An engine is followed by
	// "=ADDRESS" if clients and other hosts reach the host at a different address.
	Hosts []string
	// TLS is the TLS mode. The default is "required" on several hosts, and "off" on one machine.
	TLS topology.TLS
	// Monitoring enables Prometheus and Alertmanager.
	Monitoring bool
	// Backend is where Pulumi stores the state. The default is PULUMI_BACKEND_URL, or else a directory below
	// the user's home directory.
	Backend string
}

// CheckDirectory returns an error unless dir is empty or contains a project to which [Create] can add a
// stack.
func CheckDirectory(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	var names []string
	for _, entry := range entries {
		// The directory may already contain a new Git repository and the warren binary.
		if !slices.Contains([]string{".git", ".DS_Store", "warren"}, entry.Name()) {
			names = append(names, entry.Name())
		}
	}
	if len(names) == 0 || project.Read(dir).IsStandalone() {
		return nil
	}
	return fmt.Errorf("this directory is not empty: it contains %s. Nothing was changed: run this in a new "+
		"directory",
		strings.Join(names[:min(3, len(names))], ", "))
}

// Create writes the file of a new stack into dir. If dir is empty, it also writes the other files of a
// project. It returns the names of the files that it created. If the choices are invalid, it writes nothing
// and returns an error that lists all problems. It downloads Pulumi if necessary, and reports that to out.
func Create(ctx context.Context, dir, stack string, choices Choices, out io.Writer) ([]string, error) {
	if err := errors.Join(project.CheckReference(stack), CheckDirectory(dir)); err != nil {
		return nil, err
	}
	files, err := choices.Render(ctx, dir, stack)
	if err != nil {
		return nil, err
	}
	if err := project.EnsurePulumi(ctx, out); err != nil {
		return nil, err
	}
	// Never overwrite a file that already exists.
	maps.DeleteFunc(files, func(name string, _ []byte) bool {
		_, err := os.Lstat(filepath.Join(dir, name))
		return err == nil
	})
	for name, text := range files {
		if err := atomicfile.Write(filepath.Join(dir, name), text, 0o644); err != nil {
			return nil, err
		}
	}
	return slices.Sorted(maps.Keys(files)), nil
}

// invalidNameChars matches the characters that are not allowed in the name of a Pulumi project.
var invalidNameChars = regexp.MustCompile(`[^A-Za-z0-9_.-]+`)

// Render returns the files of a new project in dir, keyed by file name.
func (c Choices) Render(ctx context.Context, dir, stack string) (map[string][]byte, error) {
	config := topology.Config{Image: c.Image, HAProxyImage: c.HAProxyImage, TLS: c.TLS}
	var problems []error
	if public := project.WithoutCredentials(c.Backend); public != c.Backend {
		problems = append(problems, fmt.Errorf("--backend contains credentials or unknown parameters, which must "+
			"not be stored in Pulumi.yaml. Pass %s, and set PULUMI_BACKEND_URL to the full URL", public))
	}
	for i, spec := range c.Hosts {
		host, err := ParseHost(ctx, spec)
		if err != nil {
			problems = append(problems, err)
		}
		host.Name = fmt.Sprintf("h%d", i+1)
		config.Hosts = append(config.Hosts, host)
	}
	if len(problems) > 0 {
		return nil, errors.Join(problems...)
	}
	if len(c.Hosts) > 0 {
		config.Nodes.Count = len(c.Hosts)
	}
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	cluster, err := stackconfig.New(project.ShortName(stack), config)
	if err != nil {
		return nil, err
	}

	name := invalidNameChars.ReplaceAllString(filepath.Base(dir), "-")
	// The random suffix keeps two directories with the same name from sharing a state.
	unique := name + "-" + strings.ToLower(rand.Text()[:6])
	defaultBackend := url.URL{Scheme: "file", Path: filepath.Join(project.Home(), unique)}
	backend := cmp.Or(c.Backend, os.Getenv("PULUMI_BACKEND_URL"), defaultBackend.String())
	values := map[string]any{
		"Project":      name,
		"Backend":      project.WithoutCredentials(backend),
		"Image":        cmp.Or(c.Image, cluster.Image),
		"HAProxyImage": cluster.HAProxyImage,
		"Nodes":        len(cluster.Nodes),
		"Hosts":        cluster.Hosts,
		"TLS":          string(cluster.TLS),
		"StatesTLS":    c.TLS != "" || cluster.HasTLS(),
		"Monitoring":   c.Monitoring,
	}
	// Someone who uses Warren's own RabbitMQ image may not have access to a registry, so use Warren's
	// monitoring images too. The template then gets a YAML object instead of a boolean.
	if c.Monitoring && slices.ContainsFunc(cluster.Images(), topology.IsOwnImage) {
		values["Monitoring"] = fmt.Sprintf("{prometheusImage: %q, alertmanagerImage: %q}",
			topology.LocalPrometheusImage, topology.LocalAlertmanagerImage)
	}

	parsed := template.Must(template.New("").Funcs(template.FuncMap{"quote": strconv.Quote}).
		ParseFS(templates, "template/*"))
	files := map[string][]byte{}
	for file, templateName := range map[string]string{
		"Pulumi.yaml": "Pulumi.yaml", project.StackFile(stack): "stack.yaml", "app.yaml": "app.yaml",
		".gitignore": "gitignore",
	} {
		var text bytes.Buffer
		if err := parsed.ExecuteTemplate(&text, templateName, values); err != nil {
			return nil, err
		}
		files[file] = text.Bytes()
	}
	return files, nil
}

// ParseHost parses "ENGINE" or "ENGINE=ADDRESS". An engine without a scheme is reached over SSH.
func ParseHost(ctx context.Context, spec string) (host topology.Host, err error) {
	host.Engine, host.Address, _ = strings.Cut(spec, "=")
	if !strings.Contains(host.Engine, "://") {
		host.Engine = "ssh://" + host.Engine
	}
	if engine, err := url.Parse(host.Engine); err == nil && host.Address == "" {
		if addresses, _ := net.DefaultResolver.LookupIP(ctx, "ip4", engine.Hostname()); len(addresses) > 0 {
			host.Address = addresses[0].String()
		}
	}
	if host.Address == "" {
		return host, fmt.Errorf("cannot determine the IP address of host %s: write it as %[1]s=ADDRESS", spec)
	}
	return host, nil
}

// languagePlugin is the script that Pulumi runs for `runtime: warren`.
const languagePlugin = `#!/bin/sh
# Pulumi runs this for "runtime: warren".
exec "${` + project.ProgramVariable + `:-warren}" pulumi-language "$@"
`

// WriteSupportFiles writes the language plugin and this version's JSON schemas into a project.
func WriteSupportFiles(root string) error {
	dir := filepath.Join(root, ".warren")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	plugin := filepath.Join(dir, "pulumi-language-"+project.Runtime)
	if err := writeIfChanged(plugin, []byte(languagePlugin), 0o755); err != nil {
		return err
	}

	schemas := map[string]*topology.Schema{
		"stack.schema.json": stackconfig.FileSchema(),
		"app.schema.json":   definitions.FileSchema(),
	}
	for name, schema := range schemas {
		text, err := json.MarshalIndent(schema, "", "  ")
		if err != nil {
			return err
		}
		if err := writeIfChanged(filepath.Join(dir, name), text, 0o644); err != nil {
			return err
		}
	}
	return nil
}

// writeIfChanged writes a file unless it already has the content.
func writeIfChanged(file string, content []byte, mode os.FileMode) error {
	if existing, err := os.ReadFile(file); err == nil && bytes.Equal(existing, content) {
		return nil
	}
	return atomicfile.Write(file, content, mode)
}
