package render_test

import (
	"math"
	"testing"

	"github.com/stretchr/testify/assert"

	"warren/topology/render"
)

// A float is always written with a decimal point and without an exponent, and loses no precision.
func TestErlangFloat(t *testing.T) {
	for f, want := range map[float64]string{
		1: "1.0", 0.1: "0.1", 1e-5: "0.00001", 1e21: "1000000000000000000000.0",
		math.Nextafter(1, 0): "0.9999999999999999",
	} {
		assert.Equal(t, want, render.ErlangFloat(f))
	}
}
