package node

import (
	"encoding/json"
	"errors"
	"maps"
	"os"
	"sync"
	"time"

	"warren/internal/atomicfile"
	"warren/internal/peer"
)

// roster contains the incarnation of a node's data, and the latest incarnations of all nodes that the agent
// has heard of. It is stored on the node's volume, so that it is known before RabbitMQ boots.
type roster struct {
	path, node string
	// replaced is closed once the node's data is known to be older than its latest incarnation.
	replaced     chan struct{}
	markReplaced func()

	mu     sync.Mutex
	record rosterRecord
	// unsaved is true while the record differs from the file.
	unsaved bool
}

type rosterRecord struct {
	// Own is the incarnation of the data on this volume, or 0 if it has none yet.
	Own   int64             `json:"own"`
	Known peer.Incarnations `json:"known"`
}

// loadRoster reads the roster of a node. Data without a readable roster, such as a restored volume, has no
// incarnation yet.
func loadRoster(path, node string) *roster {
	r := &roster{path: path, node: node, replaced: make(chan struct{})}
	r.markReplaced = sync.OnceFunc(func() { close(r.replaced) })
	if text, err := os.ReadFile(path); err != nil || json.Unmarshal(text, &r.record) != nil {
		r.record = rosterRecord{}
	}
	if r.record.Known == nil {
		r.record.Known = peer.Incarnations{}
	}
	r.checkReplaced()
	return r
}

func (r *roster) checkReplaced() {
	if r.record.Own != 0 && r.record.Own < r.record.Known[r.node] {
		r.markReplaced()
	}
}

func (r *roster) isReplaced() bool {
	select {
	case <-r.replaced:
		return true
	default:
		return false
	}
}

func (r *roster) hasIncarnation() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.record.Own != 0
}

func (r *roster) known() peer.Incarnations {
	r.mu.Lock()
	defer r.mu.Unlock()
	return maps.Clone(r.record.Known)
}

// learn adds what another agent knows. If that cannot be saved, it still applies, and the next call tries
// again.
func (r *roster) learn(incarnations peer.Incarnations) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for node, incarnation := range incarnations {
		if incarnation > r.record.Known[node] {
			r.record.Known[node] = incarnation
			r.unsaved = true
		}
	}
	r.checkReplaced()
	if !r.unsaved {
		return nil
	}
	return r.save(r.record)
}

// errReplaced means that another node has taken over this node's name.
var errReplaced = errors.New("this node has been replaced")

// renew gives the node's data a new incarnation, which supersedes all earlier ones. It is based on the time,
// because a restored cluster knows nothing of the nodes that it replaces.
func (r *roster) renew(now time.Time) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.isReplaced() {
		return errReplaced
	}
	next := rosterRecord{Own: max(now.UnixMilli(), r.record.Known[r.node]+1), Known: maps.Clone(r.record.Known)}
	next.Known[r.node] = next.Own
	// No other agent may hear of an incarnation that this node could forget, because the node would then
	// consider itself replaced.
	return r.save(next)
}

// save writes a record to the file, and then makes it the current record.
func (r *roster) save(record rosterRecord) error {
	text, err := json.Marshal(record)
	if err != nil {
		return err
	}
	if err := atomicfile.Write(r.path, text, 0o600); err != nil {
		return err
	}
	r.record, r.unsaved = record, false
	return nil
}
