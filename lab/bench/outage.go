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
		bounds(4, 4)...)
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
	crashed := outage("leader-killed", "The node that leads the queue is killed (SIGKILL).", bounds(0.3, 0.6)...)
	crashed.Claims = append(crashed.Claims,
		Claim{Row: rowWarren, Metric: "confirms, any node", Against: rowStock, AtMost: 0.5})
	for _, c := range []*Comparison{&crashed, &isolated} {
		c.Metrics = slices.Concat(c.Metrics, breakdownMetrics)
	}
	rolling := outage("rolling-restart", "Every node is restarted gracefully, one after the other.",
		bounds(1, 1)...)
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

// bounds are the claims on Warren's outages, in seconds: straight to the nodes and through the load balancer;
// deliveries may take half a second more.
func bounds(anyNode, balanced float64) []Claim {
	const delivery = 0.5
	return []Claim{
		{Row: rowWarren, Metric: "confirms, any node", AtMost: anyNode},
		{Row: rowWarren, Metric: "confirms, load balancer", AtMost: balanced},
		{Row: rowWarren, Metric: "deliveries, any node", AtMost: anyNode + delivery},
		{Row: rowWarren, Metric: "deliveries, load balancer", AtMost: balanced + delivery},
	}
}

// outage compares clients and settings under one fault. First the fault hits Warren's clients alone, with
// Warren's settings and with stock settings. Then it hits the other kinds of clients, all at the same time,
// each with a queue of its own.
func outage(name, what string, claims ...Claim) Comparison {
	place, onIsolated := OnFirst, []outageRow(nil)
	if name == "leader-isolated" { // the outage depends on the client's node more than on the client
		place = OnFollower
		onIsolated = []outageRow{{rowOnIsolated, warrenKind.On(OnLeader)}}
	}
	warren := warrenKind.On(place)
	return Comparison{
		Name:    "outage/" + name,
		Shows:   what + " The longest time without a confirm, and without a delivery.",
		Metrics: outageMetrics,
		Sides: []Side{
			outageSide{
				fault: name, cluster: (*Clusters).UnderTest, sound: true,
				rows: append([]outageRow{{rowWarren, warren}}, onIsolated...),
			}.side(rowWarren),
			outageSide{
				fault: name, cluster: (*Clusters).UnderTest, sound: true,
				rows: []outageRow{{rowPeer, peerKind.On(place)}},
			}.side("Warren's cluster"),
		},
		Claims: claims,
	}
}

// outageSide is one fault that hits the clients of a cluster.
type outageSide struct {
	fault   string
	cluster func(*Clusters, context.Context) (*cluster.Cluster, error)
	// sound clusters become healthy; that of the tutorial does not, since its load balancer holds every
	// management interface for down.
	sound bool
	rows  []outageRow
}

// outageRow is a kind of client, and the row of the table that shows it.
type outageRow struct {
	row  string
	kind clientKind
}

func (s outageSide) side(name string) Side {
	return Side{Name: name, Measure: s.measure}
}

func (s outageSide) measure(ctx context.Context, cs *Clusters) ([]Sample, error) {
	k, err := s.cluster(cs, ctx)
	if err != nil {
		return nil, err
	}
	f, err := fault.Find(s.fault)
	if err != nil {
		return nil, err
	}
	if err := f.Available(k); err != nil && !errors.Is(err, fault.ErrUnknown) { // what is not known is tried
		return nil, &UnavailableError{
			Reason: fmt.Sprintf("the cluster can't have the fault %s: %v", s.fault, err)}
	}
	kinds, lacking, err := s.availableKinds(ctx, k)
	if err != nil {
		return nil, err
	}

	rig := &rig{cluster: k, sound: s.sound, kinds: kinds}
	if s.fault == "load-balancer-killed" {
		f.Inject = rig.watched(f.Inject)
	}
	runner := scenario.Runner{Cluster: k, Rig: rig, Limits: s.limits()}
	result, h := runner.Play(ctx, scenario.Single(f, s.hold(cs)))
	if result.Error != "" {
		return nil, errors.New(result.Error)
	}
	var samples []Sample
	for _, c := range s.rows {
		if why, lacks := lacking[c.row]; lacks {
			samples = append(samples, Sample{Row: c.row, Missing: why.Error()})
			continue
		}
		values := outageValues(result.Verdict, h, c.kind, servedAgain(h))
		maps.Copy(values, breakdown(h, result.Logs, c.kind, c.kind.Queue(rig.target)))
		samples = append(samples, Sample{Row: c.row, Values: values})
	}
	return samples, nil
}

// drainPatience is how long a client that has lost its consumer may take to subscribe again after the fault.
const drainPatience = 12 * time.Second

// limits are the usual ones for Warren's client. Others wait five seconds before they connect again. They
// also lose messages, so that every drain would take as long as its patience.
func (s outageSide) limits() scenario.Limits {
	limits := scenario.DefaultLimits()
	limits.Healthy = BootTimeout
	for _, c := range s.rows {
		if c.kind.Name != warrenKind.Name {
			limits.CoolDown, limits.Patience = 7*time.Second, drainPatience
		}
	}
	return limits
}

// availableKinds returns the kinds that can run on this machine, and for each other one the reason why it
// can't.
func (s outageSide) availableKinds(
	ctx context.Context, k *cluster.Cluster,
) ([]clientKind, map[string]error, error) {
	var kinds []clientKind
	lacking := map[string]error{}
	for _, c := range s.rows {
		err := c.kind.Available(ctx, k)
		var unavailable *UnavailableError
		switch {
		case errors.As(err, &unavailable):
			lacking[c.row] = err
		case err != nil:
			return nil, nil, fmt.Errorf("%s: %w", c.row, err)
		default:
			kinds = append(kinds, c.kind)
		}
	}
	if len(kinds) == 0 {
		for _, err := range lacking {
			return nil, nil, err
		}
	}
	return kinds, lacking, nil
}

// hold is how long the fault stays in.
func (s outageSide) hold(cs *Clusters) time.Duration {
	if s.fault == "leader-isolated" {
		return cs.Cut
	}
	return 0
}

// outageValues are the values of outageMetrics for one kind. Served is when the load balancer let clients
// through again after its restart; 0 if it was not restarted.
func outageValues(
	v checker.Verdict, h history.History, c clientKind, served time.Duration,
) map[string]float64 {
	paths := map[string]checker.PathVerdict{}
	for _, p := range v.Paths {
		paths[p.Path] = p
	}
	anyNode, balanced := paths[c.Path(history.AnyNode)], paths[c.Path(history.LoadBalancer)]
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

// countLost counts the messages of a kind that were confirmed and never delivered.
func countLost(h history.History, c clientKind) int {
	delivered := map[string]bool{}
	for _, d := range h.Deliveries {
		delivered[d.ID] = true
	}
	lost := 0
	for _, p := range h.Publishes {
		if p.Outcome == history.Confirmed && !delivered[p.ID] &&
			(p.Path == c.Path(history.AnyNode) || p.Path == c.Path(history.LoadBalancer)) {
			lost++
		}
	}
	return lost
}
