package preflight

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/internal/plan"
	"warren/internal/rabbitmq/erlang"
	"warren/internal/tempnode"
	"warren/test/enginetest"
	"warren/topology"
	"warren/topology/stackconfig"
)

func TestMissingImagesArePulled(t *testing.T) {
	cluster, err := stackconfig.New(enginetest.Stack, topology.Config{Image: "rabbitmq:4.3"})
	require.NoError(t, err)
	// The image is missing, and nil means that pulling it succeeds.
	docker := &enginetest.Fake{MissingImages: map[string]error{"rabbitmq:4.3": nil}}
	var progress []string
	record := func(text string) { progress = append(progress, text) }
	require.NoError(t, PullImages(t.Context(), docker.Group(), cluster, record))
	assert.Empty(t, docker.MissingImages)
	assert.Equal(t, []string{"Pulling rabbitmq:4.3."}, progress)
}

func TestALocalImageIsATagOfTheOfficialImage(t *testing.T) {
	const local = "warren/rabbitmq:4.4"
	cluster, err := stackconfig.New(enginetest.Stack, topology.Config{Image: topology.LocalImage})
	require.NoError(t, err)
	var tags []string
	docker := &enginetest.Fake{
		MissingImages: map[string]error{local: nil, topology.OfficialImage: errors.New("dial tcp")},
		Handlers: map[string]http.HandlerFunc{
			"POST /images/" + topology.OfficialImage + "/tag": func(_ http.ResponseWriter, r *http.Request) {
				tags = append(tags, r.FormValue("repo")+":"+r.FormValue("tag"))
			},
		},
	}
	err = PullImages(t.Context(), docker.Group(), cluster, func(string) {})
	require.ErrorContains(t, err, "run `make images STACK=test`")
	require.ErrorContains(t, err, "the engine cannot reach")
	assert.Empty(t, tags)

	docker.MissingImages[topology.OfficialImage] = nil
	require.NoError(t, PullImages(t.Context(), docker.Group(), cluster, func(string) {}))
	assert.NotContains(t, docker.MissingImages, topology.OfficialImage)
	assert.Equal(t, []string{"docker.io/" + local}, tags)
}

func TestAStackWithTheDefaultImagesIsToldWhatToSetWithoutARegistry(t *testing.T) {
	cluster, err := stackconfig.New(enginetest.Stack, topology.Config{})
	require.NoError(t, err)
	docker := &enginetest.Fake{MissingImages: map[string]error{topology.OfficialImage: errors.New("dial tcp")}}
	err = PullImages(t.Context(), docker.Group(), cluster, func(string) {})
	assert.ErrorContains(t, err, "set warren:image to "+topology.LocalImage)
}

func TestEachImageThatCannotBePulledIsReportedOnce(t *testing.T) {
	config := topology.Config{
		Image: "rabbitmq:4.3", HAProxyImage: topology.LocalHAProxyImage, Hosts: threeHosts(),
	}
	cluster, err := stackconfig.New(enginetest.Stack, config)
	require.NoError(t, err)
	docker := &enginetest.Fake{MissingImages: map[string]error{
		"rabbitmq:4.3": errors.New("toomanyrequests: slow down"), topology.LocalHAProxyImage: nil,
	}}
	err = PullImages(t.Context(),
		engine.Group{docker.ClientFor("h1"), docker.ClientFor("h2"), docker.ClientFor("h3")}, cluster,
		func(string) {})
	var problems *Error
	require.ErrorAs(t, err, &problems)
	require.Len(t, problems.Problems, 2)
	assert.Contains(t, problems.Problems[0], "host h1, host h2, host h3: warren:image: the image rabbitmq:4.3 "+
		"cannot be pulled, because the rate limit of docker.io is exceeded")
	assert.Contains(t, problems.Problems[1], "host h1, host h2: the image warren/haproxy:3.2 is missing: run")
	assert.Contains(t, docker.MissingImages, topology.LocalHAProxyImage,
		"Warren's own image must not be pulled")
}

func TestOtherEnginesAreRefusedByName(t *testing.T) {
	cluster, err := stackconfig.New(enginetest.Stack, topology.Config{})
	require.NoError(t, err)
	for component, refusal := range map[string]string{
		"Podman Engine": "is Podman 5.8.0", "rootlesskit": "is rootless Docker",
	} {
		versionResponse := fmt.Sprintf(`{"Components": [{"Name": %q, "Version": "5.8.0"}]}`, component)
		docker := &enginetest.Fake{Handlers: map[string]http.HandlerFunc{"GET " +
			"/version": enginetest.RespondJSON(versionResponse)}}
		assert.ErrorContains(t, PullImages(t.Context(), docker.Group(), cluster, nil), refusal)
	}
}

