package topology

import (
	"testing"

	"github.com/stretchr/testify/assert"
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
