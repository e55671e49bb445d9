//go:build cluster

package clients_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The example applications build as a separate module and produce the expected output.
//
//cluster:shared
func TestExamples(t *testing.T) {
	outputs := readOutputs(t)
	bin := t.TempDir()
	build := exec.CommandContext(t.Context(), "go", "-C", "../../examples/clients", "build", "-o", bin, "./...")
	output, err := build.CombinedOutput()
	require.NoError(t, err, string(output))
	c := newClusterClient(t, outputs.AMQPURLs)
	queue := t.Name() + time.Now().Format("150405.000000")
	prices := queue + "-prices"
	defer func() {
		for _, name := range []string{queue, queue + "-dead", prices} {
			require.NoError(t, c.DeleteQueue(testContext(t, testTimeout), name))
		}
	}()
	run := func(program string, args ...string) string {
		command := exec.CommandContext(testContext(t, testTimeout), filepath.Join(bin, program), args...)
		command.Env = append(os.Environ(), "AMQP_URLS="+strings.Join(outputs.AMQPURLs, ","))
		var stderr strings.Builder
		command.Stderr = &stderr
		output, err := command.Output()
		require.NoError(t, err, "%s%s", output, stderr.String())
		return string(output)
	}
	require.Equal(t, "500 of 500 orders are in the queue\n", run("publish", "-queue", queue, "-count", "500"))
	// The flag -most makes the program stop after that many orders. The pattern also allows a slightly higher
	// count.
	require.Regexp(t, `^handled 5\d\d orders\n$`, run("workqueue", "-queue", queue, "-most", "500"))
	// The price service charges 10 for each character of the request, and "article 4" has nine.
	require.Contains(t, run("request", "-queue", prices, "-count", "5"), "article 4 costs 90\n")
	info, err := c.InspectQueue(testContext(t, testTimeout), queue)
	require.NoError(t, err)
	require.Zero(t, info.Messages)
}
