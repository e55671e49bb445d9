package monitoring

import (
	"crypto/tls"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
)

// Prometheus and Alertmanager fail to start unless every cipher name matches its name in crypto/tls.
func TestCiphersHaveTheirNamesInGo(t *testing.T) {
	for _, name := range ciphers {
		assert.True(t, slices.ContainsFunc(tls.CipherSuites(), func(c *tls.CipherSuite) bool {
			return c.Name == name
		}), name)
	}
}
