//go:build cluster

package users

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/pulumi/pulumi/sdk/v3/go/auto/optpreview"
	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/livestack"
	"warren/topology"
)

const (
	// staffBefore and staffAfter are two versions of a definitions file. Between them, leaver is removed,
	// narrowed may read less in one of its virtual hosts, widened may read more, and the queue old is dropped.
	staffBefore = `
vhosts: [{name: other}]
users: [{name: app}, {name: leaver}, {name: narrowed}, {name: widened}]
permissions:
  - {user: app, configure: .*, write: .*, read: .*}
  - {user: leaver, configure: .*, write: .*, read: .*}
  - {user: narrowed, configure: .*, write: .*, read: .*}
  - {user: narrowed, vhost: other, configure: .*, write: .*, read: .*}
  - {user: widened, configure: '', write: '', read: ^orders$}
queues: [{name: orders, type: quorum}, {name: old, type: quorum}]
policies: [{name: orders, pattern: ^orders$, definition: {max-length: 1000, overflow: reject-publish}}]
`
	staffAfter = `
vhosts: [{name: other}]
users: [{name: app}, {name: narrowed}, {name: widened}]
permissions:
  - {user: app, configure: .*, write: .*, read: .*}
  - {user: narrowed, configure: .*, write: .*, read: ^reports$}
  - {user: narrowed, vhost: other, configure: .*, write: .*, read: .*}
  - {user: widened, configure: '', write: '', read: ^(orders|reports)$}
queues: [{name: orders, type: quorum}]
policies: [{name: orders, pattern: ^orders$, definition: {max-length: 1000, overflow: reject-publish}}]
`
	// closeTimeout is how long after a deployment a client may take to notice that its connection was closed.
	closeTimeout = 5 * time.Second

	setAppPassword = `warren pulumi config set --secret --path 'warren:userPasswords["app"]' --stack prod`
	checkDrift     = "warren declare --check --stack prod"
	wasReplaced    = "would get a password back that was replaced or revoked"
)

// TestAccessIsTakenAway follows the checklists for a person who leaves and for a leaked password, with open
// connections. It then tries each way in which an old password could come back.
//
//cluster:long
func TestAccessIsTakenAway(t *testing.T) {
	s := livestack.New(t, map[string]any{"warren:application": "staff.yaml"})
	s.WriteFile("staff.yaml", []byte(staffBefore))
	before := s.MustUp()
	publish(t, before, "old", 3)
	stackFile := "Pulumi.prod.yaml"
	run(t, s, "cp "+stackFile+" before-rotation")

	admin := connect(t, before, before.AsAdministrator().AMQPURL)
	app := connect(t, before, before.AMQPURL)
	leaver := connect(t, before, before.Users["leaver"].AMQPURLs[1])
	narrowed := connect(t, before, before.Users["narrowed"].AMQPURLs[2])
	elsewhere := connect(t, before, strings.Replace(before.Users["narrowed"].AMQPURL, "%2F", "other", 1))
	widened := connect(t, before, before.Users["widened"].AMQPURL)

	t.Log("a person leaves, and a permission is narrowed, with plain Pulumi")
	s.WriteFile("staff.yaml", []byte(staffAfter))
	preview, err := s.Pulumi.Preview(t.Context(), optpreview.SuppressProgress())
	require.NoError(t, err)
	for _, line := range []string{
		"- user leaver", "- the connections of user narrowed in vhost /",
		"- the connections of user widened in vhost /",
	} {
		assert.Contains(t, preview.StdOut, line)
	}
	s.MustUp()
	requireClosed(t, leaver, narrowed)
	requireOpen(t, admin, app, elsewhere)
	if closesAtAnyChange(t, before) {
		requireClosed(t, widened)
		widened = connect(t, before, before.Users["widened"].AMQPURL)
	}
	requireOpen(t, widened)
	assert.ErrorIs(t, logIn(t, before.Users["leaver"].AMQPURL, before), amqp.ErrCredentials)
	assert.Equal(t, 3, count(t, before, "old"), "the queue that has left the files keeps its messages")

	t.Log("passwords have leaked")
	narrowed = connect(t, before, before.Users["narrowed"].AMQPURL)
	runDocumented(t, s, "echo second-of-app | ", setAppPassword)
	runDocumented(t, s, "echo second-of-admin | ",
		"warren pulumi config set --secret warren:adminPassword --stack prod")
	runDocumented(t, s, "", "warren up --stack prod")
	requireClosed(t, admin, app)
	requireOpen(t, narrowed, elsewhere, widened)
	after := s.Outputs()
	assert.Contains(t, runDocumented(t, s, "", "warren output users --stack prod"), "app:second-of-app@")
	assert.NoError(t, logIn(t, after.AMQPURL, after))

	t.Log("no old password comes back")
	run(t, s, "cp "+stackFile+" after-rotation", "cp before-rotation "+stackFile)
	s.WriteFile("staff.yaml", []byte(staffBefore))
	_, err = s.Up(t.Context())
	for _, account := range []string{"user app", "user leaver", "warren:adminPassword"} {
		assert.ErrorContains(t, err, account+" "+wasReplaced)
	}
	for _, endpoint := range []string{
		before.AMQPURL, before.AsAdministrator().AMQPURL, before.Users["leaver"].AMQPURL,
	} {
		assert.ErrorIs(t, logIn(t, endpoint, before), amqp.ErrCredentials)
	}
	run(t, s, "cp after-rotation "+stackFile)
	s.WriteFile("staff.yaml", []byte(strings.Replace(staffAfter, "quorum}]", "quorum}, {name: old}]", 1)))

	t.Log("the drift check finds what defeats the files, but not what applications declare")
	channel, err := narrowed.Channel()
	require.NoError(t, err)
	_, err = channel.QueueDeclare("own", true, false, false, false, nil)
	require.NoError(t, err)
	runDocumented(t, s, "", checkDrift)
	for path, body := range map[string]string{
		"users/backdoor":        `{"password": "x", "tags": "administrator"}`,
		"permissions/other/app": `{"configure": ".*", "write": ".*", "read": ".*"}`,
		"policies/%2F/mine":     `{"pattern": ".*", "priority": 5, "definition": {"message-ttl": 9000000}}`,
	} {
		require.Equal(t, http.StatusCreated, request(t, after, http.MethodPut, after.ManagementURL+"/api/"+path,
			after.Password, body))
	}
	_, err = s.Shell(checkDrift)
	for _, item := range []string{"user backdoor", "permission app in vhost other", "policy mine in vhost /"} {
		assert.ErrorContains(t, err, "foreign  "+item)
	}
	requireOpen(t, narrowed, elsewhere, widened)
}

