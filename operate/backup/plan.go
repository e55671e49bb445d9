package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"warren/internal/observe"
	"warren/internal/parallel"
	"warren/internal/plan"
	"warren/operate/backup/archive"
	"warren/operate/cluster"
	"warren/topology"
)

// snapshot is the state of the cluster before a backup stops any node.
type snapshot struct {
	// node is the Erlang name of the node that was queried.
	node  string
	state plan.State
	// rawDefinitions contains the definitions as RabbitMQ exported them, and definitions is parsed from them.
	rawDefinitions json.RawMessage
	definitions    struct {
		Exchanges []struct{ VHost, Name, Type string }
	}
}

func takeSnapshot(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) (snapshot, error) {
	s := snapshot{node: node.NodeName}
	err := c.RabbitMQ().Definitions(ctx, s.node, &s.rawDefinitions)
	if err != nil {
		return snapshot{}, err
	}
	if err := json.Unmarshal(s.rawDefinitions, &s.definitions); err != nil {
		return snapshot{}, fmt.Errorf("reading the definitions: %w", err)
	}
	s.state, err = c.ObserveFromNode(ctx, node)
	if err != nil {
		return snapshot{}, err
	}
	return s, nil
}

// planBackup chooses the nodes to copy. If it can, it avoids those whose restart would discard messages. It
// returns an error if one of the chosen nodes is not going to get its turn.
func planBackup(
	ctx context.Context, c *cluster.Cluster, state plan.State, o Options,
) (plan.BackupPlan, error) {
	var avoid []plan.NodeName
	for _, node := range c.Nodes() {
		// A node with a durable classic queue has to be copied in any case.
		name := plan.NodeName(node.NodeName)
		if impact := plan.ImpactOfStop(state, name); len(impact.Deleted) == 0 || len(impact.Unavailable) > 0 {
			continue
		}
		if losses, err := c.RestartOf(node, observe.Restart{}).Losses(ctx); err != nil || len(losses) > 0 {
			avoid = append(avoid, name)
		}
	}
	p := plan.Backup(state, avoid...)
	return p, parallel.All(p.Nodes, func(name plan.NodeName) error {
		node, err := c.Node(string(name))
		if err != nil {
			return err
		}
		if err := newTurn(c, node, p, o).Forecast(ctx, state); err != nil {
			return fmt.Errorf("a backup must stop %s, but %w", node.Name, err)
		}
		return nil
	})
}

// newTurn returns the turn of one of the plan's nodes, without the fields that only waiting needs.
func newTurn(c *cluster.Cluster, node topology.NodeOutput, p plan.BackupPlan, o Options) observe.Turn {
	self := plan.NodeName(node.NodeName)
	desired := c.Desired()
	desired.AcceptLoss = o.AcceptLoss
	desired.Unreachable = p.StoppedNodes
	return observe.Turn{
		Node: self, Evaluate: c.DockerOn(node.Host).Evaluator(node.Container),
		Policy: plan.BackupStop, Action: p.Stop(self), Desired: desired, Warn: o.Progress,
	}
}

// applyPlan records which nodes to copy and what the backup omits. It asks the operator for confirmation if
// restarting those nodes makes a durable queue unavailable.
func (d *draft) applyPlan(s snapshot, p plan.BackupPlan, o Options) error {
	if len(p.Nodes) == 0 {
		return errors.New("no node is serving: run `warren doctor`")
	}
	if len(p.Down) > 0 && !o.Partial {
		return fmt.Errorf("these durable queues are not running, so their messages cannot be saved: %s. No node "+
			"was restarted. `warren doctor` shows what is wrong. To save the other queues, add --partial",
			archive.FormatQueues(p.Down, archive.MaxListedQueues))
	}
	for _, name := range p.Nodes {
		node, _ := s.state.Node(name)
		d.Nodes = append(d.Nodes, name.Host())
		// The last node becomes the base, whose metadata a restore keeps.
		d.Base = name.Host()
		d.RabbitMQ = node.Version.Or("")
	}
	d.ClusterID = s.state.ClusterID
	d.Missing = p.Down
	enabledPlugins := d.files[strings.TrimSuffix(archive.RabbitMQDir, "/")+topology.EnabledPluginsPath]
	d.Omissions = append(d.Omissions, s.omissions(p, mqttPlugin.Match(enabledPlugins))...)
	if o.AcceptLoss {
		d.Omissions = append(d.Omissions, "Any transient messages in classic queues, whose loss was accepted.")
	}
	o.Progress.Printf("The backup will restart %s.", strings.Join(d.Nodes, ", then "))
	effects, mustConfirm := plan.BackupStop.Effects(s.state, p.Nodes...)
	if mustConfirm {
		return o.Confirm(strings.Join(effects, "\n"))
	}
	for _, effect := range effects {
		o.Progress.Printf("%s", effect)
	}
	return nil
}

var mqttPlugin = regexp.MustCompile(`rabbitmq_(web_)?mqtt`)

// omissions describes the messages of the cluster that a backup does not save.
func (s snapshot) omissions(p plan.BackupPlan, hasMQTT bool) []string {
	var omissions []string
	if len(p.Down) > 0 {
		omissions = append(omissions,
			"The messages of queues that were not running: "+archive.FormatQueues(p.Down, archive.MaxListedQueues)+".")
	}
	var transient []plan.QueueID
	for _, q := range s.state.Queues {
		if !q.Durable && !q.Exclusive {
			transient = append(transient, q.QueueID)
		}
	}
	if len(transient) > 0 {
		omissions = append(omissions, "Queues that are not durable: "+
			archive.FormatQueues(transient, archive.MaxListedQueues)+".")
	}

	// Some plugins keep messages outside of queues, on the node that received them.
	var uncopiedNodes []string
	for _, node := range s.state.Nodes {
		if !slices.Contains(p.Nodes, node.Name) {
			uncopiedNodes = append(uncopiedNodes, node.Name.Host())
		}
	}
	if len(uncopiedNodes) == 0 {
		return omissions
	}
	location := "on " + strings.Join(uncopiedNodes, ", ") + ", because each node stores its own"
	if hasMQTT {
		omissions = append(omissions, "The retained MQTT messages "+location+".")
	}
	var delayed []plan.QueueID
	for _, exchange := range s.definitions.Exchanges {
		if exchange.Type == "x-delayed-message" {
			// QueueID holds the name of an exchange here, so that archive.FormatQueues can list it.
			delayed = append(delayed, plan.QueueID{VHost: exchange.VHost, Name: exchange.Name})
		}
	}
	if len(delayed) > 0 {
		omissions = append(omissions,
			"The messages waiting in delayed-message exchanges "+location+": "+archive.FormatQueues(delayed,
				archive.MaxListedQueues)+".")
	}
	return omissions
}
