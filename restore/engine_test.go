package restore

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/operate/backup/archive"
)

func TestImageMustBeTheSameReleaseOrOneUpgradeLater(t *testing.T) {
	// The archive was written by RabbitMQ 4.3.6. Each key is the RabbitMQ version in the image that is to
	// restore it.
	for version, accepted := range map[string]bool{
		"4.3.6": true, "4.3.10": true, "4.3.5": false, "4.2.9": false, "4.4.2": true, "4.6.0": false,
		"": false,
	} {
		assert.Equal(t, accepted, checkVersion(archive.Header{RabbitMQ: "4.3.6"}, "image", version) == nil, version)
	}
}

func TestAnArchiveCannotChooseAnImageToPull(t *testing.T) {
	for image, mayPull := range map[string]bool{
		"rabbitmq:4.3.6-management": true, "docker.io/library/rabbitmq:4.3": true, "warren/rabbitmq:4.3": false,
		"evil/rabbitmq:4.3": false, "rabbitmq:5000/evil": false, "rabbitmq.example.com/rabbitmq": false,
	} {
		h := archive.Header{Image: image, ImageID: "id"}
		// The callback reports whether an image is already on the Docker engine. If it is not, only an official
		// RabbitMQ image may be pulled. If it is, any image may be used.
		_, err := defaultImage(h, func(string) (bool, error) { return false, nil })
		assert.Equal(t, mayPull, err == nil, image)
		found, err := defaultImage(h, func(reference string) (bool, error) { return reference == image, nil })
		require.NoError(t, err)
		assert.Equal(t, image, found)
	}
}

func TestAnArchiveMustFitOnTheDisk(t *testing.T) {
	a := &archive.Archive{VolumeSizes: map[string]int64{"a": 10 << 20, "b": 10 << 20}}
	a.Nodes = []string{"a", "b"}
	// This is enough space for one of the two volumes of 10 MiB, with 1 MiB to spare.
	const free = bootSpace + 11<<20
	assert.NoError(t, checkFits(a, free, []string{"a"}, 0))
	// Both volumes need 2 * (10 MiB + bootSpace), which is about 289 MB. diskFreeLimit is the disk_free_limit
	// of the nodes that already run on the engine.
	assert.ErrorContains(t, checkFits(a, free+bootSpace, a.Nodes, 0), "unpacking the archive takes 276.0 MiB")
	assert.ErrorContains(t, checkFits(a, free, []string{"a"}, 2e6), "1.9 MiB must stay free")
}
