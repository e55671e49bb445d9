package topology

import (
	"fmt"
	"slices"

	"golang.org/x/mod/semver"
)

// SelfTest is the result of testing Warren's Erlang modules against the RabbitMQ version in an image. The
// zero value means that no test has run and no feature is disabled.
type SelfTest struct {
	// Images are the fingerprints (content identifiers) of the images that were tested, sorted. There can be
	// several, because the hosts of a stack can have different images under the same name.
	Images []string `json:"images,omitempty"`
	// ModulesVersion identifies the version of Warren's Erlang modules that was tested.
	ModulesVersion string `json:"version"`
	// Settings is a keyed digest of the settings with which the images were tested.
	Settings string `json:"settings,omitempty"`
	// RabbitMQ is the RabbitMQ version in the image, such as "4.3.6". OTP is the major version of its
	// Erlang/OTP.
	RabbitMQ string `json:"rabbitmq"`
	OTP      int    `json:"otp"`
	// Failures lists the features that do not work with the image.
	Failures []FeatureFailure `json:"failures,omitempty"`
	// Milliseconds is how long the test took after the node had booted. It is not stored.
	Milliseconds int `json:"-"`
}

// FeatureFailure is a feature that has failed the self-test.
type FeatureFailure struct {
	Feature Feature `json:"feature"`
	// Reason names the function that is missing or behaves differently.
	Reason string `json:"reason"`
	// RanOutOfTime is true if the test did not finish, so that it is unknown whether the feature works.
	RanOutOfTime bool `json:"ranOutOfTime,omitempty"`
}

// Error names the feature that is disabled, and describes the consequence and the reason.
func (f FeatureFailure) Error() string {
	if f.RanOutOfTime {
		return fmt.Sprintf("the feature %q could not be tested in time, and without it, %s (%s)", f.Feature,
			f.Feature.Consequence(), f.Reason)
	}
	return fmt.Sprintf("the feature %q does not work with this RabbitMQ image, so %s (%s)", f.Feature,
		f.Feature.Consequence(), f.Reason)
}

// HasRun reports whether a self-test has been run.
func (s SelfTest) HasRun() bool { return s.ModulesVersion != "" }

// Fail records that a feature does not work, unless that is already recorded.
func (s *SelfTest) Fail(failure FeatureFailure) {
	if s.Check(failure.Feature) == nil {
		s.Failures = append(s.Failures, failure)
	}
}

// RanOutOfTime reports whether the test of any feature did not finish.
func (s SelfTest) RanOutOfTime() bool {
	return slices.ContainsFunc(s.Failures, func(f FeatureFailure) bool { return f.RanOutOfTime })
}

// Unaccepted returns the failures that keep a deployment from going on. A stack only loses a feature that
// protects messages, or one whose test did not finish, if its operator has accepted that. previous is the
// result for the image that the stack runs, because a stack cannot lose a feature that it already lacks.
func (s SelfTest) Unaccepted(accepted []Feature, previous SelfTest) []FeatureFailure {
	return slices.DeleteFunc(slices.Clone(s.Failures), func(f FeatureFailure) bool {
		needsConsent := f.Feature.ProtectsMessages() || f.RanOutOfTime
		return !needsConsent || slices.Contains(accepted, f.Feature) || previous.Check(f.Feature) != nil
	})
}

// Check returns a [FeatureFailure] if a feature has failed the test, and nil otherwise.
func (s SelfTest) Check(feature Feature) error {
	for _, failure := range s.Failures {
		if failure.Feature == feature {
			return failure
		}
	}
	return nil
}

// CheckOTPForData returns an error if data that was written with the major Erlang/OTP version dataOTP
// cannot be used with the version nextOTP. RabbitMQ does not support downgrades, and Khepri's log contains
// compiled functions that an older Erlang cannot load. A version of 0 means unknown and is accepted.
func CheckOTPForData(dataOTP, nextOTP int) error {
	if nextOTP == 0 || nextOTP >= dataOTP {
		return nil
	}
	return fmt.Errorf("the data was written with Erlang/OTP %d, and RabbitMQ does not support going back to "+
		"OTP %d", dataOTP, nextOTP)
}

// CheckOTPForRollingRestart is like [CheckOTPForData], but for a rolling restart into the image that next
// describes. During the restart, nodes that still use runningOTP must work together with nodes that already
// use the new version. There are two further restrictions. First, the major versions of Erlang nodes that
// communicate can differ by at most two (https://www.erlang.org/doc/system/misc.html). Second, with Khepri,
// a rolling upgrade from OTP 27 or earlier to OTP 28 needs RabbitMQ 4.3.6, and one to OTP 29 needs 4.3.7
// (https://www.rabbitmq.com/docs/which-erlang).
func CheckOTPForRollingRestart(runningOTP int, next SelfTest) error {
	const lastOTPBeforeBreak = 27
	firstRelease := map[int]string{28: "v4.3.6", 29: "v4.3.7"}[next.OTP]
	series, _ := SeriesOfTag(next.RabbitMQ)
	switch {
	case runningOTP == 0 || next.OTP == 0:
		return nil
	case next.OTP > runningOTP+2:
		return fmt.Errorf("nodes with Erlang/OTP %d and %d cannot form a cluster", runningOTP, next.OTP)
	case runningOTP <= lastOTPBeforeBreak && series.HasKhepri() &&
		semver.Compare("v"+next.RabbitMQ, firstRelease) < 0:
		return fmt.Errorf("RabbitMQ %s does not support a rolling upgrade from Erlang/OTP %d to %d",
			next.RabbitMQ, runningOTP, next.OTP)
	}
	return CheckOTPForData(runningOTP, next.OTP)
}
