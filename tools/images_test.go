package tools_test

import (
	"os/exec"
	"regexp"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// fakeEngine imitates the docker command for an engine that has only Debian's base images, and the image
// PRESENT. A pull fails if PULL_ERROR is set. IN_MIRROR and IN_SNAPSHOT are the version of every package in
// the two archives.
const fakeEngine = `case $* in
pull*) [ -z "$PULL_ERROR" ] || { echo "Error response from daemon: $PULL_ERROR" >&2; exit 1; } ;;
"image inspect --format"* | "image inspect warren/debian:"* | "image inspect $PRESENT") ;;
"image inspect"*) exit 1 ;;
run*-snapshot*) echo "  Candidate: $IN_SNAPSHOT" ;;
run*) echo "  Candidate: ${IN_MIRROR:-4.3.6-1}" ;;
esac`

// newImageProject creates a project with images/build and a fake engine. The machine claims to run macOS, so
// that no test can run debootstrap.
func newImageProject(t *testing.T) *project {
	t.Helper()
	p := newProject(t)
	p.copy("images/build")
	p.fakeProgram("docker", fakeEngine)
	p.fakeProgram("uname", "echo Darwin")
	return p
}

// buildImage runs images/build with additional environment variables, and returns its combined output.
func (p *project) buildImage(image string, env ...string) (string, error) {
	command := exec.CommandContext(p.t.Context(), p.file("images/build"), image)
	command.Env = append([]string{"PATH=" + p.fakes + ":" + p.tools}, env...)
	output, err := command.CombinedOutput()
	return string(output), err
}

func TestImageIsPulledIfPossible(t *testing.T) {
	p := newImageProject(t)
	output, err := p.buildImage("rabbitmq:4.3")
	require.NoError(t, err, output)
	assert.Regexp(t, `docker tag rabbitmq:4\.3\S* warren/rabbitmq:4\.3`, p.calls())
	assert.NotContains(t, p.calls(), "docker build ")
}

func TestImageIsBuiltIfTheRegistryIsUnreachable(t *testing.T) {
	const (
		classic    = `Get "https://registry.example/v2/": `
		containerd = `failed to do request: Head "https://registry.example/v2/rabbitmq/manifests/4.3": `
	)
	for _, message := range []string{
		classic + "dial tcp: lookup registry.example on 192.0.2.53:53: no such host",
		classic + "net/http: request canceled while waiting for connection (Client.Timeout exceeded)",
		classic + "context deadline exceeded",
		classic + "dial tcp 192.0.2.1:443: connect: permission denied",
		classic + "x509: certificate signed by unknown authority",
		classic + "Blocked by policy",
		containerd + "dial tcp 192.0.2.1:443: i/o timeout",
		containerd + "EOF",
		"unexpected status from HEAD request to https://registry.example/v2/rabbitmq/manifests/4.3: 403 Forbidden",
		`error parsing HTTP 403 response body: invalid character 'D' looking for beginning of value: "Denied"`,
		"error unmarshalling content: invalid character '<' looking for beginning of value",
		"pull access denied for rabbitmq, repository does not exist: denied: Host not allowed",
		classic + "Bad Gateway",
		"error pulling image configuration: dial tcp: lookup blobs.example: no such host",
	} {
		p := newImageProject(t)
		output, err := p.buildImage("rabbitmq:4.3", "PULL_ERROR="+message)
		assert.NoError(t, err, output)
		assert.Contains(t, output, "a build from Debian's packages stands in for the official rabbitmq:4.3")
		assert.Contains(t, p.calls(), "RELEASE=forky --build-arg SERIES=4.3")
	}
}

func TestImageIsNotBuiltIfAReachableRegistryFails(t *testing.T) {
	for _, message := range []string{
		"toomanyrequests: You have reached your pull rate limit",
		"error parsing HTTP 429 response body: invalid character '<' looking for beginning of value",
		"unexpected status from HEAD request to https://registry.example/v2/r/manifests/4.3: 429 Too Many Requests",
		`Get "https://registry.example/v2/": unauthorized: incorrect username or password`,
		"pull access denied for rabbitmq, repository does not exist or may require 'docker login'",
		"manifest for rabbitmq:4.3-management not found: manifest unknown",
		`failed to resolve reference "rabbitmq:4.3-management": rabbitmq:4.3-management: not found`,
		`Get "https://registry.example/v2/rabbitmq/manifests/4.3": net/http: TLS handshake timeout`,
		"read tcp 192.0.2.2:40000->192.0.2.1:443: i/o timeout",
		"received unexpected HTTP status: 502 Bad Gateway",
		"failed to register layer: no space left on device",
	} {
		p := newImageProject(t)
		output, err := p.buildImage("rabbitmq:4.3", "PULL_ERROR="+message)
		assert.Error(t, err, output)
		assert.Contains(t, output, message)
		assert.Contains(t, output, "set NO_PULL=1")
		assert.NotContains(t, p.calls(), "docker build ")
	}
}

func TestImageIsNotBuiltIfThePullTimesOut(t *testing.T) {
	p := newImageProject(t)
	p.fakeProgram("timeout", "exit 124")
	output, err := p.buildImage("rabbitmq:4.3")
	require.Error(t, err)
	assert.Contains(t, output, "timed out after 300 seconds")
	assert.NotContains(t, p.calls(), "docker build ")
}

func TestImageComesFromTheSnapshotIfDebianHasMovedOn(t *testing.T) {
	for _, version := range []string{"4.4.1-1", "4.30.0-1", "(none)"} {
		p := newImageProject(t)
		output, err := p.buildImage("rabbitmq:4.3", "NO_PULL=1", "IN_MIRROR="+version, "IN_SNAPSHOT=4.3.6-1")
		require.NoError(t, err, output)
		assert.Contains(t, p.calls(), "RELEASE=forky-snapshot --build-arg SERIES=4.3")
	}
}

func TestTheNewestAvailableSeriesIsProvidedUnderItsOwnTag(t *testing.T) {
	const offline = "PULL_ERROR=dial tcp: lookup registry.example: no such host"
	const pulled = "docker tag rabbitmq:4.4.2-management warren/rabbitmq:4.4"
	built := func(release, series string) string {
		return "RELEASE=" + release + " --build-arg SERIES=" + series + " --tag warren/rabbitmq:" + series
	}
	for name, test := range map[string]struct {
		env  []string
		want []string
	}{
		"a registry":                    {nil, []string{pulled}},
		"a registry and an older image": {[]string{"PRESENT=warren/rabbitmq:4.3"}, []string{pulled}},
		"the newest image":              {[]string{"PRESENT=warren/rabbitmq:4.4"}, nil},
		"only an older image":           {[]string{offline, "PRESENT=warren/rabbitmq:4.3"}, nil},
		"Debian has 4.3":                {[]string{offline, "IN_MIRROR=4.3.6-1"}, []string{built("forky", "4.3")}},
		"Debian has 4.4":                {[]string{offline, "IN_MIRROR=4.4.1-1"}, []string{built("forky", "4.4")}},
		"Debian has an unknown series": {
			[]string{offline, "IN_MIRROR=5.0.0-1", "IN_SNAPSHOT=4.3.6-1"}, []string{built("forky-snapshot", "4.3")},
		},
	} {
		p := newImageProject(t)
		output, err := p.buildImage("rabbitmq", test.env...)
		require.NoError(t, err, "%s: %s", name, output)
		tags := regexp.MustCompile(`docker tag .*|RELEASE=.* --tag \S+`).FindAllString(p.calls(), -1)
		assert.Equal(t, test.want, tags, name)
	}
}

func TestImageOfTheNextSeriesIsOfferedWithoutASnapshot(t *testing.T) {
	p := newImageProject(t)
	env := []string{"NO_PULL=1", "IN_MIRROR=4.4.1-1"}
	output, err := p.buildImage("rabbitmq:4.3", env...)
	require.Error(t, err)
	assert.Contains(t, output, "building a Debian base image requires Linux")
	assert.Contains(t, output, "use warren/rabbitmq:4.4 in the stack file")
	assert.NotContains(t, p.calls(), "docker build ")

	output, err = p.buildImage("rabbitmq:4.4", env...)
	require.NoError(t, err, output)
	assert.Contains(t, p.calls(), "RELEASE=forky --build-arg SERIES=4.4 --tag warren/rabbitmq:4.4")
}
