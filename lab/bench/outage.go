package bench

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"warren/operate/cluster"
	"warren/verify/checker"
	"warren/verify/fault"
	"warren/verify/history"
	"warren/verify/scenario"
)

// The metrics of an outage: the longest time without a confirm and without a delivery, through the load
// balancer and straight to the nodes; and how many of the messages that count as confirmed were never
// delivered.
var outageMetrics = []Metric{
	{Name: "confirms, any node", Unit: Seconds},
	{Name: "confirms, load balancer", Unit: Seconds},
	{Name: "deliveries, any node", Unit: Seconds},
	{Name: "deliveries, load balancer", Unit: Seconds},
	{Name: "lost", Unit: Messages},
}

// The sides that several comparisons have.
const (
	sideWarren = "Warren"
	sideStock  = "stock"
)

// The rows of the outages.
const (
	rowWarren     = "Warren"
	rowOnIsolated = "Warren, on the isolated node"
	rowStock      = "stock settings, Warren's client"
	rowPeer       = "Warren's cluster, go-rabbitmq v0.15.0"
)

// outages compares for how long nothing is confirmed, and nothing delivered, when something fails.
func outages() []Comparison {
	isolated := outage("leader-isolated", "The node that leads the queue is cut off from its peers, and "+
		"clients still reach it. Those that know all nodes are on a healthy one, unless their row says otherwise.",
		outageClaims(4, 4)...)
	for _, row := range []string{rowWarren, rowOnIsolated} {
		isolated.Claims = append(isolated.Claims,
			Claim{Row: row, Metric: "confirms, any node", Against: rowPeer, AtMost: 1.1},
			Claim{Row: row, Metric: "deliveries, any node", Against: rowPeer, AtMost: 1.1})
	}
	isolated.Claims = append(isolated.Claims,
		Claim{Row: rowStock, Metric: "confirms, any node", Against: rowWarren, AtLeast: 2.5},
		Claim{Row: rowStock, Metric: "confirms, load balancer", Against: rowWarren, AtLeast: 2.5})
	killed := outage("load-balancer-killed", "The load balancer is killed, and started again after a while.",
		Claim{Row: rowWarren, Metric: "confirms, any node", AtMost: 0.25},
		Claim{Row: rowWarren, Metric: "deliveries, any node", AtMost: 0.25},
		Claim{Row: rowWarren, Metric: afterRestart.Name, AtMost: 0.3},
		Claim{Row: rowWarren, Metric: deliveredAfterRestart.Name, AtMost: 0.8})
	killed.Metrics = slices.Concat(killed.Metrics, []Metric{afterRestart, deliveredAfterRestart})
	crashed := outage("leader-killed", "The node that leads the queue is killed (SIGKILL).",
		outageClaims(0.3, 0.6)...)
	crashed.Claims = append(crashed.Claims,
		Claim{Row: rowWarren, Metric: "confirms, any node", Against: rowStock, AtMost: 0.5})
	for _, c := range []*Comparison{&crashed, &isolated} {
		c.Metrics = slices.Concat(c.Metrics, breakdownMetrics)
	}
	rolling := outage("rolling-restart", "Every node is restarted gracefully, one after the other.",
		outageClaims(1, 1)...)
	rolling.Claims = append(rolling.Claims,
		Claim{Row: rowWarren, Metric: "confirms, any node", Against: rowStock, AtMost: 1},
		Claim{Row: rowWarren, Metric: "confirms, load balancer", Against: rowStock, AtMost: 1})
	return []Comparison{
		crashed,
		isolated,
		rolling,
		killed,
	}
}

// The outage through the load balancer from the moment at which it lets clients through again.
var (
	afterRestart          = Metric{Name: "confirms, after its restart", Unit: Seconds}
	deliveredAfterRestart = Metric{Name: "deliveries, after its restart", Unit: Seconds}
)

// outageClaims returns the claims on Warren's outages, in seconds: straight to the nodes and through the load
// balancer; deliveries may take half a second more.
func outageClaims(anyNode, balanced float64) []Claim {
	const delivery = 0.5
	return []Claim{
		{Row: rowWarren, Metric: "confirms, any node", AtMost: anyNode},
		{Row: rowWarren, Metric: "confirms, load balancer", AtMost: balanced},
		{Row: rowWarren, Metric: "deliveries, any node", AtMost: anyNode + delivery},
		{Row: rowWarren, Metric: "deliveries, load balancer", AtMost: balanced + delivery},
	}
}

