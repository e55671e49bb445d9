package render_test

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
	"warren/topology/render"
	"warren/topology/stackconfig"
)

// matches checks a password the way RabbitMQ does.
func matches(t *testing.T, hash, password string) bool {
	t.Helper()
	decoded, err := base64.StdEncoding.DecodeString(hash)
	require.NoError(t, err)
	require.Len(t, decoded, 4+sha256.Size)
	sum := sha256.Sum256(append(append([]byte{}, decoded[:4]...), password...))
	return string(sum[:]) == string(decoded[4:])
}

func TestPasswordHash(t *testing.T) {
	hash := render.PasswordHash("admin", "secret")
	assert.True(t, matches(t, hash, "secret"))
	assert.False(t, matches(t, hash, "Secret"))
	assert.Equal(t, hash, render.PasswordHash("admin", "secret"), "a hash that changed would replace the nodes")
	assert.NotEqual(t, hash[:5], render.PasswordHash("operator", "secret")[:5],
		"users of one password must not share the salt")
	assert.NotEqual(t, hash[:5], render.PasswordHash("admin", "secret2")[:5])
}

// read are rendered definitions.
func read(t *testing.T, text string, err error) (d render.DefinitionsFile) {
	t.Helper()
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal([]byte(text), &d))
	return d
}

func TestDefinitionsHaveTheirUsersOnly(t *testing.T) {
	c, err := stackconfig.New("dev", topology.Config{Username: "operator"})
	require.NoError(t, err)
	own, err := render.Definitions(sampleSecrets)
	nodes := read(t, own, err)
	one, err := render.Administrator(c, sampleSecrets)
	administrator := read(t, one, err)

	require.Len(t, nodes.Users, 1, "neither guest nor anybody else")
	require.Len(t, administrator.Users, 1)
	var names []string
	for i, want := range []struct {
		name, password string
		tags           []string
	}{
		{"operator", sampleSecrets.AdminPassword,
			[]string{"administrator", "warren", sampleSecrets.GivenTag("operator")}},
		{"warren-agent", sampleSecrets.AgentPassword(), []string{"administrator", "warren"}},
	} {
		user := append(administrator.Users, nodes.Users...)[i]
		names = append(names, user.Name)
		assert.Equal(t, want.name, user.Name)
		assert.Equal(t, want.tags, user.Tags)
		assert.True(t, matches(t, user.PasswordHash, want.password))
		assert.NotContains(t, own+one, want.password)
	}
	assert.Equal(t, c.ManagedUsers(), names)
	full := func(user string) []render.PermissionDefinition {
		return []render.PermissionDefinition{{User: user, VHost: "/", Configure: ".*", Write: ".*", Read: ".*"}}
	}
	assert.Equal(t, full("warren-agent"), nodes.Permissions)
	assert.Equal(t, full("operator"), administrator.Permissions)
	assert.Equal(t, []render.VHostDefinition{{Name: "/"}}, nodes.VHosts)
}

// Another password, and another name, is given to the cluster; the same one is not given again.
func TestTheTagOfAGivenAdministrator(t *testing.T) {
	secrets := sampleSecrets
	before := secrets.GivenTag("admin")
	assert.Equal(t, before, secrets.GivenTag("admin"))
	assert.NotEqual(t, before, secrets.GivenTag("operator"))
	secrets.AdminPassword = "another"
	assert.NotEqual(t, before, secrets.GivenTag("admin"))
}

// The password of the agent, an administrator, would be known to everybody.
func TestDefinitionsNeedACookie(t *testing.T) {
	_, err := render.Definitions(topology.Secrets{AdminPassword: "a", StatsPassword: "b"})
	assert.ErrorContains(t, err, "no Erlang cookie")
}
