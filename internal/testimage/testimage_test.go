package testimage

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestTheVariableSelectsTheImageAndItsSeries(t *testing.T) {
	const image = "localhost:5000/rabbitmq:4.4.2-management"
	t.Setenv(Variable, image)
	assert.Equal(t, image, Reference())
	assert.Equal(t, "4.4", Series().String())
	assert.Equal(t, image, Of("4.4"))
	assert.Equal(t, "warren/rabbitmq:4.0", Of("4.0"))
}

func TestAnImageWithoutASeriesIsRejected(t *testing.T) {
	for _, image := range []string{"rabbitmq", "rabbitmq:management", "Not an image"} {
		t.Setenv(Variable, image)
		assert.ErrorContains(t, Prepare(t.Context()), "does not indicate the RabbitMQ series", image)
	}
}
