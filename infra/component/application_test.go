package component

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/definitions"
	"warren/definitions/live"
	"warren/infra/preflight"
	"warren/test/needs"
	"warren/topology"
	"warren/topology/stackconfig"
)

// fakePasswordHash has the format of a RabbitMQ password hash.
const fakePasswordHash = "c2FsdAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"

// clusterWithDefinitions writes each text to a definitions file in a temporary directory. It returns the
// directory and a cluster that uses those files.
func clusterWithDefinitions(t *testing.T, texts ...string) (string, *topology.Cluster) {
	t.Helper()
	dir := t.TempDir()
	files := topology.FilesConfig{}
	for i, text := range texts {
		name := string(rune('a'+i)) + ".yaml"
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		files = append(files, name)
	}
	cluster, err := stackconfig.New("dev", topology.Config{Application: files})
	require.NoError(t, err)
	return dir, cluster
}

func TestExampleDefinitionsAreValid(t *testing.T) {
	needs.UneditedSamples(t)
	for _, test := range []struct{ file, image string }{
		{"examples/application/app.yaml", ""}, {"examples/application/app.yaml", "warren/rabbitmq:3.10"},
		{"examples/application/tutorial.yaml", "warren/rabbitmq:3.10"},
	} {
		cluster, err := stackconfig.New("dev",
			topology.Config{Image: test.image, Application: topology.FilesConfig{test.file}})
		require.NoError(t, err)
		app, err := readApplication("../..", cluster, "")
		require.NoError(t, err, "%s on %s", test.file, test.image)
		// By default, `warren produce` and `warren consume` rely on this binding.
		wantBinding := map[string]any{"routing_key": topology.DefaultRoutingKey,
			"destination": topology.DefaultQueue}
		matches := 0
		for _, binding := range app.OfKind(definitions.Binding) {
			if binding.Properties["source"] == topology.DefaultExchange {
				assert.Subset(t, binding.Properties, wantBinding)
				matches++
			}
		}
		assert.Equal(t, 1, matches)
	}
}

func TestDefinitionsFilesAreRead(t *testing.T) {
	dir, cluster := clusterWithDefinitions(t, "users: [{name: orders}]",
		"permissions: [{user: orders, configure: a, write: a, read: a}]")
	app, err := readApplication(dir, cluster, "")
	require.NoError(t, err)
	assert.Len(t, app.Items, 2)

	cluster.Application = append(cluster.Application, "none.yaml")
	_, err = readApplication(dir, cluster, "")
	assert.ErrorContains(t, err, "warren:application names a file that cannot be read")

	dir, cluster = clusterWithDefinitions(t, "users: [{name: admin}]")
	_, err = readApplication(dir, cluster, "")
	var problems topology.Problems
	assert.ErrorAs(t, err, &problems)

	dir, cluster = clusterWithDefinitions(t)
	app, err = readApplication(dir, cluster, "")
	require.NoError(t, err)
	assert.Equal(t, []string{topology.DefaultUsername}, app.UsersWithoutHash())
}

// permissionsFor returns a permissions section that grants permissions to the given users.
func permissionsFor(users ...string) string {
	section := "\npermissions:\n"
	for _, user := range users {
		section += "  - {user: " + user + ", configure: a, write: a, read: a}\n"
	}
	return section
}

// The stack's AMQP URLs contain the credentials of the first user in the definitions files who has
// permissions and no password hash.
func TestTheStacksEndpointsAreForTheFirstUser(t *testing.T) {
	for name, test := range map[string]struct {
		files []string
		want  string
	}{
		"first line wins": {[]string{"users: [{name: a, password_hash: " + fakePasswordHash +
			"},\n{name: orders},\n{name: b}]" +
			permissionsFor("b", "orders", "a")}, "orders"},
		// The blank lines put "orders" on a later line than "mail", to show that the order of the files counts
		// first.
		"first file wins": {[]string{"\n\nusers: [{name: orders}]" + permissionsFor("orders"),
			"users: [{name: mail}]" + permissionsFor("mail")},
			"orders"},
		"user without permissions is skipped": {[]string{"users: [{name: metrics, tags: [monitoring]},\n{name: " +
			"orders}]" +
			permissionsFor("orders")}, "orders"},
		"hashes only": {
			[]string{"users: [{name: a, password_hash: " + fakePasswordHash + "}, {name: b, password_hash: ''}]"},
			topology.DefaultUsername},
		"no users": {nil, topology.DefaultUsername},
	} {
		dir, cluster := clusterWithDefinitions(t, test.files...)
		app, err := readApplication(dir, cluster, "")
		require.NoError(t, err)
		assert.Equal(t, test.want, firstUser(cluster, app), name)
	}
}

