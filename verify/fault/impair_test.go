package fault

import (
	"os/exec"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestCorruptionIsProvedByNewErrorsOnly(t *testing.T) {
	// prove runs the proof with a kernel whose count of wrong checksums grows by so many in a second.
	prove := func(growth string) error {
		const kernel = `errors=7; nstat() { echo "TcpInCsumErrors $errors"; }; sleep() { ((errors += $growth)); }`
		return exec.CommandContext(t.Context(), "bash", "-c", "growth="+growth+"; "+kernel+"\n"+damageScript).Run()
	}
	assert.NoError(t, prove("1"))
	assert.Error(t, prove("0"), "the errors are those of an earlier fault")
}