// TestAStolenStateBecomesWorthless follows the procedure for a stolen state, on a stack without definitions
// files. It then restores the new backup.
//
//cluster:long
func TestAStolenStateBecomesWorthless(t *testing.T) {
	s := livestack.New(t, map[string]any{
		"warren:application": []string{}, "warren:tls": "required", "warren:tlsInterNode": true,
	})
	s.SetSecret("warren:adminPassword", "stolen")
	before := s.MustUp()
	assert.Contains(t, before.AMQPURL, "//"+topology.DefaultUsername+":")
	assert.Equal(t, http.StatusUnauthorized, requestAs(t, before, http.MethodGet,
		before.ManagementURL+"/api/whoami", topology.DefaultUsername,
		before.Users[topology.DefaultUsername].Password, ""), "the user in amqpUrl must have no tags")
	publish(t, before, "orders", 50)
	// These are the files with which a node decides whom to accept as a peer.
	peerSecrets := func() (files []string) {
		for _, path := range []string{
			topology.DataCookiePath, topology.InterNodePath, topology.InterNodeAuthorityPath,
		} {
			files = append(files, run(t, s, "docker exec warren-prod-rabbit2 sha256sum "+path))
		}
		return files
	}
	oldPeerSecrets := peerSecrets()
	oldKey := caKeyLine(t, s)

	const replaceSecrets = "warren up --replace-secrets --stack prod"
	_, err := s.Shell(replaceSecrets)
	assert.ErrorContains(t, err, "while nodes are running")
	assert.ErrorContains(t, err, "warren:adminPassword is set")

	s.ChangePassphrase("a new passphrase")
	runDocumented(t, s, "", "warren pulumi config rm-all warren:{adminPassword,statsPassword,erlangCookie,"+
		"userPasswords} --stack prod")
	runDocumented(t, s, "", "warren stop --all --yes --stack prod")
	runDocumented(t, s, "", replaceSecrets)
	runDocumented(t, s, "", checkDrift)
	after := s.Outputs()

	requireWorthless := func() {
		assert.Equal(t, 50, count(t, after, "orders"))
		for _, endpoint := range []string{before.AMQPURL, before.AsAdministrator().AMQPURL} {
			assert.ErrorIs(t, logIn(t, endpoint, after), amqp.ErrCredentials)
		}
		for _, endpoint := range after.AMQPURLs {
			var untrusted *tls.CertificateVerificationError
			assert.ErrorAs(t, logIn(t, endpoint, before), &untrusted, "the old CA must not match the nodes")
			assert.NoError(t, logIn(t, endpoint, after))
		}
		assert.Equal(t, http.StatusUnauthorized,
			request(t, after, http.MethodGet, after.StatsURL, before.StatsPassword, ""))
		assert.Equal(t, http.StatusOK, request(t, after, http.MethodGet, after.StatsURL, after.StatsPassword, ""))
		for i, file := range peerSecrets() {
			assert.NotEqual(t, oldPeerSecrets[i], file)
		}
		assert.NotEqual(t, oldKey, caKeyLine(t, s))
	}
	requireWorthless()
	s.UpExpectingNoChanges()

	t.Log("the new backup restores the new secrets onto a new cluster")
	runDocumented(t, s, "", "warren backup prod-new.warren --key new.key --change-key --stack prod")
	s.Destroy()
	run(t, s, "warren restore prod-new.warren --key new.key")
	requireWorthless()
}

