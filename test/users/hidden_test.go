//go:build cluster

package users

import (
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/test/livestack"
	"warren/topology"
	"warren/verify/fault"
	"warren/verify/scenario"
	"warren/verify/traffic"
)

// requireHidden requires that no secret is in what anybody may read: what the engine says of containers,
// their logs, the command lines of their processes, Pulumi's state and outputs without --show-secrets, and
// the report of a verification. Private keys and the Erlang cookie are secrets of every stack.
func requireHidden(t *testing.T, s *livestack.Stack, c *cluster.Cluster, secrets map[string]string) {
	t.Helper()
	first := c.Nodes()[0].Container
	cookie, err := c.Run(t.Context(), first, "cat", topology.DataCookiePath)
	require.NoError(t, err)
	pair, err := c.Run(t.Context(), first, "cat", topology.CertificatePath)
	require.NoError(t, err)
	lines := strings.Split(pair, "\n")
	require.Contains(t, lines[0], "PRIVATE KEY")
	secrets["the Erlang cookie"], secrets["a node's private key"] = cookie, lines[1]
	secrets["the authority's private key"] = authorityKey(t, s)
	secrets["the agents' password"] = topology.Secrets{ErlangCookie: cookie}.AgentPassword()
	texts := readable(t, s)
	maps.Copy(texts, reported(t, c))
	for name, text := range texts {
		for what, secret := range secrets {
			require.NotEmpty(t, secret, what)
			assert.NotContains(t, shown(text, secret), secret, "%s is in %s", what, name)
		}
	}
	// The search finds what there is.
	assert.Contains(t, texts["the state"], c.Outputs().Network)
	assert.Contains(t, texts["index.html of the report"], c.Nodes()[0].Name)
	found, err := c.Run(t.Context(), first, "grep", "-c", "PRIVATE KEY", topology.CertificatePath)
	require.NoError(t, err)
	assert.NotEqual(t, "0", found)
}

// shown is the part of a text around a secret, so that a failure shows no more than that.
func shown(text, secret string) string {
	i := strings.Index(text, secret)
	if i < 0 {
		return ""
	}
	return text[max(0, i-80):min(len(text), i+len(secret)+80)]
}

// authorityKey is a line of the private key of the stack's authority, which only the state has.
func authorityKey(t *testing.T, s *livestack.Stack) string {
	t.Helper()
	export := s.Command(t.Context(), "pulumi", "stack", "export", "--show-secrets", "--stack", s.Name)
	text, err := export.Output()
	require.NoError(t, err)
	var state struct {
		Deployment struct {
			Resources []struct {
				URN     string
				Outputs json.RawMessage
			}
		}
	}
	require.NoError(t, json.Unmarshal(text, &state))
	for _, r := range state.Deployment.Resources {
		if strings.HasSuffix(r.URN, "Stash::ca") {
			// It is JSON in JSON, which has backslashes before the end of a line.
			found := regexp.MustCompile(`PRIVATE KEY-----\\+n([A-Za-z0-9+/]+)`).FindSubmatch(r.Outputs)
			require.NotNil(t, found)
			return string(found[1])
		}
	}
	require.Fail(t, "the state has no authority")
	return ""
}

// reported plays a short fault, and returns the files of the report, by what they are.
func reported(t *testing.T, c *cluster.Cluster) map[string]string {
	t.Helper()
	faults, err := scenario.Select(fault.Usual(), []string{"follower-killed"})
	require.NoError(t, err)
	rig := scenario.ClusterRig{
		Cluster: c,
		Queue:   traffic.Queue{Type: topology.QuorumQueue},
		Traffic: traffic.Config{Paths: traffic.Paths(c.Outputs()), Rate: 20, Size: 256},
	}
	folder := t.TempDir()
	_, err = scenario.Suite{
		Runner: scenario.Runner{Cluster: c, Rig: rig, Limits: scenario.DefaultLimits()},
		Run:    scenario.NewRun(rig, 0), Dir: folder, Before: rig.Sweep,
	}.Play(t.Context(), slices.Values(scenario.Table(faults, time.Second)))
	require.NoError(t, err)

	texts := map[string]string{}
	require.NoError(t, filepath.WalkDir(folder, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		file, err := os.Open(path)
		if err != nil {
			return err
		}
		defer file.Close()
		var content io.Reader = file
		if filepath.Ext(path) == ".gz" {
			if content, err = gzip.NewReader(file); err != nil {
				return err
			}
		}
		text, err := io.ReadAll(content)
		texts[entry.Name()+" of the report"] = string(text)
		return err
	}))
	return texts
}

// readable is what anybody may read who can see the engine and the stack's files, by what it is.
func readable(t *testing.T, s *livestack.Stack) map[string]string {
	t.Helper()
	run := func(args ...string) string {
		said, err := exec.CommandContext(t.Context(), "docker", args...).CombinedOutput()
		require.NoError(t, err, "docker %s: %s", strings.Join(args, " "), said)
		return string(said)
	}
	pulumi := func(args ...string) string {
		said, err := s.Command(t.Context(), "pulumi", append(args, "--stack", s.Name)...).Output()
		require.NoError(t, err, args)
		return string(said)
	}
	texts := map[string]string{
		"the state": pulumi("stack", "export"), "the outputs": pulumi("stack", "output", "--json"),
		"the configuration": pulumi("config"),
	}
	containers, volumes, networks := s.Leftovers(t.Context())
	for _, name := range containers {
		texts["what the engine says of "+name] = run("inspect", name)
		texts["the log of "+name] = run("logs", name)
		if strings.TrimSpace(run("inspect", "--format", "{{.State.Running}}", name)) == "true" {
			texts["the processes of "+name] = run("top", name, "-eo", "pid,args")
		}
	}
	for _, name := range append(volumes, networks...) {
		texts["what the engine says of "+name] = run("inspect", name)
	}
	encoded, err := json.Marshal(texts["the state"])
	require.NoError(t, err)
	require.Greater(t, len(encoded), 1000, fmt.Sprint("the state is ", len(encoded), " bytes"))
	return texts
}