// imageTestFixture is a deployed stack whose nodes have run the image "old", and whose image setting is
// "new:4.3".
type imageTestFixture struct {
	t    *testing.T
	live *LiveState
	ImageTest
	// otp maps each image to its Erlang/OTP version. tested lists the images on which the last call of deploy
	// ran the self-test.
	otp    map[string]int
	tested []string
	// versions maps each image to its RabbitMQ version.
	versions map[string]string
	// docker is the engine of every host. mu guards tested, because hosts are tested concurrently.
	docker *enginetest.Fake
	mu     sync.Mutex
}

func newImageTest(t *testing.T) *imageTestFixture {
	cluster, err := stackconfig.New(enginetest.Stack, topology.Config{Image: "new:4.3"})
	require.NoError(t, err)
	docker := &enginetest.Fake{Handlers: map[string]http.HandlerFunc{
		"GET /images/{name}/json": func(w http.ResponseWriter, r *http.Request) {
			fmt.Fprintf(w, `{"RootFS": {"Layers": [%q]}}`, r.PathValue("name"))
		},
	}}
	fixture := &imageTestFixture{t: t, otp: map[string]int{"old": 27, "new:4.3": 27}, live: &LiveState{
		Last: LastDeployment{Deployed: true, Series: "4.3"},
		Containers: map[ObjectKey]Container{{Name: "rabbit1"}: {Role: topology.RoleNode, Image: "old",
			HasRun: true}},
		inventory: inventory{volumes: map[ObjectKey]bool{{Name: "data"}: true}},
	}}
	fixture.docker = docker
	fixture.ImageTest = ImageTest{Engines: docker.Group(), Cluster: cluster, Test: fixture.selfTest}
	return fixture
}

func (fixture *imageTestFixture) selfTest(
	_ context.Context, _ *engine.Client, o tempnode.SelfTestOptions,
) (topology.SelfTest, error) {
	image := o.Image
	fixture.mu.Lock()
	defer fixture.mu.Unlock()
	fixture.tested = append(fixture.tested, image)
	return topology.SelfTest{
		ModulesVersion: erlang.Version(), RabbitMQ: fixture.versions[image], OTP: fixture.otp[image],
	}, nil
}

// deploy runs TestImage and stores its result, as a deployment does.
func (fixture *imageTestFixture) deploy() error {
	fixture.tested = nil
	result, err := fixture.live.TestImage(fixture.t.Context(), fixture.ImageTest)
	if err == nil {
		fixture.live.Last.SelfTest = result
	}
	return err
}

// The self-test checks Warren's Erlang code against a RabbitMQ image. Its result is reused until the image
// or that code changes.
func TestTheSelfTestRunsWhenTheImageOrWarrensErlangChanges(t *testing.T) {
	fixture := newImageTest(t)
	// The state pins the image "old" for the only engine, whose host name is empty.
	fixture.Pinned = map[string]string{"": "old"}
	require.NoError(t, fixture.deploy())
	// The image is tested twice: once as the image to deploy, and once to find the Erlang/OTP version of the
	// running nodes.
	assert.Equal(t, []string{"old", "old"}, fixture.tested,
		"only the pinned image must be tested")

	require.NoError(t, fixture.deploy())
	assert.Empty(t, fixture.tested, "nothing has changed")

	fixture.live.Last.SelfTest.ModulesVersion = "older"
	require.NoError(t, fixture.deploy())
	assert.Contains(t, fixture.tested, "old", "Warren has changed")

	fixture.Cluster.RabbitMQConf = "default_queue_type = quorum"
	require.NoError(t, fixture.deploy())
	assert.Contains(t, fixture.tested, "old", "the settings have changed")

	// With this variable, the image that the tag points to is deployed instead of the pinned image.
	t.Setenv(topology.UpgradeVariable, "1")
	require.NoError(t, fixture.deploy())
	assert.Contains(t, fixture.tested, "new:4.3", "an upgrade must test the image that the tag points to")
}

