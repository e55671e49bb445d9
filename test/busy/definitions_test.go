//go:build cluster

package busy

import (
	"fmt"
	"maps"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"warren/operate/cluster"
	"warren/topology"
)

const queuesPerTenant = 7

// The tenants have a user that is not from the files. More permissions for a user from the files are drift.
const tenantUser, tenantPassword = "tenant", "password-of-the-tenants"

func tenantVHost(tenant int) string { return fmt.Sprint("tenant-", tenant) }

func tenantQueue(queue int) string { return fmt.Sprint("jobs-", queue) }

// object is a JSON object.
type object = map[string]any

// definitions is a document in RabbitMQ's definitions format, by section.
type definitions map[string][]object

func (d definitions) add(section string, item object) { d[section] = append(d[section], item) }

func (d definitions) addExchange(name, exchangeType string) {
	d.add("exchanges", object{"vhost": "/", "name": name, "type": exchangeType, "durable": true})
}

// addQueue adds a durable queue. A classic queue is placed on the node that imports the definitions.
func (d definitions) addQueue(vhost, name, queueType string, arguments object) {
	all := object{topology.QueueTypeArgument: queueType}
	if queueType == topology.ClassicQueue {
		all["x-queue-leader-locator"] = "client-local"
	}
	maps.Copy(all, arguments)
	d.add("queues", object{"vhost": vhost, "name": name, "durable": true, "arguments": all})
}

func (d definitions) addBinding(exchange, key, queue string) {
	d.add("bindings", object{
		"vhost": "/", "source": exchange, "routing_key": key, "destination": queue, "destination_type": "queue",
		"arguments": object{},
	})
}

// classicNode returns the node that has all durable classic queues. A backup restarts every node that has
// such a queue, so spreading them would triple the time that the backups take.
func classicNode(c *cluster.Cluster) topology.NodeOutput { return c.Nodes()[len(c.Nodes())-1] }

// importDefinitions creates the durable things that the applications use. An import is faster than letting
// the applications declare them.
func importDefinitions(t *testing.T, c *cluster.Cluster, s size) {
	t.Helper()
	// This is how long an import may take. It writes each binding to the disks of all nodes separately.
	const timeout = 20 * time.Minute

	d := definitions{}
	d.add("users", object{"name": tenantUser, "password": tenantPassword, "tags": ""})
	for tenant := range s.tenants {
		d.addTenant(tenant, c.Outputs().Username, tenantUser)
	}
	for _, stock := range s.stocks() {
		if stock.queue != deadLetterQueue { // The operator has declared that queue.
			d.addQueue("/", stock.queue, stock.queueType, nil)
		}
	}
	d.addWorkQueues()
	d.addExchange("events", "topic")
	for subscriber := range s.subscribers {
		d.addSubscriber(subscriber, s)
	}

	began := time.Now()
	require.NoError(t, c.Send(t.Context(), classicNode(c), timeout, http.MethodPost, "definitions", d))
	t.Logf("the definitions were imported in %.0f s", time.Since(began).Seconds())
}

// addTenant adds a virtual host with queues. Of twenty queues in all virtual hosts, one is a stream, six are
// quorum queues, two are priority queues, and the rest are plain classic queues.
func (d definitions) addTenant(tenant int, users ...string) {
	vhost := tenantVHost(tenant)
	d.add("vhosts", object{"name": vhost})
	for _, user := range users {
		d.add("permissions", object{"vhost": vhost, "user": user, "configure": ".*", "write": ".*", "read": ".*"})
	}
	// The tenant has used up its allowance of queues.
	d.add("parameters", object{
		"vhost": vhost, "component": "vhost-limits", "name": "limits",
		"value": object{"max-queues": queuesPerTenant},
	})
	for queue := range queuesPerTenant {
		name := tenantQueue(queue)
		switch n := (tenant*queuesPerTenant + queue) % 20; {
		case n == 0:
			d.addQueue(vhost, name, topology.StreamQueue, object{"x-max-age": "1D"})
		case n%3 == 0:
			d.addQueue(vhost, name, topology.QuorumQueue, nil)
		case n%10 == 1:
			d.addQueue(vhost, name, topology.ClassicQueue, object{"x-max-priority": 5})
		default:
			d.addQueue(vhost, name, topology.ClassicQueue, nil)
		}
	}
}

// addSubscriber adds a queue that keeps the latest events of the topic exchange "events". Its bindings are
// cheap for RabbitMQ, but expensive for anything that matches patterns against each other.
func (d definitions) addSubscriber(subscriber int, s size) {
	queue := fmt.Sprint("subscriber-", subscriber)
	d.addQueue("/", queue, topology.ClassicQueue, object{"x-max-length": 10})
	d.addBinding("events", "#", queue)
	for device := subscriber; device < s.devices; device += s.subscribers {
		d.addBinding("events", fmt.Sprintf("device.%d.command", device), queue)
	}
	if subscriber < 20 {
		d.addBinding("events", strings.Repeat("*.", 29)+"*", queue)
	}
}

// addWorkQueues adds the queues of the applications that are not tenants.
func (d definitions) addWorkQueues() {
	deadLetterTo := func(queue string) object {
		return object{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": queue}
	}
	d.addQueue("/", "emails", topology.QuorumQueue, deadLetterTo("emails.retry"))
	retry := deadLetterTo("emails")
	retry["x-message-ttl"] = 500
	d.addQueue("/", "emails.retry", topology.ClassicQueue, retry)

	d.addQueue("/", "ledger", topology.QuorumQueue, object{"x-single-active-consumer": true})
	d.addQueue("/", "prices", topology.ClassicQueue, nil)
	d.addQueue("/", "rebuild-index", topology.ClassicQueue,
		object{"x-max-length": 1, "x-overflow": "reject-publish"})
	d.addQueue("/", "refresh-cache", topology.QuorumQueue,
		object{"x-max-length": 1, "x-overflow": "reject-publish"})
	d.addExchange("audit", "topic")
}