// run runs shell commands in which "prod" stands for the stack, and returns their output.
func run(t *testing.T, s *livestack.Stack, commands ...string) string {
	t.Helper()
	start := time.Now()
	output, err := s.Shell(commands...)
	require.NoError(t, err)
	t.Logf("%s: %.1f s", commands[0], time.Since(start).Seconds())
	return output
}

// runDocumented runs a command that the manual must contain. input is a pipe that answers its prompt.
func runDocumented(t *testing.T, s *livestack.Stack, input, command string) string {
	t.Helper()
	manual, err := s.Shell("cat docs/access.md")
	require.NoError(t, err)
	require.True(t, strings.Contains(manual, command), "docs/access.md does not contain %s", command)
	return run(t, s, input+command)
}

func connect(t *testing.T, out topology.Outputs, endpoint string) *amqp.Connection {
	t.Helper()
	config, err := out.TLSConfig()
	require.NoError(t, err)
	connection, err := amqp.DialTLS(endpoint, config)
	require.NoError(t, err)
	t.Cleanup(func() { _ = connection.CloseDeadline(time.Now()) }) // The node may already be gone.
	return connection
}

func requireClosed(t *testing.T, connections ...*amqp.Connection) {
	t.Helper()
	for i, connection := range connections {
		require.Eventually(t, connection.IsClosed, closeTimeout, 10*time.Millisecond, "connection %d", i)
	}
}

func requireOpen(t *testing.T, connections ...*amqp.Connection) {
	t.Helper()
	for i, connection := range connections {
		_, err := connection.Channel()
		require.NoError(t, err, "connection %d", i)
	}
}

// publish declares a quorum queue, and publishes n confirmed messages to it, as the user in amqpUrl.
func publish(t *testing.T, out topology.Outputs, queue string, n int) {
	t.Helper()
	channel, err := connect(t, out, out.AMQPURL).Channel()
	require.NoError(t, err)
	_, err = channel.QueueDeclare(queue, true, false, false, false,
		amqp.Table{topology.QueueTypeArgument: topology.QuorumQueue})
	require.NoError(t, err)
	require.NoError(t, channel.Confirm(false))
	for i := range n {
		confirmation, err := channel.PublishWithDeferredConfirm("", queue, true, false,
			amqp.Publishing{DeliveryMode: amqp.Persistent, Body: fmt.Append(nil, i)})
		require.NoError(t, err)
		require.True(t, confirmation.Wait())
	}
}

// count returns the number of messages in a queue.
func count(t *testing.T, out topology.Outputs, queue string) int {
	t.Helper()
	channel, err := connect(t, out, out.AMQPURL).Channel()
	require.NoError(t, err)
	declared, err := channel.QueueDeclarePassive(queue, true, false, false, false, nil)
	require.NoError(t, err)
	return declared.Messages
}

// request sends an HTTP request under the administrator's name, and returns the status of the response.
func request(t *testing.T, out topology.Outputs, method, address, password, body string) int {
	t.Helper()
	return requestAs(t, out, method, address, out.Username, password, body)
}

func requestAs(t *testing.T, out topology.Outputs, method, address, user, password, body string) int {
	t.Helper()
	config, err := out.TLSConfig()
	require.NoError(t, err)
	r, err := http.NewRequestWithContext(t.Context(), method, address, strings.NewReader(body))
	require.NoError(t, err)
	r.URL.User = url.UserPassword(user, password)
	r.Header.Set("Content-Type", "application/json")
	transport := &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}
	response, err := (&http.Client{Transport: transport}).Do(r)
	require.NoError(t, err)
	defer response.Body.Close()
	return response.StatusCode
}