func TestChangesOfOTPAreChecked(t *testing.T) {
	for _, test := range []struct {
		// running is the Erlang/OTP version of the existing nodes, and next is that of the new image.
		running, next int
		// release is the RabbitMQ version in the new image.
		release, refusal string
	}{
		{26, 27, "4.3.5", ""},
		{28, 29, "4.3.5", ""},
		{29, 27, "4.3.9", "does not support going back to OTP 27"},
		{27, 28, "4.3.5", "does not support a rolling upgrade from Erlang/OTP 27 to 28"},
		{27, 28, "4.3.6", ""},
		{27, 29, "4.3.6", "does not support a rolling upgrade from Erlang/OTP 27 to 29"},
		{27, 29, "4.3.9", ""},
		{27, 29, "4.4.2", ""},
		{24, 27, "4.3.9", "cannot form a cluster"},
	} {
		fixture := newImageTest(t)
		fixture.versions = map[string]string{"new:4.3": test.release}
		fixture.otp = map[string]int{"old": test.running, "new:4.3": test.next}
		if test.refusal == "" {
			assert.NoError(t, fixture.deploy(), test)
		} else {
			assert.ErrorContains(t, fixture.deploy(), test.refusal)
		}
	}

	// The last deployment recorded a self-test with OTP 29, but the nodes have only run OTP 27, which is also
	// the version of the new image. While the containers exist, the new image is compared with their version,
	// and is accepted. If only the volumes are left, it is compared with the recorded version, and is refused.
	fixture := newImageTest(t)
	fixture.live.Last.SelfTest.OTP = 29
	require.NoError(t, fixture.deploy(), "the last deployment failed before a node ran its image")
	fixture = newImageTest(t)
	fixture.live.Last.SelfTest.OTP = 29
	fixture.live.Containers = nil
	assert.ErrorContains(t, fixture.deploy(), "going back to OTP 27", "only the volumes are left")
}

func TestAnOlderPatchReleaseIsRefused(t *testing.T) {
	report := func(version string) func(*imageTestFixture) {
		return func(f *imageTestFixture) {
			f.live.Observed.Nodes = []plan.Node{{Name: "rabbit@rabbit2", Version: plan.Known(version)}}
		}
	}
	onlyVolumes := func(f *imageTestFixture) {
		f.live.Containers = nil
		f.live.Last.SelfTest.RabbitMQ = "4.3.10"
	}
	for name, test := range map[string]struct {
		// old is the version that rabbit1's container has run, and next is the version in the new image.
		old, next string
		arrange   func(*imageTestFixture)
		// variable is an environment variable to set.
		variable string
		refused  bool
	}{
		"an upgrade":  {old: "4.3.9", next: "4.3.10"},
		"a downgrade": {old: "4.3.10", next: "4.3.9", refused: true},
		"a downgrade with --upgrade": {
			old: "4.3.10", next: "4.3.9", variable: topology.UpgradeVariable, refused: true,
		},
		"a downgrade without checks": {
			old: "4.3.10", next: "4.3.9", variable: topology.SkipValidationVariable,
		},
		"an unusual version":    {old: "4.3.10", next: "vendor.4.3.10"},
		"an upgrade is resumed": {old: "4.3.9", next: "4.3.10", arrange: report("4.3.10")},
		"an upgrade is reverted": {
			old: "4.3.9", next: "4.3.9", arrange: report("4.3.10"), refused: true,
		},
		"only the series is known":  {old: "4.3.0-rc.1", next: "4.3.0-rc.1", arrange: report("4.3")},
		"only the volumes are left": {next: "4.3.9", arrange: onlyVolumes, refused: true},
		"an older backup is restored": {
			next: "4.3.9", arrange: onlyVolumes, variable: topology.RestoringVariable,
		},
		"an upgrade that no node has run is reverted": {old: "4.3.9", next: "4.3.9",
			arrange: func(f *imageTestFixture) { f.live.Last.SelfTest.RabbitMQ = "4.3.10" }},
		"an upgrade that was never recorded is reverted": {old: "4.3.9", next: "4.3.9", refused: true,
			arrange: func(f *imageTestFixture) {
				require.NoError(f.t, f.deploy())
				report("4.3.10")(f)
			}},
	} {
		t.Run(name, func(t *testing.T) {
			fixture := newImageTest(t)
			fixture.versions = map[string]string{"old": test.old, "new:4.3": test.next}
			if test.arrange != nil {
				test.arrange(fixture)
			}
			if test.variable != "" {
				t.Setenv(test.variable, "1")
			}
			if test.refused {
				assert.ErrorContains(t, fixture.deploy(), "RabbitMQ cannot be downgraded")
			} else {
				assert.NoError(t, fixture.deploy())
			}
		})
	}
}

func TestANewHostMustHaveTheVersionOfTheOtherHosts(t *testing.T) {
	fixture := newImageTest(t)
	fixture.Engines = engine.Group{fixture.docker.ClientFor("h1"), fixture.docker.ClientFor("h4")}
	fixture.Pinned = map[string]string{"h1": "old"}
	fixture.versions = map[string]string{"old": "4.3.6", "new:4.3": "4.3.7"}
	require.ErrorContains(t, fixture.deploy(), "RabbitMQ 4.3.6 on host h1, but 4.3.7 on host h4")

	fixture.versions["new:4.3"] = "4.3.6"
	require.NoError(t, fixture.deploy(), "another build of the same version")

	fixture.versions["new:4.3"] = "4.3.7"
	fixture.live.Last.SelfTest = topology.SelfTest{}
	t.Setenv(topology.UpgradeVariable, "1")
	require.NoError(t, fixture.deploy(), "all hosts are upgraded")
}
