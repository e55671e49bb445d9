package bench

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"warren/operate/cluster"
	"warren/verify"
	"warren/verify/checker"
	"warren/verify/fault"
	"warren/verify/history"
	"warren/verify/scenario"
	"warren/verify/traffic"
)

// These are the metrics of the temporary-queues benchmark. The first three are the longest pause of any such
// client of the load balancer.
var (
	pausePublishers   = Metric{Name: "publishers", Unit: Seconds}
	pauseSubscribers  = Metric{Name: "subscribers", Unit: Seconds}
	pauseRequestReply = Metric{Name: "request-reply", Unit: Seconds}
	// markedDown is the time from the fault until both a peer and HAProxy have marked the node as down.
	markedDown = Metric{Name: "marked down", Unit: Seconds}
	// servedAfterMarkedDown is the time from then until the last of those pauses has ended.
	servedAfterMarkedDown = Metric{Name: "served after that", Unit: Seconds}
	// deafClients counts the clients, on any path, that the healed cluster has never served again.
	deafClients = Metric{Name: "deaf", Unit: Times}
)

// pauseOfRole assigns each role to a metric.
var pauseOfRole = map[history.Role]Metric{
	history.Publisher:             pausePublishers,
	history.ServerNamedSubscriber: pauseSubscribers,
	history.ExclusiveSubscriber:   pauseSubscribers,
	history.AutoDeleteSubscriber:  pauseSubscribers,
	history.Requester:             pauseRequestReply,
	history.Responder:             pauseRequestReply,
}

// temporaryQueues returns the benchmark of the applications that `warren verify` runs beside its traffic.
func temporaryQueues() Benchmark {
	benchmark := Benchmark{
		Name: "outage/temporary-queues",
		Description: "The longest pause of plain amqp091-go applications that use publish-and-subscribe and " +
			"request-reply through the load balancer, when a node with some of their temporary queues fails. With " +
			"stock settings, a pause can last until the node is back, so it depends on the duration of the fault.",
		Metrics: []Metric{
			pausePublishers, pauseSubscribers, pauseRequestReply, markedDown, servedAfterMarkedDown, deafClients,
		},
	}
	for _, f := range []struct{ name, suffix string }{
		{"leader-killed", ", node killed"},
		{"leader-partitioned", ", node partitioned"},
		{"leader-paused", ", node frozen"},
	} {
		warren, stock := rowWarren+f.suffix, rowStock+f.suffix
		benchmark.Variants = append(benchmark.Variants,
			Variant{Name: warren, Measure: func(ctx context.Context, b *Bench) error {
				deaf, err := b.measureApplications(ctx, b.clusterUnderTest, f.name)
				if deaf > 0 { // A target would not do, because a median hides a single repetition.
					return fmt.Errorf("%g clients were not served again after the fault", deaf)
				}
				return err
			}},
			Variant{Name: stock, Measure: func(ctx context.Context, b *Bench) error {
				_, err := b.measureApplications(ctx, b.controlCluster, f.name)
				return err
			}})
		benchmark.Targets = append(benchmark.Targets,
			Target{Row: warren, Metric: pausePublishers.Name, Against: stock, AtMost: maxOutageRatio},
			Target{Row: warren, Metric: pauseSubscribers.Name, Against: stock, AtMost: maxOutageRatio},
			Target{Row: warren, Metric: servedAfterMarkedDown.Name, AtMost: 3})
	}
	return benchmark
}

// measureApplications injects the named fault once, records a sample, and returns its value of deafClients.
func (b *Bench) measureApplications(
	ctx context.Context, open func(context.Context) (*cluster.Cluster, error), name string,
) (deaf float64, err error) {
	c, err := open(ctx)
	if err != nil {
		return 0, err
	}
	f, err := fault.Find(name)
	if err != nil {
		return 0, err
	}
	// Without limits, the fault lasts equally long with both settings, however slow the failover is.
	f.Expect, f.Check = checker.Expectation{}, nil
	env := scenario.StackEnv{Cluster: c, Traffic: traffic.Config{
		Paths: traffic.Paths(c.Outputs())[:1], Rate: verify.DefaultRate, Size: verify.DefaultSize,
		Applications: true,
	}}.WithWorkload(traffic.DefaultWorkload())
	runner := scenario.Runner{Cluster: c, Env: env, Limits: client{}.limits()}
	result, h := runner.Run(ctx, scenario.Single(f, b.FaultDuration))
	switch {
	case result.Skipped != "":
		return 0, skipError(fmt.Sprintf("the cluster does not support the fault %s: %s", name, result.Skipped))
	case result.Error != "":
		return 0, errors.New(result.Error)
	}
	if err := checkSubscribersWereHit(h, result.Verdict); err != nil {
		return 0, err
	}
	markedAt, err := findMarkedDown(ctx, c, h)
	if err != nil {
		return 0, err
	}
	values := applicationValues(h, result.Verdict, markedAt)
	b.record(Sample{Values: values})
	return values[deafClients.Name], nil
}

