package topology

import (
	"os"
	"regexp"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestImagesAreRecognizedByTheirReferences(t *testing.T) {
	for _, image := range []string{
		OfficialImage, OfficialHAProxyImage, OfficialPrometheusImage, OfficialAlertmanagerImage,
	} {
		assert.True(t, IsOfficialImage(image), image)
		assert.False(t, IsOwnImage(image), image)
	}
	// An "own" image is one that Warren builds, such as LocalImage.
	for _, image := range []string{LocalImage, "docker.io/" + LocalImage} {
		assert.True(t, IsOwnImage(image), image)
		assert.False(t, IsOfficialImage(image), image)
	}
	assert.False(t, IsOwnImage("example.com/"+LocalImage))
}

// A stack must get the same image from `make up`, which runs the script, as from a plain `pulumi up`.
func TestTheBuildScriptPullsTheSameOfficialImages(t *testing.T) {
	script, err := os.ReadFile("../images/build")
	require.NoError(t, err)
	entries := regexp.MustCompile(`(\w+:[\d.]+)\) +official=(\w\S+)`).FindAllStringSubmatch(string(script), -1)
	require.NotEmpty(t, entries)
	for _, entry := range entries {
		assert.Equal(t, OfficialEquivalent(ImagePrefix+entry[1]), entry[2])
	}
}
