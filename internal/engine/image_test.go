package engine_test

import (
	"fmt"
	"io"
	"net/http"
	"testing"

	cerrdefs "github.com/containerd/errdefs"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
)

func image(id, day, processor string) http.HandlerFunc {
	return enginetest.Says(fmt.Sprintf(`{"Id": %q, "Created": "2026-12-%sT10:00:00.123Z", "Architecture": %q}`,
		id, day, processor))
}

func TestCopyImages(t *testing.T) {
	here, a := image("here", "10", "amd64"), []string{"warren/a"}
	for name, c := range map[string]struct {
		here, there  http.HandlerFunc
		answer       string
		copied, kept []string
		fails        string
	}{
		"it is missing":     {here: here, there: enginetest.Missing, copied: a},
		"it is the same":    {here: here, there: here},
		"it is older there": {here: here, there: image("b", "09", "amd64"), copied: a},
		"it is newer there": {here: here, there: image("b", "11", "amd64"), kept: a},
		"it is for another processor": {here: image("a", "10", "arm64"), there: enginetest.Missing,
			fails: "image warren/a is for arm64, and the host is amd64"},
		"the engine can't take it all": {here: here, there: enginetest.Missing,
			answer: `{"stream":"x"}{"error":"no space left"}`, fails: "no space left"},
	} {
		t.Run(name, func(t *testing.T) {
			var saved []string
			from := enginetest.Fake{Answers: map[string]http.HandlerFunc{
				"GET /images/warren/a/json": c.here,
				"GET /images/get": func(_ http.ResponseWriter, r *http.Request) {
					saved = r.URL.Query()["names"]
				},
			}}
			to := enginetest.Fake{Answers: map[string]http.HandlerFunc{
				"GET /version":              enginetest.Says(`{"Arch": "amd64"}`),
				"GET /images/warren/a/json": c.there,
				"POST /images/load": func(w http.ResponseWriter, r *http.Request) {
					_, _ = io.Copy(io.Discard, r.Body)
					enginetest.Says(c.answer)(w, r)
				},
			}}
			copied, kept, err := from.Client().CopyImages(t.Context(), to.Client(), "warren/a")
			if c.fails != "" {
				require.ErrorContains(t, err, c.fails)
				return
			}
			require.NoError(t, err)
			assert.Equal(t, [][]string{c.copied, c.copied, c.kept}, [][]string{saved, copied, kept})
		})
	}
}

func TestAHostWithAnotherProcessorPullsAnOfficialImageItself(t *testing.T) {
	from := enginetest.Fake{Answers: map[string]http.HandlerFunc{"GET /images/": image("a", "10", "arm64")}}
	to := enginetest.Fake{Answers: map[string]http.HandlerFunc{
		"GET /version": enginetest.Says(`{"Arch": "amd64"}`), "GET /images/": enginetest.Missing,
	}}
	copied, _, err := from.Client().CopyImages(t.Context(), to.Client(), "rabbitmq:4.3")
	require.NoError(t, err)
	assert.Empty(t, copied)
}

func TestAnImageThatIsNotHere(t *testing.T) {
	fake := enginetest.Fake{Missing: map[string]error{"a": nil}}
	_, _, err := fake.Client().CopyImages(t.Context(), fake.Client(), "a")
	assert.ErrorIs(t, err, cerrdefs.ErrNotFound)
}

func TestWarrensOwnImagesAreNeverPulled(t *testing.T) {
	fake := enginetest.Fake{Answers: map[string]http.HandlerFunc{
		"GET /images/warren/rabbitmq:4.3/json": enginetest.Missing,
	}}
	err := fake.Client().Pull(t.Context(), "warren/rabbitmq:4.3", func(string) {})
	assert.ErrorContains(t, err, "never pulls it")
}