// checkSubscribersWereHit returns an error unless every client was served before the fault, and every kind of
// subscriber was then connected to the fault's node through the load balancer.
func checkSubscribersWereHit(h history.History, v checker.Result) error {
	if len(v.Applications) < len(h.Applications) {
		return errors.New(strings.Join(v.NotChecked, " "))
	}
	f := h.Faults[0]
	nodes := map[string]string{}
	for _, s := range h.Services {
		if s.At < f.Started {
			nodes[s.Application] = s.Node
		}
	}
	for role, metric := range pauseOfRole {
		wasHit := func(a history.Application) bool {
			return a.Role == role && a.Path == history.LoadBalancer && nodes[a.Name] == f.Node
		}
		if metric == pauseSubscribers && !slices.ContainsFunc(h.Applications, wasHit) {
			return fmt.Errorf("the load balancer sent no %s to %s: disconnect the stack's other clients", role, f.Node)
		}
	}
	return nil
}

// applicationValues returns the values of the benchmark's metrics. markedAt is the moment at which the node
// was marked as down, or 0 if it never was.
func applicationValues(h history.History, v checker.Result, markedAt time.Duration) map[string]float64 {
	values := map[string]float64{deafClients.Name: 0}
	var servedAt time.Duration
	for _, a := range v.Applications {
		pause := a.LongestPause
		if pause.To == h.Traffic.To && pause.Length() >= checker.ApplicationLimit(h.Speed) {
			values[deafClients.Name]++
		}
		if a.Path != history.LoadBalancer {
			continue
		}
		metric := pauseOfRole[a.Role].Name
		values[metric] = max(values[metric], pause.Length().Seconds())
		// The longest pause of a client that the fault has not disturbed can be at any time.
		if pause.Length() > minApplicationOutage || pause.From < markedAt {
			servedAt = max(servedAt, pause.To)
		}
	}
	if markedAt > 0 {
		values[markedDown.Name] = (markedAt - h.Faults[0].Started).Seconds()
		values[servedAfterMarkedDown.Name] = max(0, servedAt-markedAt).Seconds()
	}
	return values
}

// minApplicationOutage is longer than the pauses between an application's messages on a busy machine.
const minApplicationOutage = time.Second

// findMarkedDown returns the moment by which both a peer and HAProxy had marked the fault's node as down, or
// 0 if that did not happen before the fault was healed.
func findMarkedDown(ctx context.Context, c *cluster.Cluster, h history.History) (time.Duration, error) {
	f := h.Faults[0]
	firstLine := func(container, pattern string) (time.Duration, error) {
		log, err := c.Logs(ctx, container, h.Started.Add(f.Started), h.Started.Add(f.Healing))
		return firstLogged(log, pattern, h.Started), err
	}
	var byPeer time.Duration
	for _, node := range c.Nodes() {
		if node.Name == f.Node {
			continue
		}
		at, err := firstLine(node.Container, `.* node '?rabbit@`+regexp.QuoteMeta(f.Node)+`'? down: `)
		if err != nil {
			return 0, err
		}
		if at > 0 {
			byPeer = earlier(byPeer, at)
		}
	}
	byBalancer, err := firstLine(c.Outputs().LoadBalancer.Container,
		`Server amqp/`+regexp.QuoteMeta(f.Node)+` is DOWN`)
	if byPeer == 0 || byBalancer == 0 {
		return 0, err
	}
	return max(byPeer, byBalancer), nil
}

// firstLogged returns Docker's timestamp of the first line that starts with pattern, as an offset from start.
// It returns 0 if there is no such line.
func firstLogged(log, pattern string, start time.Time) time.Duration {
	match := regexp.MustCompile(`(?m)^(\S+) ` + pattern).FindStringSubmatch(log)
	if match == nil {
		return 0
	}
	logged, err := time.Parse(time.RFC3339Nano, match[1])
	if err != nil {
		return 0
	}
	return logged.Sub(start)
}
