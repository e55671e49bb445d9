//go:build cluster

// Package usertest runs commands as someone who has installed a release of Warren.
package usertest

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/internal/wait"
	"warren/test/livestack"
	"warren/topology"
)

// WriteKey generates a backup key, writes it to the named file, and returns it.
func WriteKey(t *testing.T, name string) *age.X25519Identity {
	key, err := age.GenerateX25519Identity()
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(name, []byte(key.String()), 0o600))
	return key
}

// User simulates someone who has installed a release of Warren, and runs commands on their behalf. The
// working directory and the home directory start out empty. Only Warren, Pulumi and Docker are on PATH.
type User struct {
	T *testing.T
	// Dir is the working directory, home the home directory, and bin the only directory on PATH.
	Dir, Home, Bin string
	// Stack is the name of the Pulumi stack. ClusterName appears in the labels of the stack's Docker objects,
	// and equals stack unless the Pulumi program chooses another name.
	Stack, ClusterName string
	Env                []string
	Docker             *engine.Client
}

// New returns a user with a random stack name. The stack's Docker objects are removed when the test ends.
func New(t *testing.T) *User {
	w := livestack.NewWorkstation(t)
	u := &User{T: t, Dir: w.Dir, Home: w.Home, Bin: w.Bin, Env: w.Env, Stack: livestack.NewName()}
	u.ClusterName = u.Stack
	var err error
	u.Docker, err = engine.Connect(topology.Host{})
	require.NoError(t, err)
	livestack.CleanUp(t, func() { assert.NoError(t, u.Docker.RemoveStack(context.Background(), u.ClusterName)) })
	return u
}

// WithEnv returns a copy of the user with an additional environment variable.
func (u User) WithEnv(variable string) *User {
	u.Env = append(slices.Clip(u.Env), variable)
	return &u
}

// Try runs a command, and returns its combined output.
func (u *User) Try(command ...string) (string, error) {
	program := command[0]
	if !filepath.IsAbs(program) {
		program = filepath.Join(u.Bin, program)
	}
	cmd := exec.CommandContext(u.T.Context(), program, command[1:]...)
	cmd.Dir = u.Dir
	cmd.Env = u.Env
	output, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%q: %w\n%s", command, err, output)
	}
	return string(output), err
}

// Run runs a command that must succeed, and returns its output.
func (u *User) Run(command ...string) string {
	u.T.Helper()
	output, err := u.Try(command...)
	require.NoError(u.T, err)
	return output
}

// Eventually retries a command until it succeeds. This is needed because RabbitMQ's statistics lag by a few
// seconds.
func (u *User) Eventually(command ...string) {
	u.T.Helper()
	require.NoError(u.T, wait.Within(u.T.Context(), 3*time.Minute, time.Second, "the command",
		func(context.Context) error {
			_, err := u.Try(command...)
			return err
		}))
}

// MustFail runs a command that must fail with output that contains want.
func (u *User) MustFail(want string, command ...string) {
	u.T.Helper()
	output, err := u.Try(command...)
	require.Error(u.T, err, output)
	assert.Contains(u.T, output, want)
}

// Edit replaces the first occurrence of old in a file in the working directory.
func (u *User) Edit(name, old, replacement string) {
	u.T.Helper()
	text, err := os.ReadFile(filepath.Join(u.Dir, name))
	require.NoError(u.T, err)
	require.Contains(u.T, string(text), old)
	edited := strings.Replace(string(text), old, replacement, 1)
	require.NoError(u.T, os.WriteFile(filepath.Join(u.Dir, name), []byte(edited), 0o600))
}

// ContainerIDs returns the IDs of the cluster's containers.
func (u *User) ContainerIDs() (ids []string) {
	u.T.Helper()
	all, err := u.Docker.Containers(u.T.Context(), engine.OfStack(u.ClusterName))
	require.NoError(u.T, err)
	for _, c := range all {
		ids = append(ids, c.ID)
	}
	slices.Sort(ids)
	return ids
}

// AsJSON returns the JSON encoding of a value, which is also valid YAML.
func AsJSON(t *testing.T, value any) string {
	text, err := json.Marshal(value)
	require.NoError(t, err)
	return string(text)
}
