package definitions_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
)

// Render must generate a distinct, valid variable name for each distinct password. The file contains
// parameters with the same name but different passwords, and a parameter whose name starts with a digit.
func TestEachPasswordHasAVariable(t *testing.T) {
	const file = `
vhosts: [{name: a}, {name: b}]
parameters:
  - {component: federation-upstream, vhost: a, name: north, value: {uri: 'amqp://u:${ONE}@h'}}
  - component: federation-upstream
    vhost: b
    name: north
    value: {uri: ['amqp://u:${TWO}@h', 'amqp://u:${ONE}@h', 'amqp://u:${THREE}@h']}
  - component: shovel
    vhost: b
    name: 2nd-dc
    value: {src-uri: 'amqp://u:${FOUR}@h', src-queue: q, dest-uri: 'amqp://', dest-queue: q}`
	parseWithVariables := func(text string, variables map[string]string) *definitions.Application {
		app, err := definitions.Parse(target, definitions.Source{Name: "app.yaml", Text: []byte(text)})
		require.NoError(t, err, "%s", text)
		expanded, err := app.ExpandSecrets(func(name string) (string, bool) {
			password, set := variables[name]
			return password, set
		})
		require.NoError(t, err, "%s", text)
		return expanded
	}
	original := parseWithVariables(file, map[string]string{"ONE": "1", "TWO": "2", "THREE": "3", "FOUR": "4"})
	text, err := definitions.Render(original)
	require.NoError(t, err)
	// Render names each variable after the parameter in which the password first appears. The password "1"
	// appears twice, and gets only one variable.
	reparsed := parseWithVariables(string(text),
		map[string]string{"NORTH_PASSWORD": "1", "NORTH_PASSWORD_2": "2",
			"NORTH_PASSWORD_3": "3", "_2ND_DC_SRC_PASSWORD": "4"})
	assert.Empty(t, definitions.Diff(reparsed, original, nil, nil).Changes, "%s", text)
}

// Exporting and redeclaring a user without a password must not give that user a password.
func TestExportKeepsUsersPasswordless(t *testing.T) {
	file := "users: [{name: a, password_hash: ''}, {name: b, password_hash: " + definitions.HashPassword("b") +
		"}]"
	app, err := definitions.Parse(target, definitions.Source{Name: "app.yaml", Text: []byte(file)})
	require.NoError(t, err)
	assert.Empty(t, app.UsersWithoutHash())
	// User a keeps its empty hash, and the real hash of user b is left out. Portable also omits reserved users
	// and users with a given tag. Here no user is reserved, and none has the arbitrary tag "own".
	text, err := definitions.Render(app.Portable(nil, "own"))
	require.NoError(t, err)
	assert.Equal(t, "users:\n  - name: a\n    password_hash: \"\"\n  - name: b\n", string(text))
}
