package doctor

import (
	"fmt"

	"warren/topology"
)

// SupportNote returns a note if community support for the cluster's series had ended when the status was
// observed, and otherwise an empty string. The note is not a problem, because the cluster works as before.
func (s Status) SupportNote() string {
	series, err := topology.ParseSeries(s.Series)
	if err != nil || !series.SupportHasEnded(s.Time) {
		return ""
	}
	return fmt.Sprintf("Community support for RabbitMQ %s has ended, so it gets no more public security fixes. "+
		"To upgrade, see docs/day-two.md#upgrade-rabbitmq.", series)
}
