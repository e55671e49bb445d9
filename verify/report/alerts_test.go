package report

import (
	"bytes"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/verify/checker"
)

func TestReportsShowHowSoonAnAlertFired(t *testing.T) {
	run := sampleRun()
	var withoutAlerts bytes.Buffer
	require.NoError(t, Print(&withoutAlerts, run))
	assert.NotContains(t, withoutAlerts.String(), "ALERT")

	// RabbitMQNoMajority is a required alert, because it has a deadline (Within). RabbitMQNodeDown fired without
	// being required.
	run.Scenarios[0].Alerts = []checker.AlertOutcome{
		{Fault: "f", Alert: "RabbitMQNoMajority", After: 22 * time.Second, Fired: true, Within: time.Minute},
		{Fault: "f", Alert: "RabbitMQNodeDown", After: 40 * time.Second, Fired: true},
	}
	var withAlerts bytes.Buffer
	require.NoError(t, Print(&withAlerts, run))
	assert.Regexp(t, `RECOVERY +ALERT`, withAlerts.String())
	assert.Contains(t, withAlerts.String(), "RabbitMQNoMajority 22.0 s")
	page, err := renderHTML(run)
	require.NoError(t, err)
	assert.Contains(t, string(page), "<td>RabbitMQNoMajority 22.0 s</td>")

	run.Scenarios[0].Alerts[0].Fired = false
	assert.Equal(t, "RabbitMQNoMajority missing", run.Scenarios[0].Alert())
}
