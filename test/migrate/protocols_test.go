//go:build cluster

package migrate

import (
	"bufio"
	"context"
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

// ledger records, for one protocol, the messages that the broker acknowledged and the messages that were
// received.
type ledger struct {
	mutex                  sync.Mutex
	acknowledged, received map[string]bool
}

// record records an event for a message. The event "sent" means that the broker acknowledged the message,
// and "got" means that a consumer received it. These are the words that testdata/protocols.py prints.
func (l *ledger) record(event, id string) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	switch event {
	case "sent":
		l.acknowledged[id] = true
	case "got":
		l.received[id] = true
	default:
		panic("unknown event " + event)
	}
}

// summary returns how many messages the broker has acknowledged, and the IDs of the acknowledged messages
// that have not been received.
func (l *ledger) summary() (sent int, missing []string) {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	for id := range l.acknowledged {
		if !l.received[id] {
			missing = append(missing, id)
		}
	}
	return len(l.acknowledged), missing
}

// TestProtocolsSurviveANode kills each node in turn while third-party clients work through the load
// balancer. The settings do not list the MQTT, STOMP and stream plugins directly, but only plugins that
// depend on them.
//
//cluster:long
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
	// The five protocols are MQTT, STOMP, streams, Web MQTT and Web STOMP. AMQP 1.0 uses the port of AMQP
	// 0-9-1.
	require.Len(t, ports, 5)
	ports["amqp10"] = out.LoadBalancer.AMQPPort
	ledgers := map[string]*ledger{}
	stops := []func(){}
	for _, protocol := range []string{"mqtt", "web_mqtt", "stomp", "amqp10", "stream"} {
		start := startPythonClient
		if protocol == topology.StreamProtocol {
			start = startStreamClient
		}
		ledgers[protocol] = &ledger{acknowledged: map[string]bool{}, received: map[string]bool{}}
		stops = append(stops, start(t, out, protocol, ports[protocol], ledgers[protocol]))
	}
	// awaitTraffic waits until each protocol has sent 50 more messages, and its consumer is at most 25
	// messages behind.
	awaitTraffic := func() {
		for protocol, l := range ledgers {
			before, _ := l.summary()
			require.NoError(t, wait.Within(t.Context(), livetest.RecoveryTimeout, time.Second, protocol+" to work",
				func(context.Context) error {
					if sent, missing := l.summary(); sent < before+50 || len(missing) > 25 {
						return fmt.Errorf("%d more messages were sent, and %d have not arrived", sent-before,
							len(missing))
					}
					return nil
				}))
		}
	}
	awaitTraffic()
	for _, node := range out.Nodes {
		require.NoError(t, s.Docker.Kill(t.Context(), node.Container, "KILL"))
		awaitTraffic()
		require.NoError(t, s.Docker.Start(t.Context(), node.Container))
		livetest.WaitHealthy(t, c)
	}
	for _, stop := range stops {
		stop()
	}
	for protocol, l := range ledgers {
		assert.NoError(t, wait.Within(t.Context(), time.Minute, time.Second, protocol, func(context.Context) error {
			if _, missing := l.summary(); len(missing) > 0 {
				return fmt.Errorf("the acknowledged messages %v did not arrive", missing)
			}
			return nil
		}))
		sent, missing := l.summary()
		t.Logf("%s: %d acknowledged, %d lost", protocol, sent, len(missing))
	}
}

// startPythonClient starts testdata/protocols.py, which publishes and consumes. The returned function makes
// the script stop publishing.
func startPythonClient(
	t *testing.T, out topology.Outputs, protocol string, port int, l *ledger,
) (stop func()) {
	command := exec.CommandContext(t.Context(), "/usr/bin/python3", "testdata/protocols.py", protocol,
		strconv.Itoa(port))
	command.Env = []string{"USER=" + out.Username, "PASSWORD=" + out.Password}
	command.Stderr = t.Output()
	input, err := command.StdinPipe()
	require.NoError(t, err)
	output, err := command.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, command.Start())
	t.Cleanup(func() { _ = command.Wait() }) // The process is killed when the test's context ends.

	go func() {
		lines := bufio.NewScanner(output)
		for lines.Scan() {
			event, id, _ := strings.Cut(lines.Text(), " ")
			l.record(event, id)
		}
	}()
	return func() { assert.NoError(t, input.Close()) }
}

// startStreamClient is like startPythonClient for RabbitMQ's stream client. The address resolver makes the
// client connect only through the load balancer.
func startStreamClient(t *testing.T, out topology.Outputs, name string, port int, l *ledger) (stop func()) {
	environment, err := stream.NewEnvironment(stream.NewEnvironmentOptions().SetHost("127.0.0.1").SetPort(port).
		SetAddressResolver(stream.AddressResolver{Host: "127.0.0.1", Port: port}).
		SetUser(out.Username).SetPassword(out.Password))
	require.NoError(t, err)
	require.NoError(t, environment.DeclareStream(name, nil))
	consumer, err := ha.NewReliableConsumer(environment, name,
		stream.NewConsumerOptions().SetOffset(stream.OffsetSpecification{}.First()),
		func(_ stream.ConsumerContext, message *streamamqp.Message) {
			l.record("got", string(message.GetData()))
		})
	require.NoError(t, err)
	producer, err := ha.NewReliableProducer(environment, name, stream.NewProducerOptions(),
		func(statuses []*stream.ConfirmationStatus) {
			for _, status := range statuses {
				if status.IsConfirmed() {
					l.record("sent", string(status.GetMessage().GetData()[0]))
				}
			}
		})
	require.NoError(t, err)
	t.Cleanup(func() {
		_ = producer.Close()
		_ = consumer.Close()
		_ = environment.Close()
	})
	ctx, stop := context.WithCancel(t.Context())
	go func() {
		for n := 0; wait.Sleep(ctx, 20*time.Millisecond) == nil; n++ {
			// The error can be ignored, because a message that fails is never recorded as sent.
			_ = producer.Send(streamamqp.NewMessage([]byte(strconv.Itoa(n))))
		}
	}()
	return stop
}
