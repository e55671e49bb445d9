package messages

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	rabbithole "github.com/michaelklishin/rabbit-hole/v2"

	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/operate/cluster"
	"warren/topology"
)

// A transfer, which moves messages from one queue to another, may requeue messages that it has read.
// Requeuing a message in a quorum queue can cause the queue to drop the message. Before RabbitMQ 4.3, every
// requeue counts towards the delivery limit. From 4.3 on, a requeue does not count, but a dead-lettered
// message keeps the count of failed deliveries from its previous queue. It may therefore already be over
// the limit, in which case it is dropped when it is requeued. To prevent this, a queue with the default
// limit gets a higher limit for the duration of a transfer. The limit is the one that the queue itself
// reports, so nothing is raised for a queue from which a policy has removed the limit with -1.
const (
	// SafeDeliveryLimit is the threshold at or above which a delivery limit counts as safe, because no message
	// is expected to be delivered that often.
	SafeDeliveryLimit = 1000
	// raisedLimit is the temporary limit.
	raisedLimit = 1_000_000
	// defaultLimit is RabbitMQ's default delivery limit, which is the only limit that is ever raised.
	defaultLimit = 20
	// policyPrefix is the name prefix of the operator policies that raise a limit. The rest of the name is the
	// creation time.
	policyPrefix = "warren-delivery-limit-"
	// policyLifetime is the age at which such a policy is assumed to be left over from a killed command.
	policyLifetime = 24 * time.Hour
)

var errDeliveryLimit = errors.New("its delivery limit would drop messages that are read and then requeued")

// raiseDeliveryLimit raises the delivery limit of a queue if necessary, and returns a function that
// restores it. That function is never nil. The error matches errDeliveryLimit if the limit cannot be
// raised.
func (b *Broker) raiseDeliveryLimit(ctx context.Context, q Queue) (restore func() error, err error) {
	noop := func() error { return nil }
	if b.cluster == nil || q.DeliveryLimit == nil {
		return noop, nil
	}
	c := b.cluster
	definition, err := cluster.FirstAnswer(ctx, c.Nodes(), func(n topology.NodeOutput) (rabbitmq.Queue, error) {
		return c.RabbitMQ().Queue(ctx, n.NodeName, q.QueueName)
	})
	if err != nil {
		return noop, err
	}
	series, err := topology.ParseSeries(c.Outputs().RabbitMQSeries)
	if err != nil {
		return noop, err
	}
	needed, err := needsHigherLimit(q, definition, series)
	if err != nil || !needed {
		return noop, err
	}
	name := policyName(time.Now())
	restore = func() error { return deletePolicies(context.WithoutCancel(ctx), c, q.VHost, name) }
	// An operator policy is used because it leaves the queue's regular policy in effect.
	err = c.QueryAnyNode(ctx, func(api *rabbithole.Client) error {
		_, err := api.PutOperatorPolicy(q.VHost, name, rabbithole.OperatorPolicy{
			Pattern: policyPattern(q.Name), ApplyTo: "queues",
			Definition: rabbithole.PolicyDefinition{"delivery-limit": raisedLimit},
		})
		return err
	})
	if err == nil {
		err = b.awaitRaisedLimit(ctx, q.QueueName)
	}
	if err != nil {
		restoreErr := restore()
		return noop, errors.Join(fmt.Errorf("raising the delivery limit of %s: %w", q, err), restoreErr)
	}
	return restore, nil
}

func (b *Broker) awaitRaisedLimit(ctx context.Context, name rabbitmq.QueueName) error {
	return wait.Within(ctx, callTimeout, 100*time.Millisecond, "the new limit", func(ctx context.Context) error {
		q, err := b.Describe(ctx, name)
		if err != nil {
			return err
		}
		if q.DeliveryLimit != nil && *q.DeliveryLimit < SafeDeliveryLimit {
			return fmt.Errorf("the limit is still %d", *q.DeliveryLimit)
		}
		return nil
	})
}

// needsHigherLimit reports whether the delivery limit of a queue must be raised. A limit below
// SafeDeliveryLimit is raised only on RabbitMQ 4.3 and later, and only if it is the default limit and the
// queue has no operator policy. For any other low limit, it returns an error.
func needsHigherLimit(q Queue, definition rabbitmq.Queue, series topology.Series) (bool, error) {
	// If the limit is high only because another Warren command has raised it, raise it again, because that
	// command may delete its policy at any time.
	raisedByOther := IsTemporaryPolicy(definition.OperatorPolicy)
	if *q.DeliveryLimit >= SafeDeliveryLimit {
		return raisedByOther, nil
	}
	isDefault := definition.Arguments["x-delivery-limit"] == nil && definition.Policy["delivery-limit"] == nil &&
		definition.OperatorPolicy == ""
	if isDefault && !series.DropsReturnedMessages() {
		return true, nil
	}
	return false, fmt.Errorf("%s was not touched: %w. Give it a policy with `delivery-limit: %d` and no lower "+
		"x-delivery-limit, or move its messages to a queue without a limit with `warren move-queue`", q,
		errDeliveryLimit, raisedLimit)
}

// IsTemporaryPolicy reports whether an operator policy was created by a transfer to raise a delivery limit.
func IsTemporaryPolicy(name string) bool { return strings.HasPrefix(name, policyPrefix) }

// RegularDeliveryLimit returns the delivery limit that the queue has without the given operator policy, if
// that is a temporary policy that has raised the limit. Otherwise, it returns the current limit.
func (q Queue) RegularDeliveryLimit(operatorPolicy, pattern string) *int64 {
	isRaised := q.DeliveryLimit != nil && *q.DeliveryLimit == raisedLimit
	if isRaised && IsTemporaryPolicy(operatorPolicy) && pattern == policyPattern(q.Name) {
		return new(int64(defaultLimit))
	}
	return q.DeliveryLimit
}

func policyPattern(queue string) string { return "^" + regexp.QuoteMeta(queue) + "$" }

func policyName(created time.Time) string {
	return policyPrefix + created.UTC().Format("20060102T150405.000000")
}

// deletePolicies deletes this command's policy, and any old policies that killed commands have left behind.
func deletePolicies(ctx context.Context, c *cluster.Cluster, vhost, ownName string) error {
	// The names end in their creation time, so older policies have names that sort before cutoffName.
	cutoffName := policyName(time.Now().Add(-policyLifetime))
	return c.QueryAnyNode(ctx, func(api *rabbithole.Client) error {
		policies, err := api.ListOperatorPoliciesIn(vhost)
		if err != nil {
			return err
		}
		for _, policy := range policies {
			abandoned := strings.HasPrefix(policy.Name, policyPrefix) && policy.Name < cutoffName
			if policy.Name != ownName && !abandoned {
				continue
			}
			if _, err := api.DeleteOperatorPolicy(vhost, policy.Name); err != nil {
				return err
			}
		}
		return nil
	})
}
