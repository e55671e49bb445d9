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

// Returning a message to a quorum queue can cost the message its life. Before RabbitMQ 4.3, every return
// counts towards the delivery limit. From 4.3 on, a return does not count, but a dead-lettered message brings
// the failures of its former queue along. It can be over the limit already, and is then dropped when it is
// returned. So a queue with the default limit gets a higher limit for the duration of a transfer.
const (
	// SafeDeliveryLimit is the lowest limit that no message is expected to reach.
	SafeDeliveryLimit = 1000
	// raisedLimit is the temporary limit.
	raisedLimit = 1_000_000
	// policyPrefix begins the name of the operator policy that raises a limit. Its time of creation follows.
	policyPrefix = "warren-delivery-limit-"
	// policyLifetime is the age from which such a policy is taken for the leftover of a killed command.
	policyLifetime = 24 * time.Hour
)

var errDeliveryLimit = errors.New("its delivery limit would drop messages that are taken and put back")

// raiseDeliveryLimit raises the delivery limit of a queue if that is necessary, and returns a function that
// undoes it. That function is never nil. The error matches errDeliveryLimit if the limit can't be raised.
func (b *Broker) raiseDeliveryLimit(ctx context.Context, q Queue) (restore func() error, err error) {
	nothing := func() error { return nil }
	if b.cluster == nil || q.DeliveryLimit == nil {
		return nothing, nil
	}
	c := b.cluster
	definition, err := cluster.FirstAnswer(ctx, c.Nodes(), func(n topology.NodeOutput) (rabbitmq.Queue, error) {
		return c.RabbitMQ().Queue(ctx, n.NodeName, q.QueueName)
	})
	if err != nil {
		return nothing, err
	}
	series, err := topology.ParseSeries(c.Outputs().RabbitMQSeries)
	if err != nil {
		return nothing, err
	}
	needed, err := needsHigherLimit(q, definition, series)
	if err != nil || !needed {
		return nothing, err
	}
	name := policyName(time.Now())
	restore = func() error { return deletePolicies(context.WithoutCancel(ctx), c, q.VHost, name) }
	// An operator policy leaves the queue's own policy in effect.
	err = c.AskAny(ctx, func(api *rabbithole.Client) error {
		_, err := api.PutOperatorPolicy(q.VHost, name, rabbithole.OperatorPolicy{
			Pattern: "^" + regexp.QuoteMeta(q.Name) + "$", ApplyTo: "queues",
			Definition: rabbithole.PolicyDefinition{"delivery-limit": raisedLimit},
		})
		return err
	})
	if err == nil {
		err = b.awaitRaisedLimit(ctx, q.QueueName)
	}
	if err != nil {
		return nothing, errors.Join(fmt.Errorf("raise the delivery limit of %s: %w", q, err), restore())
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

// needsHigherLimit reports whether the delivery limit of a queue has to be raised. It returns an error if the
// limit is low and an operator policy can't raise it.
func needsHigherLimit(q Queue, definition rabbitmq.Queue, series topology.Series) (bool, error) {
	// The policy of another command is no protection, because that command can end at any time.
	raisedByOther := strings.HasPrefix(definition.OperatorPolicy, policyPrefix)
	if *q.DeliveryLimit >= SafeDeliveryLimit {
		return raisedByOther, nil
	}
	isDefault := definition.Arguments["x-delivery-limit"] == nil && definition.Policy["delivery-limit"] == nil
	if isDefault && definition.OperatorPolicy == "" && !series.DropsReturnedMessages() {
		return true, nil
	}
	return false, fmt.Errorf("%s was left alone: %w. Give it a policy with `delivery-limit: %d` and no lower "+
		"x-delivery-limit, or move its messages to a queue without a limit with `warren move-queue`", q,
		errDeliveryLimit, raisedLimit)
}

// IsTemporaryPolicy reports whether an operator policy is one with which a transfer raises a delivery limit.
func IsTemporaryPolicy(name string) bool { return strings.HasPrefix(name, policyPrefix) }

func policyName(created time.Time) string {
	return policyPrefix + created.UTC().Format("20060102T150405.000000")
}

// deletePolicies deletes the policy of this command, and those that killed commands have left behind.
func deletePolicies(ctx context.Context, c *cluster.Cluster, vhost, own string) error {
	oldest := policyName(time.Now().Add(-policyLifetime))
	return c.AskAny(ctx, func(api *rabbithole.Client) error {
		policies, err := api.ListOperatorPoliciesIn(vhost)
		if err != nil {
			return err
		}
		for _, policy := range policies {
			abandoned := strings.HasPrefix(policy.Name, policyPrefix) && policy.Name < oldest
			if policy.Name != own && !abandoned {
				continue
			}
			if _, err := api.DeleteOperatorPolicy(vhost, policy.Name); err != nil {
				return err
			}
		}
		return nil
	})
}
