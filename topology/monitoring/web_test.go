package monitoring

import (
	"crypto/tls"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
)

// Prometheus and Alertmanager fail to start unless every cipher suite in their configuration is spelled as
// Go's crypto/tls spells it.
func TestCiphersHaveTheirNamesInGo(t *testing.T) {
	for _, name := range ciphers {
		assert.True(t, slices.ContainsFunc(tls.CipherSuites(), func(c *tls.CipherSuite) bool {
			return c.Name == name
		}), name)
	}
}
