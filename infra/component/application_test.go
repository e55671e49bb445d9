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
	"warren/topology"
	"warren/topology/stackconfig"
)

// someHash has the form of a password's hash.
const someHash = "c2FsdAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"

// clusterOf is a cluster whose application is in files of those texts in a folder.
func clusterOf(t *testing.T, texts ...string) (string, *topology.Cluster) {
	t.Helper()
	folder := t.TempDir()
	files := topology.FilesConfig{}
	for i, text := range texts {
		name := string(rune('a'+i)) + ".yaml"
		require.NoError(t, os.WriteFile(filepath.Join(folder, name), []byte(text), 0o600))
		files = append(files, name)
	}
	cluster, err := stackconfig.New("dev", topology.Config{Application: files})
	require.NoError(t, err)
	return folder, cluster
}

func TestOwnApplicationsHaveNoMistakes(t *testing.T) {
	for _, test := range []struct{ file, image string }{
		{"examples/application/app.yaml", ""}, {"examples/application/app.yaml", "warren/rabbitmq:3.10"},
		{"examples/application/tutorial.yaml", "warren/rabbitmq:3.10"},
	} {
		cluster, err := stackconfig.New("dev",
			topology.Config{Image: test.image, Application: topology.FilesConfig{test.file}})
		require.NoError(t, err)
		app, err := readApplication("../..", cluster, "")
		require.NoError(t, err, "%s on %s", test.file, test.image)
		// `warren produce` and `warren consume` work with it unless they are told otherwise.
		bound := map[string]any{"routing_key": topology.DefaultRoutingKey, "destination": topology.DefaultQueue}
		found := 0
		for _, binding := range app.Of(definitions.Binding) {
			if binding.Properties["source"] == topology.DefaultExchange {
				assert.Subset(t, binding.Properties, bound)
				found++
			}
		}
		assert.Equal(t, 1, found)
	}
}

func TestApplicationsFilesAreRead(t *testing.T) {
	folder, cluster := clusterOf(t, "users: [{name: orders}]",
		"permissions: [{user: orders, configure: a, write: a, read: a}]")
	app, err := readApplication(folder, cluster, "")
	require.NoError(t, err)
	assert.Len(t, app.Items, 2)

	cluster.Application = append(cluster.Application, "none.yaml")
	_, err = readApplication(folder, cluster, "")
	assert.ErrorContains(t, err, "warren:application names a file that can't be read")

	folder, cluster = clusterOf(t, "users: [{name: admin}]")
	_, err = readApplication(folder, cluster, "")
	var mistakes topology.Problems
	assert.ErrorAs(t, err, &mistakes)

	folder, cluster = clusterOf(t)
	app, err = readApplication(folder, cluster, "")
	require.NoError(t, err)
	assert.Empty(t, app.Items)
}

// may is a section with permissions of users.
func may(users ...string) string {
	section := "\npermissions:\n"
	for _, user := range users {
		section += "  - {user: " + user + ", configure: a, write: a, read: a}\n"
	}
	return section
}

// Whether a password is configured or generated makes no difference.
func TestTheStacksEndpointsAreForTheFirstUser(t *testing.T) {
	for name, test := range map[string]struct {
		files []string
		want  string
	}{
		"by line": {[]string{"users: [{name: a, password_hash: " + someHash + "},\n{name: orders},\n{name: b}]" +
			may("b", "orders", "a")}, "orders"},
		"by file": {[]string{"\n\nusers: [{name: orders}]" + may("orders"), "users: [{name: mail}]" + may("mail")},
			"orders"},
		"who may do something": {[]string{"users: [{name: metrics, tags: [monitoring]},\n{name: orders}]" +
			may("orders")}, "orders"},
		"hashes only": {
			[]string{"users: [{name: a, password_hash: " + someHash + "}, {name: b, password_hash: ''}]"}, ""},
		"nobody named": {nil, ""},
	} {
		folder, cluster := clusterOf(t, test.files...)
		app, err := readApplication(folder, cluster, "")
		require.NoError(t, err)
		assert.Equal(t, test.want, firstUser(cluster, app), name)
	}
}

