package history

import "time"

// Declaration records one call that declares, inspects or deletes an exchange, a queue or a policy.
type Declaration struct {
	// Client is the name of the calling client. Each client makes one call at a time.
	Client string `json:"client"`
	// Resource is the kind of resource. An empty value means an exchange.
	Resource Resource `json:"resource,omitempty"`
	// Name is the name of the resource.
	Name string `json:"name"`
	Call Call   `json:"call"`
	// Type is the property that distinguishes two declarations of the same name. For an exchange, it is the
	// exchange type. For a queue or a policy, it is not a type, but the maximum queue length. A Declare call
	// records the value that it requested, and an Inspect call the value that it found. Type is empty if the
	// response does not include the value.
	Type string `json:"type,omitempty"`
	// At is when the call started, and Done is when it finished. Done is 0 if the call never finished.
	At       time.Duration `json:"at"`
	Done     time.Duration `json:"done,omitempty"`
	Response Response      `json:"response,omitempty"`
}

// Resource is a kind of resource that clients can declare.
type Resource string

// These are the kinds of resources.
const (
	Exchange Resource = "exchange"
	Queue    Resource = "queue"
	// Policy differs from the other resources in that declaring it again overwrites it.
	Policy Resource = "policy"
)

// Call is an operation on a resource.
type Call string

// These are the operations on a resource.
const (
	// Declare creates the resource, or checks that it exists with the same [Declaration.Type].
	Declare Call = "declare"
	// Inspect checks whether the resource exists.
	Inspect Call = "inspect"
	// Delete deletes the resource if it exists.
	Delete Call = "delete"
)

// Response is the broker's response to a call.
type Response string

// These are the possible responses.
const (
	// NoResponse means that the connection was lost or the response was inconclusive. The call may or may not
	// have taken effect.
	NoResponse Response = ""
	// Done means that the call succeeded, so the resource exists or has been deleted.
	Done Response = "done"
	// NotFound means that the resource does not exist.
	NotFound Response = "not-found"
	// Inequivalent means that the resource exists with a different [Declaration.Type].
	Inequivalent Response = "inequivalent"
)
