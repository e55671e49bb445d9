package history

import "time"

// Application is one client of the ordinary applications that run beside a workload. They use temporary
// queues, which promise nothing about single messages, so the history only records when each was served.
type Application struct {
	// Name is unique within the history, and is the subject of the client's events.
	Name string `json:"name"`
	Role Role   `json:"role"`
	// Path is [LoadBalancer] or the name of a node.
	Path string `json:"path"`
}

// Role is what an [Application] does.
type Role string

// These are the roles of publish-and-subscribe, and of request-reply.
const (
	// Publisher publishes to a fanout exchange, and is served by a confirm.
	Publisher Role = "publisher"
	// The subscribers bind a queue to that exchange, and are served by a delivery. ServerNamedSubscriber lets
	// RabbitMQ name its exclusive queue. The other two declare the same name after each reconnect.
	ServerNamedSubscriber Role = "server-named subscriber"
	ExclusiveSubscriber   Role = "exclusive subscriber"
	AutoDeleteSubscriber  Role = "auto-delete subscriber"
	// Requester is served by a reply in its exclusive queue.
	Requester Role = "requester"
	// Responder shares an auto-delete queue with the other responders, and is served by a request.
	Responder Role = "responder"
)

// Service is one moment at which an [Application] was served.
type Service struct {
	// Application is the client's name.
	Application string `json:"application"`
	// Node is the name of the node that the client was connected to, if the node has said so.
	Node string        `json:"node,omitempty"`
	At   time.Duration `json:"at"`
}
