package main

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"warren/clients"
	"warren/verify/traffic"
)

// `warren produce` sends JSON messages in the same format as the tutorial's producer, padded to the
// requested size.
func TestTutorialMessage(t *testing.T) {
	for _, size := range []int{0, 10, 150, 1024, 100_000} {
		body := sampleMessage(7, size)
		var message map[string]any
		require.NoError(t, json.Unmarshal(body, &message))
		require.EqualValues(t, 7, message["id"])
		require.Equal(t, "Cluster message #7", message["text"])
		require.Contains(t, message, "timestamp")
		require.Contains(t, message, "priority")
		// The sizes 0 and 10 are smaller than the message without padding, so the body cannot have exactly those
		// sizes.
		if size >= 150 {
			require.Len(t, body, size)
		}
	}
}

func TestEndpointFlags(t *testing.T) {
	outputsFile := t.TempDir() + "/none.json"
	opts := &options{outputsFile: outputsFile}
	urls, resolved, err :=
		(&endpointFlags{urls: []string{"amqp://a", "amqp://b"}}).resolve(context.Background(), opts)
	require.NoError(t, err)
	require.Equal(t, []string{"amqp://a", "amqp://b"}, urls)
	require.Nil(t, resolved, "--url must not read the stack outputs")
	_, _, err = (&endpointFlags{urls: []string{"amqp://a"}, direct: true}).resolve(context.Background(), opts)
	require.ErrorContains(t, err, "cannot be used together")
	// Without --url, the URLs come from the outputs file, which does not exist yet.
	_, _, err = (&endpointFlags{}).resolve(context.Background(), opts)
	require.Error(t, errors.Unwrap(err))

	const text = `{"username": "admin", "password": "p", "nodes": [{}],
		"balancedAmqpUrls": ["amqp://app:a@h/shop"], "amqpUrls": ["amqp://app:a@h/shop"]}`
	require.NoError(t, os.WriteFile(outputsFile, []byte(text), 0o600))
	for _, direct := range []bool{false, true} {
		urls, _, err = (&endpointFlags{direct: direct}).resolve(context.Background(), opts)
		require.NoError(t, err)
		require.Equal(t, []string{"amqp://admin:p@h/%2F"}, urls,
			"the URLs must use the administrator, who can access every queue")
	}
	urls, _, err = (&endpointFlags{vhost: "a/b c"}).resolve(context.Background(), opts)
	require.NoError(t, err)
	require.Equal(t, []string{"amqp://admin:p@h/a%2Fb%20c"}, urls)
}

func TestProduceRejectsAnInvalidMetricsAddress(t *testing.T) {
	_, err := execute(t, "produce", "--url", "amqp://u:p@127.0.0.1:1/", "--metrics", "nowhere")
	require.ErrorContains(t, err, "--metrics: ")
}

func TestProduceReportsAllInvalidFlags(t *testing.T) {
	_, err := execute(t, "produce", "--count", "-1", "--timeout", "0s")
	require.EqualError(t, err, "--count -1: must be at least 0\n--timeout 0s: must be greater than 0")
}

// targetQueue must return the queue that receives all messages, or "" if the flags do not determine one.
// Without flags, the messages go to the test queue, and never to an application.
func TestProduceTargetQueue(t *testing.T) {
	for _, test := range []struct {
		args []string
		want string
	}{
		{nil, testQueue},
		{[]string{"--queue", ""}, testQueue},
		{[]string{"--exchange", "ha_exchange"}, "ha_queue"},
		{[]string{"--queue", "orders"}, "orders"},
		{[]string{"--exchange", "events"}, ""},
		{[]string{"--routing-key", "elsewhere"}, ""},
		{[]string{"--exchange", "", "--routing-key", "orders"}, "orders"},
	} {
		p := &produceFlags{options: &options{}}
		cmd := p.command()
		require.NoError(t, cmd.ParseFlags(test.args))
		_, err := p.validate(cmd.Flags())
		require.NoError(t, err)
		require.Equal(t, test.want, p.targetQueue(), test.args)
	}
}

// The summary shows the requested messages as the sum of their outcomes. The first outcome, "confirmed",
// follows the equals sign.
func TestSummaryIsShownAsASum(t *testing.T) {
	var out strings.Builder
	summary := traffic.Summary{Requested: 110, ProducerStats: clients.ProducerStats{Confirmed: 100}}
	require.NoError(t, printProducerSummary(&out, &summary))
	require.Contains(t, out.String(), "= confirmed  100")
}

func TestProduceSuggestsAnotherVHostOnlyIfNoMessageFoundItsWay(t *testing.T) {
	err := errors.New("not confirmed")
	advise := func(p produceFlags, stats clients.ProducerStats) string {
		return p.withVHostHint(err, &traffic.Summary{ProducerStats: stats}).Error()
	}
	require.Equal(t, "not confirmed. If the queue is in another virtual host than /, name it with --vhost",
		advise(produceFlags{}, clients.ProducerStats{Returned: 3}))
	require.Contains(t, advise(produceFlags{exchange: "events", endpoints: endpointFlags{vhost: "shop"}},
		clients.ProducerStats{ChannelExceptions: 3}), "the exchange is in another virtual host than shop")
	require.Contains(t, advise(produceFlags{endpoints: endpointFlags{urls: []string{"amqp://a"}}},
		clients.ProducerStats{Returned: 3}), "put that into the URL")
	require.Equal(t, "not confirmed", advise(produceFlags{}, clients.ProducerStats{Confirmed: 1, Returned: 2}))
	require.Equal(t, "not confirmed", advise(produceFlags{}, clients.ProducerStats{Nacked: 3}))
}
