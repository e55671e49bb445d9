package deploy

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/topology"
)

// stateOfOne is the state of a stack on one engine.
const stateOfOne = `{"version": 3, "deployment": {"manifest": {}, "resources": [
	{"urn": "urn:pulumi:dev::warren::pulumi:index:Stash::owner", "type": "pulumi:index:Stash",
		"outputs": {"output": "0123"}},
	{"urn": "urn:pulumi:dev::warren::N$c::data", "type": "docker:index/volume:Volume", "outputs": {"name": "data1"}}]}}`

// engineWith is the address of an engine that has these volumes and no containers.
func engineWith(t *testing.T, volumes string) string {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case strings.HasSuffix(r.URL.Path, "/volumes"):
			_, _ = w.Write([]byte(`{"Volumes": [` + volumes + `]}`))
		case strings.HasSuffix(r.URL.Path, "/containers/json"), strings.HasSuffix(r.URL.Path, "/networks"):
			_, _ = w.Write([]byte(`[]`))
		}
	}))
	t.Cleanup(server.Close)
	return strings.Replace(server.URL, "http://", "tcp://", 1)
}

// A second, empty cluster would be made, or the state would forget a cluster that runs. Another clone's stack
// of the same name would lose its volumes.
func TestAStackOnAnotherMachineIsLeftAlone(t *testing.T) {
	const volume = `{"Name": "warren-dev-rabbit1-data", "Labels": {"warren.owner": "%s"}}`
	for name, c := range map[string]struct {
		volumes string
		lost    bool
		refused string
	}{
		"nothing is here":                        {refused: "`warren down --stack dev --lost`"},
		"its volumes are here":                   {volumes: fmt.Sprintf(volume, "0123")},
		"its volumes are here, without an owner": {volumes: `{"Name": "warren-dev-rabbit1-data"}`},
		"all is lost":                            {lost: true},
		"another clone's are here": {volumes: fmt.Sprintf(volume, "4567"),
			refused: "`warren pulumi stack rm dev --force --preserve-config`"},
		"another clone's are here, some without an owner": {
			volumes: `{"Name": "warren-dev-rabbit1-data"},` + fmt.Sprintf(volume, "4567"),
			refused: "from another state"},
		"all is lost, and another clone's are here": {volumes: fmt.Sprintf(volume, "4567"),
			lost: true, refused: "from another state"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv(topology.LostVariable, "")
			t.Setenv("DOCKER_HOST", engineWith(t, c.volumes))
			p := newProject(t, stateOfOne)
			s, printed := p.openWith("dev", Options{Lost: c.lost})
			err := s.Down(t.Context())
			if c.refused != "" {
				require.ErrorContains(t, err, c.refused)
				assert.NotContains(t, p.calls(), "pulumi destroy")
				output, err := p.up(Options{Lost: c.lost})
				require.Error(t, err)
				assert.Contains(t, output, strings.Replace(c.refused, "warren down", "warren up", 1))
				return
			}
			require.NoError(t, err, printed)
			assert.Contains(t, p.calls(), "pulumi destroy")
			assert.NotContains(t, p.calls(), "--lost")
		})
	}
}

// The last volume may be gone, and the state may not say so yet.
func TestAKilledDownGoesOn(t *testing.T) {
	t.Setenv(topology.LostVariable, "")
	t.Setenv("DOCKER_HOST", engineWith(t, ""))
	p := newProject(t, strings.Replace(stateOfOne, `"resources": [`, `"pending_operations": [{"type": "deleting",
		"resource": {"urn": "urn:pulumi:dev::warren::N$c::data"}}], "resources": [`, 1))
	s, printed := p.open("dev")
	require.NoError(t, s.Down(t.Context()), printed)
}

// The address of the engine may be encrypted, or in an environment of Pulumi's. Then this machine's engine
// tells nothing.
func TestAnEngineWhoseAddressCanNotBeReadIsNotLookedFor(t *testing.T) {
	for file, refused := range map[string]bool{
		"config: {warren:protect: false, docker:host: {secure: v1:abc}}": false,
		"{config: {warren:protect: false}, environment: [prod]}":         false,
		"config: {warren:protect: false}":                                true,
	} {
		t.Run(file, func(t *testing.T) {
			t.Setenv(topology.LostVariable, "")
			t.Setenv("DOCKER_HOST", engineWith(t, ""))
			p := newProject(t, stateOfOne)
			p.write("Pulumi.dev.yaml", file)
			s, _ := p.open("dev")
			assert.Equal(t, refused, s.Down(t.Context()) != nil)
		})
	}
}

// The program refuses a context too, but it does not run in a refresh and in `pulumi destroy`.
func TestAContextIsRefusedBeforePulumiFollowsIt(t *testing.T) {
	for name, c := range map[string]struct{ file, variable, remedy string }{
		"of the stack":       {"config: {docker:context: prod}", "", "run `pulumi config rm docker:context`"},
		"of the environment": {"config: {}", "prod", "run `unset DOCKER_CONTEXT`"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("DOCKER_CONTEXT", c.variable)
			p := newProject(t, interrupted)
			p.write("Pulumi.dev.yaml", c.file)
			s, _ := p.open("dev")
			require.ErrorContains(t, s.Down(t.Context()), c.remedy)
			output, err := p.up(Options{})
			require.Error(t, err)
			assert.Contains(t, output, c.remedy)
			assert.NotRegexp(t, "pulumi (refresh|destroy|up)", p.calls())
		})
	}
}
