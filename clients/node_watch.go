package clients

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"warren/clients/internal/transport"
)

// These are the server properties of Warren's nodes. A node sends them at the start of every handshake.
const (
	// nodeProperty is the node's name. RabbitMQ itself reports it only over AMQP 1.0.
	nodeProperty = "node"
	// limitsProperty is explicitLimits if no queue of the node drops a message at a delivery limit that nobody
	// has stated.
	limitsProperty = "delivery_limits"
	explicitLimits = "explicit"
	// majorityProperty lists the nodes of the majority that the node belongs to, separated by commas. It is
	// noMajority if the node is in a minority or has lost its queues.
	majorityProperty = "majority"
	noMajority       = "none"
)

// nodeName returns the name of the node at the other end of conn, or an empty string if it reports none.
func nodeName(conn *transport.Conn) string { return conn.Property(nodeProperty) }

// isWarrenNode reports whether Warren has deployed the node at the other end of conn.
func isWarrenNode(conn *transport.Conn) bool { return conn.Property(limitsProperty) != "" }

const (
	// maxIdleFactor is how many times longer the interval between two checks can become on an idle connection.
	maxIdleFactor = 16
	// silentInterval is the interval between two searches for another node while heartbeats are missing.
	silentInterval = time.Second
)

var errIsolated = errors.New("the majority of the cluster has lost contact with the node")

// nodeWatch moves a consumer's connection when its node cannot serve it and another node can. It never gives
// up a connection without a better node, because that would cost each unacknowledged message a delivery.
type nodeWatch struct {
	connector *connector
	conn      *transport.Conn
	interval  time.Duration // see WithProbe
}

// run watches the connection until it ends or ctx is done.
func (w nodeWatch) run(ctx context.Context) {
	// A single endpoint is either a load balancer, which closes the connection itself, or the only choice.
	checksIsolation := w.interval > 0 && len(w.connector.endpoints) > 1 && isWarrenNode(w.conn)
	for {
		var tick <-chan time.Time
		if checksIsolation {
			tick = time.After(w.interval)
		}
		select {
		case <-ctx.Done():
			return
		case <-w.conn.Done():
			return
		case <-tick:
			w.checkIsolation(ctx)
		case <-w.conn.Silent():
			for since := time.Now(); w.conn.IsSilent() && ctx.Err() == nil; _ = sleep(ctx, silentInterval) {
				w.leaveSilentNode(ctx, since)
			}
		}
	}
}

// checkIsolation moves an idle connection to a node whose majority does not include the current node. The
// first endpoint that reports a majority decides. The connection's own endpoint is asked first, so a node
// that has a majority keeps its consumers even if it cannot reach every other node.
func (w nodeWatch) checkIsolation(ctx context.Context) {
	pause := min(max(w.conn.UneventfulFor()/4, w.interval), maxIdleFactor*w.interval)
	if w.conn.IdleFor() < w.interval || !w.conn.ClaimCheck(pause) {
		return
	}
	for i, e := range w.connector.endpointsFrom(w.conn, 0) {
		majority, _ := w.connector.readProperty(ctx, e, majorityProperty) // a node that does not answer has none
		if majority == "" || majority == noMajority {
			continue
		}
		if i > 0 && !slices.Contains(strings.Split(majority, ","), nodeName(w.conn)) {
			w.connector.move(w.conn, e, errIsolated)
		}
		return
	}
}

// leaveSilentNode moves a connection whose heartbeats are missing to the first endpoint that responds, unless
// that is known to be in a minority. The connection's own endpoint comes last.
func (w nodeWatch) leaveSilentNode(ctx context.Context, since time.Time) {
	if !w.conn.ClaimCheck(silentInterval) {
		return
	}
	for _, e := range w.connector.endpointsFrom(w.conn, 1) {
		majority, err := w.connector.readProperty(ctx, e, majorityProperty)
		if err != nil || majority == noMajority {
			continue
		}
		// After a long search, the nodes may be recovering together, so give the next heartbeat time to arrive.
		if sleep(ctx, min(time.Since(since), defaultHeartbeat/2)) == nil && w.conn.IsSilent() {
			w.connector.move(w.conn, e, transport.ErrNoHeartbeat)
		}
		return
	}
}
