package fault

import (
	"encoding/json"
	"net/http"
	"sync"
	"testing"

	"github.com/moby/moby/api/types/container"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/topology"
)

func TestThrottledLimitEncodesOriginalLimit(t *testing.T) {
	noLimit := container.Resources{CPUPeriod: 100_000, CPUQuota: -1}
	// A throttled limit stores the original limit, in hundredths of a CPU, in its last digits, so that it can
	// be restored later. NanoCPUs 100_000_050 means 0.1 CPUs now, and the 50 means 0.50 CPUs originally. In
	// CPUPeriod 100_251, the 25 means 0.25 CPUs originally, and the final 1 marks the period as set by a
	// fault. CPUQuota is then a tenth of that period.
	for name, test := range map[string]struct{ original, throttled, restored container.Resources }{
		"no limit": {container.Resources{}, container.Resources{CPUPeriod: 100_001, CPUQuota: 10_000}, noLimit},
		"a limit that was removed": {noLimit,
			container.Resources{CPUPeriod: 100_001, CPUQuota: 10_000}, noLimit},
		"--cpus 0.5": {container.Resources{NanoCPUs: 500_000_000}, container.Resources{NanoCPUs: 100_000_050},
			container.Resources{NanoCPUs: 500_000_000}},
		"--cpus 0.05 is less than a tenth": {container.Resources{NanoCPUs: 50_000_000},
			container.Resources{NanoCPUs: 50_000_005}, container.Resources{NanoCPUs: 50_000_000}},
		"--cpu-quota 25000": {container.Resources{CPUQuota: 25_000},
			container.Resources{CPUPeriod: 100_251, CPUQuota: 10_025},
			container.Resources{CPUPeriod: 100_000, CPUQuota: 25_000}},
		"two CPUs with a non-default period": {container.Resources{CPUPeriod: 50_000, CPUQuota: 100_000},
			container.Resources{CPUPeriod: 102_001, CPUQuota: 10_200},
			container.Resources{CPUPeriod: 100_000, CPUQuota: 200_000}},
	} {
		t.Run(name, func(t *testing.T) {
			_, setByFault := decodeOriginalLimit(test.original)
			assert.False(t, setByFault, "an operator's limit must not be mistaken for a fault")
			throttled := throttledLimit(test.original, throttleShare)
			assert.Equal(t, test.throttled, throttled)
			assert.Equal(t, throttled, throttledLimit(throttled, throttleShare),
				"a second fault must preserve the original limit")
			restored, setByFault := decodeOriginalLimit(throttled)
			assert.True(t, setByFault)
			assert.Equal(t, test.restored, restored)
		})
	}
}

func TestLimitsThatCannotBeRestoredAreRejected(t *testing.T) {
	// The first two limits are 0.125 CPUs, which is not a multiple of 0.01. The third, 1000 CPUs, is too large
	// to encode.
	for _, limit := range []container.Resources{{NanoCPUs: 125_000_000}, {CPUQuota: 12_500}, {NanoCPUs: 1e12}} {
		assert.False(t, isRestorable(limit), "%+v", limit)
	}
	for _, limit := range []container.Resources{
		{}, {NanoCPUs: 500_000_000}, {CPUQuota: 25_000}, throttledLimit(container.Resources{}, throttleShare),
	} {
		assert.True(t, isRestorable(limit), "%+v", limit)
	}
}

// A killed run has left a container throttled. The next run must restore the limit using only what the
// engine reports.
func TestContainerGetsItsLimitBack(t *testing.T) {
	var mu sync.Mutex
	limits := throttledLimit(container.Resources{NanoCPUs: 500_000_000}, throttleShare)
	engine := enginetest.Fake{Handlers: map[string]http.HandlerFunc{
		"GET /containers/{name}/json": func(w http.ResponseWriter, _ *http.Request) {
			mu.Lock()
			defer mu.Unlock()
			_ = json.NewEncoder(w).Encode(map[string]any{
				"State": map[string]any{"Status": "exited"}, "HostConfig": limits,
			})
		},
		"POST /containers/{name}/update": func(w http.ResponseWriter, r *http.Request) {
			mu.Lock()
			defer mu.Unlock()
			limits = container.Resources{}
			_ = json.NewDecoder(r.Body).Decode(&limits)
			_, _ = w.Write([]byte("{}"))
		},
	}}
	engine.Start(t)
	c := enginetest.Open(t, topology.Config{})
	limited, err := isThrottled(t.Context(), c, "x")
	require.NoError(t, err)
	require.True(t, limited)
	require.NoError(t, unthrottle(t.Context(), c, "x"))
	assert.Equal(t, int64(500_000_000), limits.NanoCPUs)
}
