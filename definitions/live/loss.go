package live

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"warren/definitions"
	"warren/internal/english"
	"warren/internal/observe"
	"warren/internal/plan"
	"warren/internal/terminal"
)

// count asks RabbitMQ for the contents of queues. The result omits those that have neither messages nor
// consumers.
func (s *State) count(ctx context.Context, queues []definitions.ID) (plan.Losses, error) {
	if len(queues) == 0 {
		return nil, nil
	}
	if s.evaluate == nil {
		return nil, errors.New("messages can only be counted in a stack")
	}
	var ids []plan.QueueID
	for _, queue := range queues {
		ids = append(ids, plan.QueueID{VHost: queue.VHost, Name: queue.Name})
	}
	losses, err := observe.LossOfDeletion(ctx, s.evaluate, ids)
	if err != nil {
		return nil, fmt.Errorf("counting the messages of the queues that the change affects: %w", err)
	}
	slices.SortFunc(losses, func(a, b plan.Loss) int {
		return cmp.Or(cmp.Compare(a.VHost, b.VHost), cmp.Compare(a.Name, b.Name))
	})
	return losses, nil
}

func queueOf(loss plan.Loss) definitions.ID {
	return definitions.ID{Kind: definitions.Queue, VHost: loss.VHost, Name: loss.Name}
}

// checkTruncation returns an error if a queue is longer than a limit that it would be cut to.
func (s *State) checkTruncation(ctx context.Context, limits map[definitions.ID]definitions.Limit) error {
	contents, err := s.count(ctx, slices.Collect(maps.Keys(limits)))
	if err != nil {
		return err
	}
	var losses plan.Losses
	for _, loss := range contents {
		loss.Cause = plan.Truncated
		if loss.Messages != plan.Uncounted {
			loss.Messages = limits[queueOf(loss)].Excess(loss.Messages, loss.Bytes)
		}
		if loss.Messages != 0 {
			losses = append(losses, loss)
		}
	}
	if len(losses) == 0 {
		return nil
	}
	return fmt.Errorf("the policies cannot be changed: %w", observe.LossError(losses))
}

// maxListedRoutes is the number of broken routes that a refusal describes. Further routes are only counted.
const maxListedRoutes = 10

// checkRoutes returns an error if a transition breaks a route.
func checkRoutes(routes *definitions.Transition) error {
	if len(routes.Broken) == 0 {
		return nil
	}
	lines := english.Truncate(routes.Broken.Sorted(), maxListedRoutes)
	for i, line := range lines {
		lines[i] = terminal.Escape(line) // Applications choose the names of their queues.
	}
	return fmt.Errorf("%s\nRabbitMQ would drop those messages. %s", strings.Join(lines, "\n"),
		observe.OverrideAdvice)
}
