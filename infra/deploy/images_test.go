package deploy

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/enginetest"
)

// built returns the images of the stack dev that images/build is asked for.
func (p *testProject) built(config ...string) []string {
	p.t.Helper()
	(&enginetest.Fake{Answers: map[string]http.HandlerFunc{
		"GET /images/": enginetest.Fails(http.StatusNotFound, "no such image"),
	}}).Start(p.t)
	s, printed := p.openWith("dev", Options{Config: config})
	require.NoError(p.t, s.Images(p.t.Context()))
	return strings.Fields(printed.String())
}

func TestImagesOfAStack(t *testing.T) {
	for name, tc := range map[string]struct {
		file string
		want []string
	}{
		"no file's worth": {"", []string{"rabbitmq:4.3", "haproxy:3.2"}},
		"defaults":        {"config: {}", []string{"rabbitmq:4.3", "haproxy:3.2"}},
		"others of our own": {"config:\n  'warren:image': \"warren/rabbitmq:3.10\" # the tutorial's\n",
			[]string{"rabbitmq:3.10", "haproxy:3.2"}},
		"official ones": {"config:\n  warren:image: rabbitmq:4.3-management\n  warren:haproxyImage: haproxy:3.2\n",
			nil},
		"beside secrets and structures": {
			"config:\n  warren:adminPassword:\n    secure: v1:abc\n  warren:ports:\n    amqp: 1\n" +
				"  warren:image: warren/rabbitmq:4.0\n",
			[]string{"rabbitmq:4.0", "haproxy:3.2"}},
	} {
		t.Run(name, func(t *testing.T) {
			p := newProject(t, empty)
			p.write("Pulumi.dev.yaml", tc.file)
			assert.ElementsMatch(t, tc.want, p.built())
			assert.Empty(t, p.calls(), "images are asked for before there is a Pulumi")
		})
	}
}

// TestImagesOfAStackThatIsWatched include those that watch it.
func TestImagesOfAStackThatIsWatched(t *testing.T) {
	watched := []string{"rabbitmq:4.3", "haproxy:3.2", "prometheus:3.5", "alertmanager:0.33"}
	for name, tc := range map[string]struct {
		file  string
		flags []string
		want  []string
	}{
		"by its file":   {"config:\n  warren:monitoring: true\n", nil, watched},
		"with settings": {"config:\n  warren:monitoring:\n    retention: 1d\n", nil, watched},
		"with an image": {"config:\n  warren:monitoring:\n    prometheusImage: prom/prometheus\n", nil,
			append(watched[:2:2], watched[3])},
		"by a flag": {"", []string{"warren:monitoring=true"}, watched},
		"not, by a flag": {"config:\n  warren:monitoring: true\n", []string{"warren:monitoring=false"},
			watched[:2]},
		"not": {"config:\n  warren:monitoring: false\n", nil, watched[:2]},
	} {
		t.Run(name, func(t *testing.T) {
			p := newProject(t, empty)
			p.write("Pulumi.dev.yaml", tc.file)
			assert.Equal(t, tc.want, p.built(tc.flags...))
		})
	}
}

func TestImagesOfAStackThatNobodyDescribed(t *testing.T) {
	s, _ := newProject(t, empty).open("prod")
	assert.ErrorContains(t, s.Images(t.Context()), "there is no Pulumi.prod.yaml")
}

func TestImagesOfAFileThatIsBroken(t *testing.T) {
	p := newProject(t, empty)
	p.write("Pulumi.dev.yaml", "config: [")
	_, err := Open(t.Context(), p.dir, "dev", Options{})
	assert.Error(t, err)
}

func TestNoDockerIsSaidFirst(t *testing.T) {
	t.Setenv("DOCKER_HOST", "unix:///nosuch.sock")
	s, _ := newProject(t, empty).open("dev")
	assert.ErrorContains(t, s.Images(t.Context()), "no Docker engine answers at unix:///nosuch.sock")
}

func TestAHostThatIsOffHoldsUpNoImages(t *testing.T) {
	(&enginetest.Fake{}).Start(t)
	p := newProject(t, empty)
	p.write("Pulumi.dev.yaml", `config: {warren:hosts: [{name: h1, engine: "unix:///nosuch.sock"}]}`)
	s, printed := p.open("dev")
	require.NoError(t, s.Images(t.Context()))
	assert.Contains(t, printed.String(), "Host h1 does not answer. No images are copied to it.\n")

	p.write("Pulumi.dev.yaml", "config: {warren:hosts: h1}")
	s, _ = p.open("dev")
	assert.ErrorContains(t, s.Images(t.Context()), "warren:hosts: ")
}
