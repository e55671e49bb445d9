package node

import (
	"errors"
	"maps"
	"sync"
	"time"

	"warren/internal/peer"
	"warren/topology"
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
	Format topology.FormatV1 `json:"format"`
	// Own is the incarnation of the data on this volume, or 0 if it has none yet.
	Own   int64             `json:"own"`
	Known peer.Incarnations `json:"known"`
}

// newRoster returns the roster of a node, which is empty until it has been loaded.
func newRoster(path, node string) *roster {
	r := &roster{path: path, node: node, replaced: make(chan struct{})}
	r.record.Known = peer.Incarnations{}
	r.markReplaced = sync.OnceFunc(func() { close(r.replaced) })
	return r
}

// load reads the file. Data without one, such as a restored volume, has no incarnation yet.
func (r *roster) load() error {
	stored, err := readRecord[rosterRecord](r.path)
	if err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.record.Own = stored.Own
	maps.Copy(r.record.Known, stored.Known)
	r.checkReplaced()
	return nil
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
	if err := writeRecord(r.path, record); err != nil {
		return err
	}
	r.record, r.unsaved = record, false
	return nil
}
