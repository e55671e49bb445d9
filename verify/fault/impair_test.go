package fault

import (
	"os/exec"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestCorruptionCheckCountsOnlyNewErrors(t *testing.T) {
	// runCheck runs checksumErrorScript against a fake kernel whose counter starts at seven checksum errors.
	// The counter increases by growth each time that the script sleeps.
	runCheck := func(growth string) error {
		const kernel = `errors=7; nstat() { echo "TcpInCsumErrors $errors"; }; sleep() { ((errors += $growth)); }`
		return exec.CommandContext(t.Context(), "bash", "-c",
			"growth="+growth+"; "+kernel+"\n"+checksumErrorScript).Run()
	}
	assert.NoError(t, runCheck("1"))
	assert.Error(t, runCheck("0"), "errors from an earlier fault must not count")
}
