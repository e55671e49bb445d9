package topology

import (
	"os"
	"regexp"
	"strings"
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

func TestEverythingAgreesOnTheCurrentSeries(t *testing.T) {
	var names []string
	for _, series := range CurrentSeries {
		names = append(names, series.String())
		assert.Contains(t, lastDaysOfSupport, series)
	}
	for file, want := range map[string]string{
		"../images/build":                        "current_series=(" + strings.Join(names, " ") + ")",
		"../.github/workflows/newest-images.yml": `series: ["` + strings.Join(names, `", "`) + `"]`,
	} {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		assert.Contains(t, string(text), want, file)
	}
	assert.Contains(t, OfficialImage, ":"+NewestSeries.String()+".")
}

func TestAStackKeepsItsSeriesUnlessItsSettingsNameAnother(t *testing.T) {
	for _, test := range []struct{ image, series, deployed, want string }{
		{"", "", "", OfficialImage},
		{"", "", "4.3.6", "rabbitmq:4.3.6-management"},
		{"", "4.3", "4.3.6", "rabbitmq:4.3.6-management"},
		{"", "", "4.3", "rabbitmq:4.3.9-management"},
		{"", "", "4.2", "rabbitmq:4.2-management"},
		{"", "", "4.3.6-x/evil", "rabbitmq:4.3.9-management"},
		{"", "", "4.4.0", OfficialImage},
		{"", "", "9.1.2", "rabbitmq:9.1.2-management"},
		{"", "4.4", "4.3.6", OfficialImage},
		{"", "4.3", "", "rabbitmq:4.3.9-management"},
		{LocalImage, "", "", "warren/rabbitmq:4.4"},
		{LocalImage, "", "4.3.6", "warren/rabbitmq:4.3"},
		{LocalImage, "4.4", "4.3.6", "warren/rabbitmq:4.4"},
		{OfficialImage, "", "4.3.6", OfficialImage},
	} {
		config := Config{Image: test.image, Series: test.series}
		assert.Equal(t, test.want, ImageFor(config, test.deployed), "%+v", test)
	}
}
