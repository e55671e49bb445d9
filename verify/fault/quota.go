package fault

import (
	"cmp"
	"math"

	"github.com/moby/moby/api/types/container"
)

// An engine limits processor time in two ways, and does not let a container change from one to the other: by
// a number of processors (`docker update --cpus`), and by a quota of each period.
//
// The limit of a fault has in its last digits the limit that the container had before, in hundredths of one
// processor. So it is there for as long as the fault is, whoever injected it.
const (
	// hundredth of one processor, in the billionths that the engine counts.
	hundredth = 10_000_000
	// most is the largest number of hundredths that is remembered. It is too little for the kernel to notice.
	most = 9_999
	// usualPeriod is the engine's default, in microseconds.
	usualPeriod = 100_000
	// throttlePeriod is the period of a fault, with ten microseconds more for each hundredth of one processor
	// that the container had before. Nobody else uses a period that ends with 1.
	throttlePeriod = usualPeriod + 1
)

// squeezed is the limit with which a container gets a share of one processor, or what it has if that is less.
func squeezed(now container.Resources, share float64) container.Resources {
	if before, is := former(now); is {
		now = before
	}
	if now.NanoCPUs > 0 {
		had := remembered(hundredths(now))
		left := min(int64(math.Round(100*share)), had)
		return container.Resources{NanoCPUs: left*hundredth + had}
	}
	had := int64(0)
	if now.CPUQuota > 0 {
		had = remembered(hundredths(now))
		share = min(share, float64(had)/100)
	}
	period := throttlePeriod + 10*had
	return container.Resources{CPUPeriod: period, CPUQuota: int64(share * float64(period))}
}

// restorable tells whether a fault can remember a limit exactly.
func restorable(now container.Resources) bool {
	_, is := former(now)
	had := hundredths(now)
	return is || had <= most && had == math.Trunc(had)
}

// hundredths is a limit in hundredths of one processor; 0 if there is none.
func hundredths(limit container.Resources) float64 {
	if limit.CPUQuota > 0 {
		return 100 * float64(limit.CPUQuota) / float64(cmp.Or(limit.CPUPeriod, usualPeriod))
	}
	return float64(limit.NanoCPUs) / hundredth
}

func remembered(had float64) int64 { return min(max(1, int64(math.Round(had))), most) }

// former is the limit that a container had before it got that of a fault. It returns false if its limit is
// none of a fault.
func former(now container.Resources) (before container.Resources, is bool) {
	if had := now.NanoCPUs % hundredth; had > 0 && had <= most {
		return container.Resources{NanoCPUs: had * hundredth}, true
	}
	if now.CPUPeriod%10 != 1 {
		return container.Resources{}, false
	}
	before = container.Resources{CPUPeriod: usualPeriod, CPUQuota: -1} // no limit
	if had := (now.CPUPeriod - throttlePeriod) / 10; had > 0 {
		before.CPUQuota = had * usualPeriod / 100
	}
	return before, true
}