// outage compares clients and settings under one fault: Warren's client with Warren's settings and with stock
// settings, and go-rabbitmq with Warren's.
func outage(name, what string, claims ...Claim) Comparison {
	at, onIsolated := onFirst, []outageRow(nil)
	if name == "leader-isolated" { // the outage depends on the client's node more than on the client
		at, onIsolated = onFollower, []outageRow{{rowOnIsolated, client{place: onLeader}}}
	}
	warren := append([]outageRow{{rowWarren, client{place: at}}}, onIsolated...)
	type opener = func(*Bench, context.Context) (*cluster.Cluster, error)
	side := func(side string, open opener, rows ...outageRow) Side {
		return Side{Name: side, Measure: func(ctx context.Context, b *Bench) error {
			c, err := open(b, ctx)
			if err != nil {
				return err
			}
			return b.measureOutage(ctx, c, name, rows)
		}}
	}
	return Comparison{
		Name:    "outage/" + name,
		Shows:   what + " The longest time without a confirm, and without a delivery.",
		Metrics: outageMetrics,
		Sides: []Side{
			side(sideWarren, (*Bench).underTest, warren...),
			side("go-rabbitmq", (*Bench).underTest, outageRow{rowPeer, client{peer: true, place: at}}),
			side(sideStock, (*Bench).control, outageRow{rowStock, client{place: at}}),
		},
		Claims: claims,
	}
}

// outageRow is a client, and the row of the table that shows it.
type outageRow struct {
	row    string
	client client
}

// measureOutage lets a fault hit the clients of all rows at the same time. They use the same library.
func (b *Bench) measureOutage(ctx context.Context, c *cluster.Cluster, name string, rows []outageRow) error {
	f, err := fault.Find(name)
	if err != nil {
		return err
	}
	if err := f.Available(c); err != nil && !errors.Is(err, fault.ErrUnknown) { // what is not known is tried
		return skipError(fmt.Sprintf("the cluster can't have the fault %s: %v", name, err))
	}
	if rows[0].client.peer && c.TLS() != nil {
		return skipError("the program with go-rabbitmq can't use TLS: measure a stack with warren:tls off")
	}
	rig := newRig(c)
	for _, r := range rows {
		rig.clients = append(rig.clients, r.client)
	}
	var hold time.Duration
	switch name {
	case "leader-isolated":
		hold = b.Cut
	case "load-balancer-killed":
		f.Inject = rig.watchBalancer(f.Inject)
	}
	runner := scenario.Runner{Cluster: c, Rig: rig, Limits: rows[0].client.limits()}
	result, h := runner.Play(ctx, scenario.Single(f, hold))
	if result.Error != "" {
		return errors.New(result.Error)
	}
	for _, r := range rows {
		values := outageValues(result.Verdict, h, r.client, servedAgain(h))
		maps.Copy(values, splitOutage(h, result.Logs, r.client, r.client.queue(rig.target)))
		b.record(Sample{Row: r.row, Values: values})
	}
	return nil
}

// drainTimeout is how long a client that has lost its consumer may take to subscribe again after the fault.
const drainTimeout = 12 * time.Second

// limits returns the usual ones for Warren's library. go-rabbitmq waits five seconds before it connects
// again. It may also lose messages, so that every drain would take as long as it may.
func (c client) limits() scenario.Limits {
	limits := scenario.DefaultLimits()
	limits.Healthy = stallTimeout
	if c.peer {
		limits.CoolDown, limits.Drain = 7*time.Second, drainTimeout
	}
	return limits
}

// outageValues returns the values of outageMetrics for one client. Served is when the load balancer let
// clients through again after its restart; 0 if it was not restarted.
func outageValues(
	v checker.Result, h history.History, c client, served time.Duration,
) map[string]float64 {
	paths := map[string]checker.PathResult{}
	for _, p := range v.Paths {
		paths[p.Path] = p
	}
	anyNode, balanced := paths[c.path(history.AnyNode)], paths[c.path(history.LoadBalancer)]
	values := map[string]float64{
		"confirms, any node":        anyNode.Confirms.Longest.Length().Seconds(),
		"confirms, load balancer":   balanced.Confirms.Longest.Length().Seconds(),
		"deliveries, any node":      anyNode.Deliveries.Longest.Length().Seconds(),
		"deliveries, load balancer": balanced.Deliveries.Longest.Length().Seconds(),
		"lost":                      float64(countLost(h, c)),
	}
	if served > 0 {
		values[afterRestart.Name] = max(0, (balanced.Confirms.Longest.To - served).Seconds())
		values[deliveredAfterRestart.Name] = max(0, (balanced.Deliveries.Longest.To - served).Seconds())
	}
	return values
}

// countLost counts the messages of a client that were confirmed and never delivered.
func countLost(h history.History, c client) int {
	delivered := map[string]bool{}
	for _, d := range h.Deliveries {
		delivered[d.ID] = true
	}
	lost := 0
	for _, p := range h.Publishes {
		if p.Outcome == history.Confirmed && !delivered[p.ID] &&
			(p.Path == c.path(history.AnyNode) || p.Path == c.path(history.LoadBalancer)) {
			lost++
		}
	}
	return lost
}