func TestUsersHavePasswords(t *testing.T) {
	dir, cluster := clusterWithDefinitions(t, `
vhosts: [{name: shop}]
users: [{name: orders}, {name: mail}, {name: hashed, password_hash: `+fakePasswordHash+`}]
permissions: [{user: orders, vhost: shop, configure: a, write: a, read: a}]`)
	app, err := readApplication(dir, cluster, "")
	require.NoError(t, err)
	secrets := topology.Secrets{ErlangCookie: "cookie"}
	users := userOutputs(cluster, secrets, app, map[string]string{"mail": "p@ss"})
	require.Len(t, users, 2)
	assert.Equal(t, "amqp://mail:p%40ss@127.0.0.1:5672/%2F", users["mail"].AMQPURL)
	// "orders" has no configured password, so it gets one that is derived from the Erlang cookie.
	assert.Len(t, users["orders"].Password, 32)
	assert.Equal(t, "amqp://orders:"+users["orders"].Password+"@127.0.0.1:5672/shop", users["orders"].AMQPURL)
	// There is one URL for each of the three nodes.
	assert.Len(t, users["orders"].AMQPURLs, 3)
	assert.NotEqual(t, secrets.UserPassword("orders"), secrets.UserPassword("mail"))

	// Invalid values of warren:userPasswords are reported without revealing the password.
	for name, test := range map[string]struct {
		text string
		// encrypted lists the settings that are stored as Pulumi secrets.
		encrypted []string
		want      string
	}{
		"plain text": {`{"mail":"s3cret"}`, nil, "warren:userPasswords is stored in plain text"},
		"not a map":  {`s3cret`, []string{userPasswordsKey}, "warren:userPasswords is not a map"},
		"unknown user": {`{"mial":"s3cret"}`, []string{userPasswordsKey},
			`warren:userPasswords.mial is for a user whose password the stack does not generate`},
		"hashed": {`{"hashed":"s3cret"}`, []string{userPasswordsKey}, `warren:userPasswords.hashed is for a user`},
		"empty":  {`{"mail":""}`, []string{userPasswordsKey}, "warren:userPasswords.mail is empty"},
	} {
		t.Run(name, func(t *testing.T) {
			args := parseStackArgs(map[string]string{userPasswordsKey: test.text}, test.encrypted...)
			err := joinProblems(args.parseProblems.Err(), checkPasswords(args.UserPasswords, app))
			assert.ErrorContains(t, err, test.want)
			assert.NotContains(t, err.Error(), "s3cret")
		})
	}
}

func TestChangesAreDescribedByName(t *testing.T) {
	read := func(text string) *definitions.Application {
		dir, cluster := clusterWithDefinitions(t)
		app, err := readApplication(dir, cluster, text)
		require.NoError(t, err)
		return app
	}
	const policy = "\npolicies: [{name: p, pattern: a, definition: {max-length: %d}}]"
	actual := read("queues: [{name: old}]" + fmt.Sprintf(policy, 1))
	// Only objects that Warren owns are removed, so mark the queue "old" as owned.
	owned := definitions.Owned{actual.OfKind(definitions.Queue)[0].ID: ""}
	plan := definitions.Diff(read("queues: [{name: new}]"+fmt.Sprintf(policy, 2)), actual, owned, nil)
	assert.Equal(t, []string{
		"~ policy p in vhost /\n    max-length: 1 => 2", "+ queue new in vhost /", "- queue old in vhost /",
	}, describeChanges(plan.Changes))
}

func TestAnUpgradeIsRefusedIfTheNewSeriesRejectsAPolicy(t *testing.T) {
	for policy, wantRefusal := range map[string]bool{"{ha-mode: all}": true, "{expires: 5}": false} {
		actual, err := definitions.Parse(definitions.Target{},
			definitions.Source{Text: []byte("policies: [{name: p, pattern: a, definition: " + policy + "}]")})
		require.NoError(t, err)
		d := &deployment{
			Topology: &topology.Cluster{Series: topology.Series{Major: 4}},
			Live:     &preflight.LiveState{Last: preflight.LastDeployment{Series: "3.13"}},
		}
		err = d.checkUpgrade(t.Context(), &live.State{Actual: actual})
		if wantRefusal {
			assert.ErrorContains(t, err, "policy p in vhost / has ha-mode, which RabbitMQ 4.0 rejects")
		} else {
			assert.NoError(t, err)
			assert.Len(t, d.itemsToValidate, 1, "the temporary node must validate the existing definitions")
		}
	}
}
