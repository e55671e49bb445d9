package tempnode

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/rabbitmq"
	"warren/test/enginetest"
	"warren/topology"
)

func TestValidateCopiesTheTemplateAndRemovesTheCopy(t *testing.T) {
	const inputs = "/etc/a=0123456789ab /etc/b c=0123456789ab ports=0123456789ab"
	fake := &enginetest.Fake{
		States: []enginetest.State{{Labels: map[string]string{topology.LabelInputs: inputs}}},
		Files:  map[string]string{"/etc/a": "a", "/etc/b c": "b", topology.ValidationAnswersPath: `["invalid"]`},
	}
	var uploaded strings.Builder
	fake.Handlers = map[string]http.HandlerFunc{
		"PUT /containers/created/archive": func(_ http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(&uploaded, r.Body)
		},
	}
	answers, err := Validate(t.Context(), fake.Client(), "template", rabbitmq.Request{})
	require.NoError(t, err)
	assert.Equal(t, []string{"invalid"}, answers)
	assert.Equal(t, []string{"created"}, fake.Started)
	assert.Equal(t, fake.Started, fake.Removed)
	assert.Regexp(t, `(?s)etc/a\x00.*etc/b c\x00`, uploaded.String(), "the copy must get the template's files")
}

func TestValidateKeepsTheLogOutOfTheErrorMessage(t *testing.T) {
	fake := &enginetest.Fake{Run: func([]string) (string, int) { return "invalid password s3cret", 1 }}
	_, err := Validate(t.Context(), fake.Client(), "warren-template")
	var settingsErr *SettingsError
	require.ErrorAs(t, err, &settingsErr)
	assert.Equal(t, "invalid password s3cret", settingsErr.Log)
	assert.NotContains(t, err.Error(), "s3cret")
	assert.Equal(t, []string{"created"}, fake.Removed)
}
