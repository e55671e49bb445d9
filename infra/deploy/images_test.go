package deploy

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
	"warren/topology"
)

// builtImages returns the images that EnsureImages asks the script images/build to build for the stack dev,
// on an engine that has no images. In a test project, that script is a fake that just prints its arguments.
func (p *testProject) builtImages() []string {
	p.t.Helper()
	(&enginetest.Fake{Handlers: map[string]http.HandlerFunc{
		"GET /images/": enginetest.RespondError(http.StatusNotFound, "no such image"),
	}}).Start(p.t)
	s, output := p.open("dev")
	require.NoError(p.t, s.EnsureImages(p.t.Context()))
	return strings.Fields(output.String())
}

func TestImagesOfAStack(t *testing.T) {
	for name, tc := range map[string]struct {
		file string
		want []string
	}{
		"empty file": {"", nil},
		"defaults":   {"config: {}", nil},
		"one of Warren's images": {"config:\n  'warren:image': \"warren/rabbitmq:3.10\" # the tutorial's\n",
			[]string{"rabbitmq:3.10"}},
		"official images": {"config:\n  warren:image: rabbitmq:4.3-management\n  warren:haproxyImage: " +
			"haproxy:3.2\n",
			nil},
		"file with secrets and nested settings": {
			"config:\n  warren:adminPassword:\n    secure: v1:abc\n  warren:ports:\n    amqp: 1\n" +
				"  warren:image: warren/rabbitmq:4.0\n",
			[]string{"rabbitmq:4.0"}},
	} {
		t.Run(name, func(t *testing.T) {
			p := newProject(t, emptyState)
			p.Write("Pulumi.dev.yaml", tc.file)
			assert.ElementsMatch(t, tc.want, p.builtImages())
			assert.Empty(t, p.Calls(), "providing the images must not need Pulumi")
		})
	}
}

func TestTheSeriesOfALocalImageComesFromTheState(t *testing.T) {
	const deployed = `{"version": 3, "deployment": {"resources": [{
		"urn": "urn:pulumi:dev::warren::warren:index:Cluster::dev", "type": "warren:index:Cluster",
		"outputs": {"rabbitmqSeries": "4.3", "nodes": [{"name": "rabbit1", "nodeName": "rabbit@rabbit1"}]}}]}}`
	for state, want := range map[string]string{emptyState: "rabbitmq", deployed: "rabbitmq:4.3"} {
		p := newProject(t, state)
		p.Write("Pulumi.dev.yaml", "config: {warren:image: warren/rabbitmq}")
		assert.Equal(t, []string{want}, p.builtImages())
	}
}

func TestARestoreKeepsTheReleaseOfItsArchive(t *testing.T) {
	for file, want := range map[string][]string{
		"config: {}": {"warren:image=rabbitmq:4.3.6-management"},
		"config: {warren:image: warren/rabbitmq}":   {"warren:image=warren/rabbitmq:4.3"},
		"config: {warren:image: 'rabbitmq:4.3.9'}":  nil,
		"config: {warren:image: {secure: 'v1:ab'}}": nil,
	} {
		p := newProject(t, emptyState)
		p.Write("Pulumi.dev.yaml", file)
		s, _ := p.open("dev")
		s.KeepRelease("4.3.6")
		assert.ElementsMatch(t, want, s.opts.Config, file)
		for _, setting := range want {
			assert.Equal(t, setting, "warren:image="+s.Settings().Get("image"))
		}
	}
}

func TestImagesIncludeTheMonitoringImages(t *testing.T) {
	// monitored lists the images of a stack with monitoring. The first two are needed by every stack.
	monitored := []string{
		topology.OfficialImage, topology.OfficialHAProxyImage,
		topology.OfficialPrometheusImage, topology.OfficialAlertmanagerImage,
	}
	for name, tc := range map[string]struct {
		file  string
		flags []string
		want  []string
	}{
		"enabled in the file": {"config:\n  warren:monitoring: true\n", nil, monitored},
		"with settings":       {"config:\n  warren:monitoring:\n    retention: 1d\n", nil, monitored},
		"with an image": {"config:\n  warren:monitoring:\n    prometheusImage: prom/prometheus\n", nil,
			append(monitored[:2:2], "prom/prometheus", monitored[3])},
		"enabled by a flag": {"", []string{"warren:monitoring=true"}, monitored},
		"disabled by a flag": {"config:\n  warren:monitoring: true\n", []string{"warren:monitoring=false"},
			monitored[:2]},
		"disabled in the file": {"config:\n  warren:monitoring: false\n", nil, monitored[:2]},
	} {
		t.Run(name, func(t *testing.T) {
			p := newProject(t, emptyState)
			p.Write("Pulumi.dev.yaml", tc.file)
			s, _ := p.openWith("dev", Options{Config: tc.flags})
			assert.Equal(t, tc.want, s.settings.Images(""))
		})
	}
}

func TestImagesNeedTheStackFile(t *testing.T) {
	s, _ := newProject(t, emptyState).open("prod")
	assert.ErrorContains(t, s.EnsureImages(t.Context()), "there is no Pulumi.prod.yaml")
}

func TestOpenRejectsAnInvalidStackFile(t *testing.T) {
	p := newProject(t, emptyState)
	p.Write("Pulumi.dev.yaml", "config: [")
	_, err := Open(t.Context(), p.Dir, "dev", Options{})
	assert.Error(t, err)
}

func TestImagesReportAnUnreachableEngine(t *testing.T) {
	s, _ := newProject(t, emptyState).open("dev")
	t.Setenv("DOCKER_HOST", "unix:///nosuch.sock")
	assert.ErrorContains(t, s.EnsureImages(t.Context()), "no Docker engine answers at unix:///nosuch.sock")
}

func TestImagesSkipAnUnreachableHost(t *testing.T) {
	(&enginetest.Fake{}).Start(t)
	p := newProject(t, emptyState)
	p.Write("Pulumi.dev.yaml", `config: {warren:hosts: [{name: h1, engine: "unix:///nosuch.sock"}]}`)
	s, output := p.open("dev")
	require.NoError(t, s.EnsureImages(t.Context()))
	assert.Contains(t, output.String(), "Host h1 does not answer. No images are copied to it.\n")

	p.Write("Pulumi.dev.yaml", "config: {warren:hosts: h1}")
	s, _ = p.open("dev")
	assert.ErrorContains(t, s.EnsureImages(t.Context()), "warren:hosts: ")
}
