//go:build cluster

package migrate

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	streamamqp "github.com/rabbitmq/rabbitmq-stream-go-client/pkg/amqp"
	"github.com/rabbitmq/rabbitmq-stream-go-client/pkg/ha"
	"github.com/rabbitmq/rabbitmq-stream-go-client/pkg/stream"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/wait"
	"warren/test/livestack"
	"warren/test/livetest"
	"warren/topology"
)

// ledger has the messages of one protocol that were acknowledged, and those that arrived.
type ledger struct {
	mutex     sync.Mutex
	sent, got map[string]bool
}

func (l *ledger) note(word, id string) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	map[string]map[string]bool{"sent": l.sent, "got": l.got}[word][id] = true
}

func (l *ledger) count() (sent, missing int) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	for id := range l.sent {
		if !l.got[id] {
			missing++
		}
	}
	return len(l.sent), missing
}

// TestProtocolsSurviveANode kills each node in turn, while other people's clients work through the load
// balancer. Only plugins are named that turn the protocols' own on.
func TestProtocolsSurviveANode(t *testing.T) {
	s := livestack.New(t, map[string]any{
		"warren:plugins":      []string{"rabbitmq_web_mqtt", "rabbitmq_web_stomp", "rabbitmq_stream_management"},
		"warren:rabbitmqConf": "mqtt.durable_queue_type = quorum", "warren:memoryLimit": "1GiB",
	})
	out := s.MustUp()
	c := livetest.Connect(t, out)
	for _, name := range []string{"stomp", "amqp10"} {
		require.NoError(t, c.Send(t.Context(), out.Nodes[0], time.Minute, http.MethodPut, "queues/%2F/"+name,
			map[string]any{"durable": true, "arguments": map[string]any{"x-queue-type": "quorum"}}))
	}
	ports := out.LoadBalancer.ProtocolPorts
	require.Len(t, ports, 5)
	ports["amqp10"] = out.LoadBalancer.AMQPPort
	ledgers, stops := map[string]*ledger{}, []func(){}
	for _, protocol := range []string{"mqtt", "web_mqtt", "stomp", "amqp10", "stream"} {
		start := pythonClient
		if protocol == topology.StreamProtocol {
			start = streamClient
		}
		ledgers[protocol] = &ledger{sent: map[string]bool{}, got: map[string]bool{}}
		stops = append(stops, start(t, out, protocol, ports[protocol], ledgers[protocol]))
	}
	work := func() {
		for protocol, l := range ledgers {
			before, _ := l.count()
			require.NoError(t, wait.Within(t.Context(), livetest.Patience, time.Second, protocol+" to work",
				func(context.Context) error {
					if sent, missing := l.count(); sent < before+50 || missing > 25 {
						return fmt.Errorf("%d more were sent, and %d have not arrived", sent-before, missing)
					}
					return nil
				}))
		}
	}
	work()
	for _, node := range out.Nodes {
		require.NoError(t, s.Docker.Kill(t.Context(), node.Container, "KILL"))
		work()
		require.NoError(t, s.Docker.Start(t.Context(), node.Container))
		livetest.Healthy(t, c)
	}
	for _, stop := range stops {
		stop()
	}
	for protocol, l := range ledgers {
		assert.NoError(t, wait.Within(t.Context(), time.Minute, time.Second, protocol, func(context.Context) error {
			if _, missing := l.count(); missing > 0 {
				return fmt.Errorf("%d acknowledged messages are lost", missing)
			}
			return nil
		}))
		sent, missing := l.count()
		t.Logf("%s: %d acknowledged, %d lost", protocol, sent, missing)
	}
}

// pythonClient starts testdata/protocols.py. stop ends its publishing.
func pythonClient(t *testing.T, out topology.Outputs, protocol string, port int, l *ledger) (stop func()) {
	command := exec.CommandContext(t.Context(), "/usr/bin/python3", "testdata/protocols.py", protocol,
		strconv.Itoa(port))
	command.Env, command.Stderr = []string{"USER=" + out.Username, "PASSWORD=" + out.Password}, t.Output()
	input, err := command.StdinPipe()
	output, other := command.StdoutPipe()
	require.NoError(t, errors.Join(err, other, command.Start()))
	t.Cleanup(func() { _ = command.Wait() }) // it is killed
	go func() {
		for lines := bufio.NewScanner(output); lines.Scan(); {
			word, id, _ := strings.Cut(lines.Text(), " ")
			l.note(word, id)
		}
	}()
	return func() { assert.NoError(t, input.Close()) }
}

// streamClient is the same with RabbitMQ's client of streams, which is told to use no other address.
func streamClient(t *testing.T, out topology.Outputs, name string, port int, l *ledger) (stop func()) {
	environment, err := stream.NewEnvironment(stream.NewEnvironmentOptions().SetHost("127.0.0.1").SetPort(port).
		SetAddressResolver(stream.AddressResolver{Host: "127.0.0.1", Port: port}).
		SetUser(out.Username).SetPassword(out.Password))
	require.NoError(t, err)
	require.NoError(t, environment.DeclareStream(name, nil))
	consumer, err := ha.NewReliableConsumer(environment, name,
		stream.NewConsumerOptions().SetOffset(stream.OffsetSpecification{}.First()),
		func(_ stream.ConsumerContext, message *streamamqp.Message) { l.note("got", string(message.GetData())) })
	require.NoError(t, err)
	producer, err := ha.NewReliableProducer(environment, name, stream.NewProducerOptions(),
		func(statuses []*stream.ConfirmationStatus) {
			for _, status := range statuses {
				if status.IsConfirmed() {
					l.note("sent", string(status.GetMessage().GetData()[0]))
				}
			}
		})
	require.NoError(t, err)
	t.Cleanup(func() { _ = errors.Join(producer.Close(), consumer.Close(), environment.Close()) })
	ctx, stop := context.WithCancel(t.Context())
	go func() {
		for n := 0; wait.Sleep(ctx, 20*time.Millisecond) == nil; n++ {
			_ = producer.Send(streamamqp.NewMessage([]byte(strconv.Itoa(n)))) // then it is not confirmed
		}
	}()
	return stop
}
