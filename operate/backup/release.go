package backup

import (
	"bufio"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"

	"warren/internal/plan"
	"warren/internal/rabbitmq"
	"warren/internal/rabbitmq/erlang"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/operate/messages"
	"warren/topology"
)

// stall is how long nothing may change while a restore waits for a queue.
const stall = 2 * time.Minute

// Restoration is the state of a whole restore after [Archive.Restore] has filled the volumes. It can be
// stored as JSON, so that a restore that is killed can continue.
//
// The nodes of a cluster boot one by one, and RabbitMQ loses a dead letter whose target is not running yet.
// So a queue from which messages could expire before the cluster is complete starts empty. Its messages wait
// in a holding queue, where nothing expires, until [Restoration.Release] puts them back.
type Restoration struct {
	Report Report `json:"report"`
	// Horizon is the time until which no message expires from the queues that were not emptied. Expiring
	// lists those of them from which one expires later.
	Horizon  time.Time      `json:"horizon"`
	Expiring []plan.QueueID `json:"expiring"`
	// Deployed is when the cluster was first seen complete.
	Deployed time.Time `json:"deployed,omitzero"`
	// VHost is the temporary virtual host of the holding queues.
	VHost string `json:"vhost"`
	Holds []hold `json:"holds"`
	// Declarations describe the classic queues that would have expired during the deployment. They were
	// removed, and are declared again.
	Declarations []string `json:"declarations"`
}

// hold is a queue whose messages were moved to a holding queue.
type hold struct {
	plan.QueueID
	Holding rabbitmq.QueueName `json:"holding"`
	// Started is set while messages are leaving the holding queue, and Done once it is empty.
	Started bool `json:"started,omitempty"`
	Done    bool `json:"done,omitempty"`
}

// DeployBy returns the time after which the nodes must not boot for the first time on the filled volumes.
func (r *Restoration) DeployBy() time.Time { return r.Horizon.Add(-deploymentTime / 2) }

// Finished reports whether no message is waiting in a holding queue.
func (r *Restoration) Finished() bool {
	return !slices.ContainsFunc(r.Holds, func(h hold) bool { return !h.Done })
}

// save stores the checkpoint in the target.
func (r *Restoration) save(target Target) error {
	encoded, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return target.SaveCheckpoint(encoded)
}

// releaseAll moves the held messages back to their queues in the deployed cluster, as if they had been there all
// along, and returns the final report. It stores its progress in the target, and can be called again after an
// interruption.
func (r *Restoration) Release(
	ctx context.Context, c *cluster.Cluster, target Target, progress io.Writer,
) (Report, error) {
	if r.Deployed.IsZero() {
		r.Deployed = time.Now()
	}
	var queues []plan.QueueID
	for _, h := range r.Holds {
		queues = append(queues, h.QueueID)
	}
	if len(queues)+len(r.Declarations) == 0 {
		return r.conclude(nil), nil
	}
	alive, err := keepQueuesAlive(ctx, c, r.Declarations, queues)
	if err != nil {
		return Report{}, err
	}
	defer alive.Close()
	broker := messages.OnCluster(c)
	defer broker.Close()
	kept := map[plan.QueueID]string{}
	for i := range r.Holds {
		h := &r.Holds[i]
		if h.Done {
			continue
		}
		kept[h.QueueID], err = r.release(ctx, broker, h, target, progress)
		if err != nil {
			err = fmt.Errorf("put back the messages of %s: %w", names([]plan.QueueID{h.QueueID}, 1), err)
			return Report{}, errors.Join(err, r.save(target))
		}
	}
	if err := r.save(target); err != nil {
		return Report{}, err
	}
	if r.Finished() && len(r.Holds) > 0 {
		if err := deleteVHost(ctx, c, r.VHost); err != nil {
			return Report{}, err
		}
	}
	return r.conclude(kept), nil
}

// release empties one holding queue. If some messages must stay there, it returns why.
func (r *Restoration) release(
	ctx context.Context, broker *messages.Broker, h *hold, target Target, progress io.Writer,
) (string, error) {
	count := r.Report.count(h.QueueID)
	waiting, err := awaitReady(ctx, broker, h.Holding)
	if errors.Is(err, messages.ErrNoQueue) { // Somebody has deleted it. The sum shows what is missing.
		count.Waiting, h.Done = 0, true
		return "", nil
	}
	if err != nil {
		return "", err
	}
	if h.Started {
		count.Earlier += max(0, count.Waiting-waiting)
	}
	count.Waiting, h.Started = waiting, true
	if err := r.save(target); err != nil {
		return "", err
	}
	queue, err := broker.Describe(ctx, rabbitmq.QueueName(h.QueueID))
	if errors.Is(err, messages.ErrNoQueue) {
		return "the queue does not exist", nil
	}
	if err != nil {
		return "", err
	}
	fmt.Fprintf(progress, "Putting back %s of %q.\n", topology.Plural(waiting, "message"), h.Name)
	result, err := resume(ctx, broker, h.Holding, broker, queue, progress)
	count.add(result)
	if err != nil {
		return "", err
	}
	waiting, err = awaitReady(ctx, broker, h.Holding)
	if err != nil {
		return "", err
	}
	count.Waiting, h.Started, h.Done = waiting, false, waiting == 0
	return reasons(result.Kept), nil
}

