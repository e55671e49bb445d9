package release

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestAnOlderVersionRefusesANewerStack(t *testing.T) {
	for _, deployed := range []string{"", "0.0.9", Version + "-rc.1", Version} {
		assert.NoError(t, Check("prod", deployed), deployed)
	}
	assert.ErrorContains(t, Check("prod", "10.0.0"), "install 10.0.0 or later")
}
