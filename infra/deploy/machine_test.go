package deploy

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/test/fakeproject"
	"warren/topology"
)

// singleEngineState is the state of a stack on one engine. Its owner is 0123, which is the value of the
// warren.owner label on the volumes that belong to this state.
const singleEngineState = `{"version": 3, "deployment": {"manifest": {}, "resources": [
	{"urn": "urn:pulumi:dev::warren::pulumi:index:Stash::owner", "type": "pulumi:index:Stash",
		"outputs": {"output": "0123"}},
	{"urn": "urn:pulumi:dev::warren::N$c::data", "type": "docker:index/volume:Volume", "outputs": {"name": "data1"}}]}}`

// On the wrong machine, `warren up` would create a second, empty cluster, and `warren down` would remove a
// running cluster from the state. If another clone has a stack with the same name on that machine, its
// volumes would be deleted.
func TestAStackOnAnotherMachineIsLeftAlone(t *testing.T) {
	const volumeFormat = `{"Name": "warren-dev-rabbit1-data", "Labels": {"warren.owner": "%s"}}`
	for name, c := range map[string]struct {
		// volumes is the JSON of the engine's volumes, and lost is the --lost flag.
		volumes string
		lost    bool
		wantErr string
	}{
		"no volumes":               {wantErr: "`warren down --stack dev --lost`"},
		"own volumes":              {volumes: fmt.Sprintf(volumeFormat, "0123")},
		"volumes without an owner": {volumes: `{"Name": "warren-dev-rabbit1-data"}`},
		"declared lost":            {lost: true},
		"volumes of another clone": {volumes: fmt.Sprintf(volumeFormat, "4567"),
			wantErr: "`warren pulumi stack rm dev --force --preserve-config`"},
		"volumes of another clone and volumes without an owner": {
			volumes: `{"Name": "warren-dev-rabbit1-data"},` + fmt.Sprintf(volumeFormat, "4567"),
			wantErr: "from another state"},
		"declared lost, with volumes of another clone": {volumes: fmt.Sprintf(volumeFormat, "4567"),
			lost: true, wantErr: "from another state"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv(topology.LostVariable, "")
			p := newProject(t, singleEngineState)
			t.Setenv("DOCKER_HOST", fakeproject.StartEngineWithVolumes(t, c.volumes))
			s, output := p.openWith("dev", Options{Lost: c.lost})
			err := s.Down(t.Context())
			if c.wantErr != "" {
				require.ErrorContains(t, err, c.wantErr)
				assert.NotContains(t, p.Calls(), "pulumi stack rm")
				output, err := p.up(Options{Lost: c.lost})
				require.Error(t, err)
				assert.Contains(t, output, strings.Replace(c.wantErr, "warren down", "warren up", 1))
				return
			}
			require.NoError(t, err, output)
			assert.Contains(t, p.Calls(), "pulumi stack rm")
			assert.NotContains(t, p.Calls(), "--lost")
		})
	}
}

// A `pulumi destroy` that is killed may have deleted the last volume without recording that in the state. The
// next run finds an engine without volumes, and must not conclude that it is on the wrong machine.
func TestDownResumesAfterBeingKilled(t *testing.T) {
	t.Setenv(topology.LostVariable, "")
	p := newProject(t, strings.Replace(singleEngineState, `"resources": [`, `"pending_operations": [{"type": "deleting",
		"resource": {"urn": "urn:pulumi:dev::warren::N$c::data"}}], "resources": [`, 1))
	s, output := p.open("dev")
	require.NoError(t, s.Down(t.Context()), output)
}

// The engine's address may be encrypted, or set in a Pulumi environment. In that case, the volumes on this
// machine's engine are irrelevant.
func TestMachineCheckAsksPulumiForTheEngineAddress(t *testing.T) {
	for file, wantRefusal := range map[string]bool{
		"config: {warren:protect: false, docker:host: {secure: v1:abc}}": false,
		"{config: {warren:protect: false}, environment: [prod]}":         false,
		"config: {warren:protect: false}":                                true,
	} {
		t.Run(file, func(t *testing.T) {
			t.Setenv(topology.LostVariable, "")
			p := newProject(t, singleEngineState)
			p.Write("Pulumi.dev.yaml", file)
			s, _ := p.open("dev")
			require.Error(t, s.Down(t.Context()), "a check that cannot read the address has not passed")
			address := fakeproject.StartEngineWithVolumes(t, `{"Name": "warren-dev-rabbit1-data"}`)
			p.FakePulumi(`[[ $* != "config get "* ]] || echo '{"value": "` + address + `"}'`)
			assert.Equal(t, wantRefusal, s.Down(t.Context()) != nil)
		})
	}
}

// The Pulumi program also refuses a Docker context, but it does not run during a refresh or a destroy.
func TestDockerContextIsRefusedBeforePulumiUsesIt(t *testing.T) {
	for name, c := range map[string]struct{ file, variable, remedy string }{
		"set in the stack file":  {"config: {docker:context: prod}", "", "run `pulumi config rm docker:context`"},
		"set in the environment": {"config: {}", "prod", "run `unset DOCKER_CONTEXT`"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("DOCKER_CONTEXT", c.variable)
			p := newProject(t, interruptedState)
			p.Write("Pulumi.dev.yaml", c.file)
			s, _ := p.open("dev")
			require.ErrorContains(t, s.Down(t.Context()), c.remedy)
			output, err := p.up(Options{})
			require.Error(t, err)
			assert.Contains(t, output, c.remedy)
			assert.NotRegexp(t, "pulumi (refresh|stack rm|up)", p.Calls())
		})
	}
}