// conclude returns the report with the problems that only show at the end. kept says for some queues why
// their messages are still waiting.
func (r *Restoration) conclude(kept map[plan.QueueID]string) Report {
	report := r.Report
	report.Counts = slices.Clone(report.Counts)
	for i := range report.Counts {
		c := &report.Counts[i]
		c.checkSum()
		if c.Earlier > 0 {
			c.note("%d more were restored, dead-lettered or discarded by the run that was interrupted", c.Earlier)
		}
		if c.Waiting > 0 {
			c.problem("%d are still waiting in the virtual host %s: %s", c.Waiting, r.VHost, kept[c.QueueID])
		}
		if r.Deployed.After(r.Horizon) && slices.Contains(r.Expiring, c.QueueID) {
			c.problem("its messages were protected from expiring until %s, and the cluster was not complete by "+
				"then: use --queue to restore them again", r.Horizon.UTC().Format(time.RFC3339))
		}
	}
	return report
}

// resume transfers the messages of a queue as if they had been in target all along.
func resume(
	ctx context.Context, from *messages.Broker, source rabbitmq.QueueName, to *messages.Broker,
	target messages.Queue, progress io.Writer,
) (messages.Result, error) {
	return messages.Transfer{
		From: from, Queue: source, To: to,
		Decide:   func(m messages.Message) messages.Decision { return messages.Resume(target, m, time.Now()) },
		Progress: func(line string) { fmt.Fprintln(progress, line) },
	}.Run(ctx)
}

// awaitReady waits until an earlier transfer has returned its unacknowledged messages to a queue, and
// returns the number of messages in the queue.
func awaitReady(ctx context.Context, broker *messages.Broker, name rabbitmq.QueueName) (int, error) {
	var q messages.Queue
	err := wait.Progress(ctx, stall, 100*time.Millisecond, "the holding queue", func(ctx context.Context) error {
		var err error
		q, err = broker.Describe(ctx, name)
		switch {
		case errors.Is(err, messages.ErrNoQueue):
			return wait.Abort(err)
		case err != nil:
			return err
		case q.Unacknowledged > 0:
			return wait.At(q.Unacknowledged, fmt.Errorf("%d messages are unacknowledged", q.Unacknowledged))
		}
		return nil
	})
	return q.Ready, err
}

// keepQueuesAlive declares queues that a sandbox has removed. It keeps them and some other queues from
// expiring until the result is closed, or this process exits.
func keepQueuesAlive(
	ctx context.Context, c *cluster.Cluster, declarations []string, queues []plan.QueueID,
) (io.Closer, error) {
	file := "/tmp/warren-restore-" + rand.Text()
	request := map[string]any{"declarations": list(declarations), "queues": list(queues), "file": file}
	return cluster.FirstAnswer(ctx, c.Nodes(), func(node topology.NodeOutput) (io.Closer, error) {
		docker := c.DockerOn(node.Host)
		shell, err := docker.Pipe(ctx, node.Container, "sh", "-c", `touch "$0" && echo && read _; rm -f "$0"`, file)
		if err != nil {
			return nil, err
		}
		if _, err := bufio.NewReader(shell).ReadByte(); err != nil {
			return nil, errors.Join(fmt.Errorf("create %s: %w", file, err), shell.Close())
		}
		if err := c.Call(ctx, node, erlang.Replicas("keep_queues_alive", request), nil); err != nil {
			return nil, errors.Join(fmt.Errorf("declare the queues that expire: %w", err), shell.Close())
		}
		return shell, nil
	})
}

func deleteVHost(ctx context.Context, c *cluster.Cluster, name string) error {
	err := c.AskAny(ctx, func(client *rabbithole.Client) error {
		response, err := client.DeleteVhost(name) // It is no error if the virtual host is already gone.
		if err != nil {
			return err
		}
		return response.Body.Close()
	})
	if err != nil {
		return fmt.Errorf("delete the temporary virtual host %s: %w", name, err)
	}
	return nil
}