func TestUsersHavePasswords(t *testing.T) {
	folder, cluster := clusterOf(t, `
vhosts: [{name: shop}]
users: [{name: orders}, {name: mail}, {name: hashed, password_hash: `+someHash+`}]
permissions: [{user: orders, vhost: shop, configure: a, write: a, read: a}]`)
	app, err := readApplication(folder, cluster, "")
	require.NoError(t, err)
	secrets := topology.Secrets{ErlangCookie: "cookie"}
	users := logins(cluster, secrets, app, map[string]string{"mail": "p@ss"})
	require.Len(t, users, 2)
	assert.Equal(t, "amqp://mail:p%40ss@127.0.0.1:5671/%2F", users["mail"].AMQPURL)
	assert.Len(t, users["orders"].Password, 32)
	assert.Equal(t, "amqp://orders:"+users["orders"].Password+"@127.0.0.1:5671/shop", users["orders"].AMQPURL)
	assert.Len(t, users["orders"].AMQPURLs, 3)
	assert.NotEqual(t, secrets.UserPassword("orders"), secrets.UserPassword("mail"))

	for name, test := range map[string]struct {
		text      string
		encrypted []string
		want      string
	}{
		"plain text": {`{"mail":"s3cret"}`, nil, "warren:userPasswords is stored in plain text"},
		"no map":     {`s3cret`, []string{userPasswords}, "warren:userPasswords is no map"},
		"unknown user": {`{"mial":"s3cret"}`, []string{userPasswords},
			`warren:userPasswords.mial is for a user whose password the stack does not generate`},
		"hashed": {`{"hashed":"s3cret"}`, []string{userPasswords}, `warren:userPasswords.hashed is for a user`},
		"empty":  {`{"mail":""}`, []string{userPasswords}, "warren:userPasswords.mail is empty"},
	} {
		t.Run(name, func(t *testing.T) {
			args := parse(map[string]string{userPasswords: test.text}, test.encrypted...)
			err := joinMistakes(args.misread.Err(), checkPasswords(args.UserPasswords, app))
			assert.ErrorContains(t, err, test.want)
			assert.NotContains(t, err.Error(), "s3cret")
		})
	}
}

func TestChangesAreDescribedByName(t *testing.T) {
	read := func(text string) *definitions.Application {
		folder, cluster := clusterOf(t)
		app, err := readApplication(folder, cluster, text)
		require.NoError(t, err)
		return app
	}
	const policy = "\npolicies: [{name: p, pattern: a, definition: {max-length: %d}}]"
	actual := read("queues: [{name: old}]" + fmt.Sprintf(policy, 1))
	owned := definitions.Owned{actual.Of(definitions.Queue)[0].ID: ""}
	plan := definitions.Diff(read("queues: [{name: new}]"+fmt.Sprintf(policy, 2)), actual, owned, nil)
	assert.Equal(t, []string{
		"~ policy p in vhost /\n    max-length: 1 => 2", "+ queue new in vhost /", "- queue old in vhost /",
	}, describe(plan.Changes))
}

func TestAnUpgradeIsRefusedForWhatTheNewSeriesDenies(t *testing.T) {
	for policy, refused := range map[string]bool{"{ha-mode: all}": true, "{expires: 5}": false} {
		actual, err := definitions.Parse(definitions.Target{},
			definitions.Source{Text: []byte("policies: [{name: p, pattern: a, definition: " + policy + "}]")})
		require.NoError(t, err)
		d := &deployment{
			Topology: &topology.Cluster{Series: topology.Series{Major: 4}},
			Found:    &preflight.LiveState{Last: preflight.LastDeployment{Series: "3.13"}},
		}
		if err := d.checkUpgrade(t.Context(), &live.State{Actual: actual}); refused {
			assert.ErrorContains(t, err, "policy p in vhost / has ha-mode, which RabbitMQ 4.0 refuses")
		} else {
			assert.NoError(t, err)
			assert.Len(t, d.untried, 1, "the trial judges what the cluster has")
		}
	}
}
