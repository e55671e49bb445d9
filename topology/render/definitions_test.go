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

// hashMatches verifies a password against a hash in the same way as RabbitMQ.
func hashMatches(t *testing.T, hash, password string) bool {
	t.Helper()
	decoded, err := base64.StdEncoding.DecodeString(hash)
	require.NoError(t, err)
	// A hash consists of a 4-byte salt and the SHA-256 digest of the salt and the password.
	require.Len(t, decoded, 4+sha256.Size)
	sum := sha256.Sum256(append(append([]byte{}, decoded[:4]...), password...))
	return string(sum[:]) == string(decoded[4:])
}

func TestPasswordHash(t *testing.T) {
	hash := render.PasswordHash("admin", "secret")
	assert.True(t, hashMatches(t, hash, "secret"))
	assert.False(t, hashMatches(t, hash, "Secret"))
	assert.Equal(t, hash, render.PasswordHash("admin", "secret"),
		"the hash must be stable, or every deployment would replace the nodes")
	// The first five base64 characters of a hash encode only its salt.
	assert.NotEqual(t, hash[:5], render.PasswordHash("operator", "secret")[:5],
		"users with the same password must not share a salt")
	assert.NotEqual(t, hash[:5], render.PasswordHash("admin", "secret2")[:5])
}

// parseDefinitions parses rendered definitions.
func parseDefinitions(t *testing.T, text string) render.DefinitionsFile {
	t.Helper()
	var d render.DefinitionsFile
	require.NoError(t, json.Unmarshal([]byte(text), &d))
	return d
}

func TestDefinitionsContainOnlyManagedUsers(t *testing.T) {
	c, err := stackconfig.New("dev", topology.Config{Username: "operator"})
	require.NoError(t, err)
	// Every node imports the boot definitions, which contain the agent's user. The administrator is rendered
	// separately, and is imported into the running cluster.
	bootText, err := render.Definitions(sampleSecrets)
	require.NoError(t, err)
	boot := parseDefinitions(t, bootText)
	administratorText, err := render.Administrator(c, sampleSecrets)
	require.NoError(t, err)
	administrator := parseDefinitions(t, administratorText)

	require.Len(t, boot.Users, 1, "there must be no guest or any other additional user")
	require.Len(t, administrator.Users, 1)
	var names []string
	for i, want := range []struct {
		name, password string
		tags           []string
	}{
		{"operator", sampleSecrets.AdminPassword,
			[]string{"administrator", "warren", sampleSecrets.PasswordTag("operator")}},
		{"warren-agent", sampleSecrets.AgentPassword(), []string{"administrator", "warren"}},
	} {
		user := append(administrator.Users, boot.Users...)[i]
		names = append(names, user.Name)
		assert.Equal(t, want.name, user.Name)
		assert.Equal(t, want.tags, user.Tags)
		assert.True(t, hashMatches(t, user.PasswordHash, want.password))
		assert.NotContains(t, bootText+administratorText, want.password)
	}
	assert.Equal(t, c.ManagedUsers(), names)
	fullPermissions := func(user string) []render.PermissionDefinition {
		return []render.PermissionDefinition{{User: user, VHost: "/", Configure: ".*", Write: ".*", Read: ".*"}}
	}
	assert.Equal(t, fullPermissions("warren-agent"), boot.Permissions)
	assert.Equal(t, fullPermissions("operator"), administrator.Permissions)
	assert.Equal(t, []render.VHostDefinition{{Name: "/"}}, boot.VHosts)
}

// The password tag is a user tag that records which credentials Warren last assigned to the administrator.
// It must change when the username or password changes, and only then, so that an unchanged administrator
// is not imported again.
func TestPasswordTagChangesWithTheCredentials(t *testing.T) {
	secrets := sampleSecrets
	before := secrets.PasswordTag("admin")
	assert.Equal(t, before, secrets.PasswordTag("admin"))
	assert.NotEqual(t, before, secrets.PasswordTag("operator"))
	secrets.AdminPassword = "another"
	assert.NotEqual(t, before, secrets.PasswordTag("admin"))
}

// The password of the agent's user, which is an administrator, is derived from the Erlang cookie. With an
// empty cookie, anyone could derive it.
func TestDefinitionsNeedACookie(t *testing.T) {
	_, err := render.Definitions(topology.Secrets{AdminPassword: "a", StatsPassword: "b"})
	assert.ErrorContains(t, err, "no Erlang cookie")
}
