package fault

import (
	"os/exec"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestCorruptionCheckCountsOnlyNewErrors(t *testing.T) {
	// runCheck runs checksumErrorScript against a fake kernel that has already counted seven checksum errors,
	// and counts growth more errors each second.
	runCheck := func(growth string) error {
		const kernel = `errors=7; nstat() { echo "TcpInCsumErrors $errors"; }; sleep() { ((errors += $growth)); }`
		return exec.CommandContext(t.Context(), "bash", "-c",
			"growth="+growth+"; "+kernel+"\n"+checksumErrorScript).Run()
	}
	assert.NoError(t, runCheck("1"))
	assert.Error(t, runCheck("0"), "errors from an earlier fault must not count")
}
