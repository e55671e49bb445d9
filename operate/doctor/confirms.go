package doctor

import (
	"context"

	"warren/operate/cluster"
	"warren/topology"
)

// Publishers counts the channels that publish with confirms just now, and those of them that get none.
type Publishers struct {
	Active      int `json:"active"`
	Unconfirmed int `json:"unconfirmed"`
}

// channel is a channel as the management API lists it. Its rates are those of the last five seconds, and 0
// until there are two samples.
type channel struct {
	Confirms    bool `json:"confirm"`
	Outstanding int  `json:"messages_unconfirmed"`
	// IdleSince is there once nothing has happened in the channel for a second or more.
	IdleSince any `json:"idle_since"`
	Stats     struct {
		Published struct{ Rate float64 } `json:"publish_details"`
		Confirmed struct{ Rate float64 } `json:"confirm_details"`
	} `json:"message_stats"`
}

// observePublishers counts none if the statistics can't be had, as while a node is frozen.
func observePublishers(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) Publishers {
	var channels []channel
	if c.Get(ctx, node, "channels?columns=confirm,messages_unconfirmed,idle_since,"+
		"message_stats.publish_details,message_stats.confirm_details", &channels) != nil {
		return Publishers{}
	}
	return countPublishers(channels)
}

func countPublishers(channels []channel) (p Publishers) {
	for _, c := range channels {
		// A single message may have been on its way when the sample was taken.
		published := c.Stats.Published.Rate
		waits := published >= 1 || c.Outstanding > 0 && (published > 0 || c.IdleSince != nil)
		switch {
		case c.Stats.Confirmed.Rate > 0:
			p.Active++
		case c.Confirms && waits:
			p.Active++
			p.Unconfirmed++
		}
	}
	return p
}

func (s Status) checkConfirms(problems *problemList) {
	if p := s.Publishers; p.Unconfirmed > 0 && 2*p.Unconfirmed >= p.Active {
		problems.add(NothingConfirmed, Failure, "", "%d of %d publishing channels get no confirms",
			p.Unconfirmed, p.Active)
	}
}
