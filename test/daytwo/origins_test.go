//go:build cluster

package daytwo

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/testimage"
	"warren/test/livestack"
)

// removeMetricsLabels makes a node's member of the metadata store look as if RabbitMQ 4.1 had created it. It
// takes effect at the next boot.
const removeMetricsLabels = `
UID = ra_directory:uid_of(coordination, rabbitmq_metadata),
File = filename:join(ra_env:server_data_dir(coordination, UID), "config"),
{ok, [#{metrics_labels := _} = Config]} = file:consult(File),
ok = file:write_file(File, io_lib:format("~p.", [maps:remove(metrics_labels, Config)])).`

//cluster:long
func TestRollingRestartOfANodeThatAnOlderSeriesCreated(t *testing.T) {
	s := livestack.New(t, nil)
	c := openHealthy(t, s.MustUp())
	first := c.Nodes()[0]
	s.Run(first.Name, "rabbitmqctl", "eval", removeMetricsLabels)

	s.Configure(map[string]any{"warren:logLevel": "warning"})
	s.MustUp()

	requireHealthy(t, c)
	s.Run(first.Name, "rabbitmqctl", "eval", `#{} = All = seshat:format(ra, #{metrics => [commit_index]}),
		nomatch = string:find(io_lib:format("~p", [All]), "rabbit_khepri").`)
	s.Destroy()
}

// The official images without "-management" in their tag have this file.
//
//cluster:long
func TestAnImageThatDisablesStatistics(t *testing.T) {
	image := derivedImage(t, "RUN echo management_agent.disable_metrics_collector = true "+
		">/etc/rabbitmq/conf.d/20-management_agent.disable_metrics_collector.conf")
	s := livestack.New(t, map[string]any{"warren:image": image, "warren:series": testimage.Series().String()})
	c := openHealthy(t, s.MustUp())
	s.Run(c.Nodes()[0].Name, "rabbitmqctl", "eval",
		"{ok, false} = application:get_env(rabbitmq_management_agent, disable_metrics_collector).")

	warren := func(args ...string) string {
		output, err := s.Warren(args...).CombinedOutput()
		require.NoError(t, err, "%s", output)
		return string(output)
	}
	warren("produce", "--count", "25")
	warren("move-queue", "warren-test-messages", "moved", "--type", "quorum")
	warren("consume", "--queue", "moved", "--count", "25")
	assert.Contains(t, warren("export", "definitions"), "moved")
	s.Destroy()
}
