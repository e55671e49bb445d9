package restore

import (
	"context"
	"time"

	"warren/internal/engine"
	"warren/internal/plan"
	"warren/operate/backup/archive"
	"warren/operate/backup/sandbox"
	"warren/topology"
)

// Rehearse performs a test restore on this machine's Docker engine. It does not affect anything that runs
// there, and leaves nothing behind. The report counts the saved messages, none of which expires during a
// rehearsal. Rehearse returns an error if a message is unaccounted for, or if the archive is missing durable
// queues and acceptPartial is false.
func Rehearse(ctx context.Context, a *archive.Archive, acceptPartial bool, o Options) (err error) {
	docker, err := engine.Connect(topology.Host{})
	if err != nil {
		return err
	}
	defer docker.Close()
	var all sandbox.Group
	defer all.Close(&err)
	start := time.Now()
	if err := unpackTemporary(ctx, a, &all, docker, o.Image, o.Progress); err != nil {
		return err
	}
	unpacked := time.Now()
	report := Report{Manifest: a.Manifest}
	for _, s := range all {
		o.Progress.Printf("Booting %s in isolation.", s.Name)
		nodeSurvey, err := s.BootAlone(ctx, a.Files, assign(a.Manifest, all, time.Now()))
		if err != nil {
			return err
		}
		report.addNode(s.Name, nodeSurvey)
		for _, q := range nodeSurvey.Queues {
			// Count a queue only on the node that it is restored from.
			if !q.Held {
				continue
			}
			count := report.count(q.QueueID)
			count.Restored = q.Messages
			if q.Due {
				count.addNote("contains expired messages, which a restore dead-letters or discards as the queue would")
			}
		}
		if err := s.Close(); err != nil {
			return err
		}
	}
	if len(a.StackFiles()) > 0 { // Without the stack's files, only individual queues can be restored.
		estimate := estimateRestoreTime(a.Manifest, unpacked.Sub(start), time.Since(unpacked))
		report.EstimateSeconds = estimate.Seconds()
	}
	if err := o.conclude(report); err != nil {
		return err
	}
	if acceptPartial {
		return nil
	}
	return a.CheckComplete()
}

// estimateRestoreTime returns the expected duration of a restore, given how long the rehearsal took to
// unpack and to boot. A restore starts with the same two steps, and then deploys the cluster, which takes
// as long as a few boots of one node. Then each queue gets its other replicas, which copies all data twice
// more.
func estimateRestoreTime(m archive.Manifest, unpacking, booting time.Duration) time.Duration {
	const (
		// bootsPerDeployment is the duration of the deployment, measured in boots of one node.
		bootsPerDeployment = 4
		// copies is the number of additional replicas of the data.
		copies = 2
		// perQueue is the time that it takes to add the replicas of one quorum queue or stream.
		perQueue = 400 * time.Millisecond
	)
	total := (1+copies)*unpacking + booting + bootsPerDeployment*booting/time.Duration(len(m.Nodes))
	for _, q := range m.Queues {
		if q.Type != plan.Classic {
			total += perQueue
		}
	}
	return total
}
