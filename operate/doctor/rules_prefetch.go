package doctor

import (
	"fmt"

	"warren/internal/english"
	"warren/internal/plan"
)

// cappedConsumer is a consumer that holds as many messages as the default prefetch limit allows, and has
// never acknowledged one.
type cappedConsumer struct {
	plan.QueueID
	User, Channel string
	Messages      int
}

var prefetchRules = []rule[cappedConsumer]{
	{
		// This is a warning, because the consumer may still be working on its first message.
		kind: "consumer-at-prefetch-limit", isWarning: true,
		check: func(_ *Status, c cappedConsumer) string {
			return fmt.Sprintf("has a consumer that holds %s and has acknowledged none: user %q on channel %s",
				english.Plural(c.Messages, "message"), c.User, c.Channel)
		},
		explain: func(*Examination, cappedConsumer) (string, []string) {
			explanation := "A consumer that sets no prefetch limit gets this many messages, and no more until it " +
				"acknowledges some. If it waits for a larger batch, it waits for ever."
			return explanation, []string{
				"# Have the consumer acknowledge smaller batches, or set a higher prefetch limit with basic.qos.",
			}
		},
	},
}
