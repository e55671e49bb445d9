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

// image returns a handler that answers a request to inspect an image. The image was created on the given
// day of December 2026, which lets a test make one image older than another.
func image(id, day, architecture string) http.HandlerFunc {
	return enginetest.RespondJSON(fmt.Sprintf(`{"Id": %q, "Created": "2026-12-%sT10:00:00.123Z", "Architecture": %q}`,
		id, day, architecture))
}

func TestCopyImages(t *testing.T) {
	source := image("source", "10", "amd64")
	names := []string{"warren/a"}
	for name, c := range map[string]struct {
		// source and destination answer the requests to inspect the image on the two engines.
		source, destination http.HandlerFunc
		// loadResponse is the destination's response to loading the image.
		loadResponse string
		// copied lists the images that must be copied. kept lists the images that must not be copied, because the
		// destination has a newer version.
		copied, kept []string
		wantErr      string
	}{
		"missing on the destination": {source: source, destination: enginetest.NotFound, copied: names},
		"same on the destination":    {source: source, destination: source},
		"older on the destination":   {source: source, destination: image("b", "09", "amd64"), copied: names},
		"newer on the destination":   {source: source, destination: image("b", "11", "amd64"), kept: names},
		"different architecture": {source: image("a", "10", "arm64"), destination: enginetest.NotFound,
			wantErr: "image warren/a is for arm64, but the host is amd64"},
		"destination disk is full": {source: source, destination: enginetest.NotFound,
			loadResponse: `{"stream":"x"}{"error":"no space left"}`, wantErr: "no space left"},
	} {
		t.Run(name, func(t *testing.T) {
			var saved []string
			from := enginetest.Fake{Handlers: map[string]http.HandlerFunc{
				"GET /images/warren/a/json": c.source,
				"GET /images/get": func(_ http.ResponseWriter, r *http.Request) {
					saved = r.URL.Query()["names"]
				},
			}}
			to := enginetest.Fake{Handlers: map[string]http.HandlerFunc{
				"GET /version":              enginetest.RespondJSON(`{"Arch": "amd64"}`),
				"GET /images/warren/a/json": c.destination,
				"POST /images/load": func(w http.ResponseWriter, r *http.Request) {
					_, _ = io.Copy(io.Discard, r.Body)
					enginetest.RespondJSON(c.loadResponse)(w, r)
				},
			}}
			copied, kept, err := from.Client().CopyImages(t.Context(), to.Client(), "warren/a")
			if c.wantErr != "" {
				require.ErrorContains(t, err, c.wantErr)
				return
			}
			require.NoError(t, err)
			assert.Equal(t, c.copied, saved)
			assert.Equal(t, c.copied, copied)
			assert.Equal(t, c.kept, kept)
		})
	}
}

func TestOfficialImagesAreNotCopiedToAnotherArchitecture(t *testing.T) {
	from := enginetest.Fake{Handlers: map[string]http.HandlerFunc{"GET /images/": image("a", "10", "arm64")}}
	to := enginetest.Fake{Handlers: map[string]http.HandlerFunc{
		"GET /version": enginetest.RespondJSON(`{"Arch": "amd64"}`), "GET /images/": enginetest.NotFound,
	}}
	copied, _, err := from.Client().CopyImages(t.Context(), to.Client(), "rabbitmq:4.3")
	require.NoError(t, err)
	assert.Empty(t, copied)
}

func TestCopyImagesFailsIfTheSourceImageIsMissing(t *testing.T) {
	fake := enginetest.Fake{MissingImages: map[string]error{"a": nil}}
	_, _, err := fake.Client().CopyImages(t.Context(), fake.Client(), "a")
	assert.ErrorIs(t, err, cerrdefs.ErrNotFound)
}

func TestWarrensOwnImagesAreNeverPulled(t *testing.T) {
	fake := enginetest.Fake{Handlers: map[string]http.HandlerFunc{
		"GET /images/warren/rabbitmq:4.3/json": enginetest.NotFound,
	}}
	err := fake.Client().Pull(t.Context(), "warren/rabbitmq:4.3", func(string) {})
	assert.ErrorContains(t, err, "never pulls it")
}
