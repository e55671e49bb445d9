package definitions

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func parseBindingArgument(text string) (any, error) {
	app, err := Parse(Target{}, Source{Name: "app.yaml", Text: fmt.Appendf(nil,
		"queues: [{name: q}]\nbindings:\n- {source: amq.headers, destination: q, arguments: {a: %s}}", text)})
	if err != nil {
		return nil, err
	}
	return app.OfKind(Binding)[0].Properties["arguments"].(map[string]any)["a"], nil
}

func TestANumberThatYAMLWouldRewriteIsRefused(t *testing.T) {
	for text, number := range map[string]string{
		"01234": "668", "1.10": "1.1", "1.0": "1", "12e3": "12000", "0x1F": "31", "+49": "49", ".inf": "+Inf",
		"123456789012345678901234": "1.2345678901234569e+23",
	} {
		_, err := parseBindingArgument(text)
		assert.ErrorContains(t, err, "app.yaml:3: the value "+text+" would become the number "+number)
		assert.ErrorContains(t, err, "put it in quotes")
	}
}

func TestOtherValuesAreKept(t *testing.T) {
	for text, want := range map[string]any{
		`"01234"`: "01234", "1.1": 1.1, "-5": int64(-5), "0": int64(0), "1_000_000": int64(1_000_000),
		"True": true, "no": "no", "2027-01-08": "2027-01-08", "!!float 1.10": 1.1, "1.2.3": "1.2.3",
	} {
		got, err := parseBindingArgument(text)
		require.NoError(t, err, text)
		assert.Equal(t, want, got, text)
	}
	_, err := Parse(Target{}, Source{Text: []byte(`{"global_parameters": [{"name": "a", "value": 1.10}]}`)})
	assert.NoError(t, err, "a number in JSON is meant as a number")
}

func TestAQuotedNumberIsRefusedWhereRabbitMQNeedsANumber(t *testing.T) {
	_, err := Parse(Target{}, Source{Name: "app.yaml", Text: []byte(strings.Join([]string{
		`policies: [{name: p, pattern: q, definition: {delivery-limit: "5", dead-letter-routing-key: "5"}}]`,
		`queues: [{name: q, arguments: {x-max-length: "10", x-shoe-size: "42"}}]`,
	}, "\n"))})
	require.Error(t, err)
	assert.ErrorContains(t, err, `app.yaml:1: policy p in vhost / has the text "5" for delivery-limit`)
	assert.ErrorContains(t, err, `app.yaml:2: queue q in vhost / has the text "10" for x-max-length`)
	assert.Equal(t, 2, strings.Count(err.Error(), "remove the quotes"))
}
