package component

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pulumi/pulumi/sdk/v3/go/common/resource"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/infra/preflight"
	"warren/internal/engine"
	"warren/internal/plan"
	"warren/test/enginetest"
	"warren/test/pulumitest"
	"warren/topology"
	"warren/topology/stackconfig"
)

func TestResources(t *testing.T) {
	r := declare(t, &enginetest.Fake{}, topology.Config{Nodes: topology.NodesConfig{Count: 5}})

	assert.ElementsMatch(t, []string{"network"}, mapKeys(r.OfType(pulumitest.Network)))
	assert.ElementsMatch(t, []string{"rabbitmq-image", "haproxy-image"}, mapKeys(r.OfType(pulumitest.Image)))
	assert.ElementsMatch(t, []string{
		"rabbit1-data", "rabbit2-data", "rabbit3-data", "rabbit4-data", "rabbit5-data", "haproxy-config",
	}, mapKeys(r.OfType(pulumitest.Volume)))
	assert.ElementsMatch(t, []string{
		"rabbit1", "rabbit2", "rabbit3", "rabbit4", "rabbit5",
		"rabbit1-join", "rabbit2-join", "rabbit3-join",
		"rabbit4-join", "rabbit5-join",
		"haproxy", "haproxy-config", "reconcile", "node-template",
	}, mapKeys(r.OfType(pulumitest.Container)))
}

func TestComponents(t *testing.T) {
	r := declare(t, &enginetest.Fake{}, topology.Config{})

	parents := map[string]string{}
	for _, res := range r.Resources {
		if res.Type != "pulumi:pulumi:Stack" {
			parents[res.Type+" "+res.Name] = res.Parent
		}
	}
	assert.Equal(t, "warren-test", parents["warren:index:Cluster test"])
	assert.Equal(t, "test", parents["warren:index:LoadBalancer haproxy"])
	assert.Equal(t, "test", parents["warren:index:Node rabbit1"])
	assert.Equal(t, "rabbit1", parents[pulumitest.Volume+" rabbit1-data"])
	assert.Equal(t, "rabbit1", parents[pulumitest.Container+" rabbit1"])
	assert.Equal(t, "rabbit1", parents[pulumitest.Container+" rabbit1-join"])
	assert.Equal(t, "haproxy", parents[pulumitest.Container+" haproxy"])
	assert.Equal(t, "haproxy", parents[pulumitest.Container+" haproxy-config"])
	assert.Equal(t, "test", parents[pulumitest.Container+" reconcile"])
}

func TestPhysicalNamesContainTheStackName(t *testing.T) {
	r := declare(t, &enginetest.Fake{}, topology.Config{})

	for _, typ := range []string{pulumitest.Network, pulumitest.Volume, pulumitest.Container} {
		for _, res := range r.OfType(typ) {
			physical := res.Inputs["name"].StringValue()
			hasPrefix := physical == "warren-test" || strings.HasPrefix(physical, "warren-test-")
			assert.Truef(t, hasPrefix, "%s is named %s", res.Name, physical)
		}
	}
	assert.Equal(t, "warren-test-rabbit2",
		r.OfType(pulumitest.Container)["rabbit2"].Inputs["name"].StringValue())
	assert.Equal(t, "rabbit2", r.OfType(pulumitest.Container)["rabbit2"].Inputs["hostname"].StringValue())
}

func TestNodesStartTogetherInANewCluster(t *testing.T) {
	r := declare(t, &enginetest.Fake{}, topology.Config{})

	for _, res := range r.OfType(pulumitest.Container) {
		for _, other := range res.DependsOn {
			assert.Falsef(t, strings.HasSuffix(other, "-join") && res.Name != "reconcile",
				"%s waits for %s", res.Name, other)
		}
	}
}

func TestNodesOfAServingClusterAreChangedOneByOne(t *testing.T) {
	r := declare(t, servingEngine(), topology.Config{})

	containers := r.OfType(pulumitest.Container)
	assert.NotContains(t, containers["rabbit1"].DependsOn, "rabbit3-join")
	assert.Contains(t, containers["rabbit2"].DependsOn, "rabbit1-join")
	assert.Contains(t, containers["rabbit3"].DependsOn, "rabbit2-join")
	for i := 1; i <= 3; i++ {
		assert.Contains(t, containers[fmt.Sprintf("rabbit%d-join", i)].DependsOn, fmt.Sprintf("rabbit%d", i))
	}
	assert.Contains(t, containers["reconcile"].DependsOn, "rabbit3-join",
		"the reconcile job must wait for the last node")
	assert.NotContains(t, strings.Join(containers["haproxy"].PropertyDependencies, " "), "rabbit",
		"the load balancer must not be replaced because of a node")
}

func TestTheReconcileJobAndTheLoadBalancerComeAfterTheNodes(t *testing.T) {
	for _, docker := range []*enginetest.Fake{{}, servingEngine()} {
		containers := declare(t, docker, topology.Config{}).OfType(pulumitest.Container)
		assert.Subset(t, containers["haproxy"].DependsOn, []string{"rabbit1", "rabbit2", "rabbit3"})
		assert.Subset(t, containers["reconcile"].DependsOn,
			[]string{"rabbit1-join", "rabbit2-join", "rabbit3-join"})
	}
}

// Replacing a node's volume also replaces the node's container, and a node counts as a member as soon as it
// has a volume. In a rolling restart, each volume must therefore wait until the previous node has joined.
func TestVolumesWaitForThePreviousNode(t *testing.T) {
	volumes := declare(t, servingEngine(),
		topology.Config{Nodes: topology.NodesConfig{Count: 5}}).OfType(pulumitest.Volume)
	assert.Contains(t, volumes["rabbit3-data"].DependsOn, "rabbit2-join")
	assert.Contains(t, volumes["rabbit4-data"].DependsOn, "rabbit3-join")
	assert.Contains(t, volumes["rabbit5-data"].DependsOn, "rabbit4-join")
}

func TestAllResourcesHaveOwnerAndStackLabels(t *testing.T) {
	r := declare(t, &enginetest.Fake{}, topology.Config{})
	for _, typ := range []string{pulumitest.Network, pulumitest.Volume, pulumitest.Container} {
		for name, res := range r.OfType(typ) {
			assert.Equalf(t, "0123", res.Labels()[topology.LabelOwner], "%s %s", typ, name)
			assert.Equalf(t, enginetest.Stack, res.Labels()[topology.LabelStack], "%s %s", typ, name)
		}
	}
}

// Version 3.x of the Docker provider removes a stopped container that has mustRun set, even during a
// preview. Warren therefore leaves mustRun unset. To make Pulumi replace a stopped container, it increments
// the number in the container's generation label.
func TestStoppedContainersAreReplacedByTheProgramNotByTheProvider(t *testing.T) {
	docker := servingEngine()
	docker.Containers[1].State, docker.Containers[1].Status = "exited", "Exited (0) 1 minute ago"
	for i := range docker.Containers {
		docker.Containers[i].Labels[topology.LabelGeneration] = "1"
	}
	containers := declare(t, docker, topology.Config{}).OfType(pulumitest.Container)
	for name, c := range containers {
		assert.Falsef(t, c.Inputs["mustRun"].BoolValue(), name)
	}
	assert.Equal(t, "1", containers["rabbit1"].Labels()[topology.LabelGeneration])
	assert.Equal(t, "2", containers["rabbit2"].Labels()[topology.LabelGeneration])
}

// A node whose container is created while the stack already has data must never form a new cluster.
func TestNodesAddedToAStackWithDataCannotFormANewCluster(t *testing.T) {
	// possibleFounders returns the nodes that would be allowed to form a new cluster, in a stack of count
	// nodes.
	possibleFounders := func(docker *enginetest.Fake, count int) (founders []string) {
		config := topology.Config{Nodes: topology.NodesConfig{Count: count}}
		for name, c := range declare(t, docker, config).OfType(pulumitest.Container) {
			if c.Labels()[topology.LabelRole] == topology.RoleNode && c.Labels()[topology.LabelHadData] == "false" {
				founders = append(founders, name)
			}
		}
		return founders
	}
	assert.ElementsMatch(t, []string{"rabbit1", "rabbit2", "rabbit3"}, possibleFounders(&enginetest.Fake{}, 3))
	assert.ElementsMatch(t, []string{"rabbit1", "rabbit2", "rabbit3"}, possibleFounders(servingEngine(), 5),
		"existing containers keep their label")
	docker := servingEngine()
	docker.Containers = docker.Containers[:2]
	assert.ElementsMatch(t, []string{"rabbit1", "rabbit2"}, possibleFounders(docker, 3), "rabbit3 is recreated")
}

func TestNoInputRevealsASecret(t *testing.T) {
	r := declare(t, &enginetest.Fake{}, topology.Config{
		RabbitMQConf:   "auth_ldap.dn_lookup_bind.password = s3cret-line",
		AdvancedConfig: map[string]string{"rabbitmq_auth_backend_ldap": `{other_bind, {"cn", "s3cret-term"}}`},
	})

	uploaded := 0
	for _, res := range r.Resources {
		for key, value := range res.Inputs {
			// Uploads are not shown by `docker inspect`, but those with secrets must be encrypted in the state.
			if key == "uploads" {
				for _, upload := range value.ArrayValue() {
					content := upload.ObjectValue()["content"]
					if strings.Contains(fmt.Sprint(pulumitest.Plain(content)), "s3cret") {
						uploaded++
						assert.Truef(t, content.IsSecret(), "%s of %s", upload.ObjectValue()["file"].StringValue(), res.Name)
					}
				}
				continue
			}
			assert.NotContainsf(t, fmt.Sprint(pulumitest.Plain(value)), "s3cret", "%s of %s", key, res.Name)
		}
	}
	// The 17 files with secrets are the Erlang cookie on the three nodes and the node template (4), on the join
	// jobs (3) and on the reconcile job (1), haproxy.cfg (1), and two configuration files on each node and on
	// the node template (2*4).
	assert.Equal(t, 4+3+1+1+2*4, uploaded,
		"wrong number of uploaded files that contain a secret")
}

func TestUploads(t *testing.T) {
	r := declare(t, &enginetest.Fake{}, topology.Config{})

	assert.Equal(t, map[string]string{
		"/etc/rabbitmq/rabbitmq.conf":   "0444",
		"/etc/rabbitmq/advanced.config": "0444",
		"/etc/rabbitmq/enabled_plugins": "0444",
		"/etc/warren/erlang.cookie":     "0400",
		"/etc/warren/definitions.json":  "0400",
		"/etc/warren/agent":             "0555",
	}, r.OfType(pulumitest.Container)["rabbit1"].Permissions())
	assert.Equal(t, map[string]string{
		"/etc/warren/erlang.cookie":    "0400",
		"/etc/warren/definitions.json": "0400",
		"/etc/warren/agent":            "0555",
	}, r.OfType(pulumitest.Container)["rabbit1-join"].Permissions())
	assert.Equal(t, map[string]string{
		"/etc/warren/erlang.cookie": "0400",
		"/etc/warren/agent":         "0555",
	}, r.OfType(pulumitest.Container)["reconcile"].Permissions())
	assert.Equal(t, map[string]string{
		"/etc/warren/serve-haproxy": "0555",
	}, r.OfType(pulumitest.Container)["haproxy"].Permissions())
	assert.Equal(t, map[string]string{
		"/etc/warren/haproxy.cfg":   "0400",
		"/etc/warren/offer-haproxy": "0555",
	}, r.OfType(pulumitest.Container)["haproxy-config"].Permissions())

	for _, name := range []string{"rabbit1", "rabbit1-join", "reconcile"} {
		for _, upload := range pulumitest.Array(r.OfType(pulumitest.Container)[name].Inputs["uploads"]) {
			if u := upload.ObjectValue(); u["file"].StringValue() == topology.AgentPath {
				assert.Equal(t, testAgent.Source, u["source"].StringValue())
				assert.False(t, u["content"].HasValue(), "the agent binary must not be stored in Pulumi's state")
			}
		}
	}
}

func TestPortsAreBound(t *testing.T) {
	r := declare(t, &enginetest.Fake{}, topology.Config{BindAddress: "192.0.2.7", TLS: topology.TLSOff})

	published := map[string][]float64{}
	for _, res := range r.OfType(pulumitest.Container) {
		for _, port := range pulumitest.Array(res.Inputs["ports"]) {
			assert.Equalf(t, "192.0.2.7", port.ObjectValue()["ip"].StringValue(), res.Name)
			published[res.Name] = append(published[res.Name], port.ObjectValue()["external"].NumberValue())
		}
	}
	assert.Equal(t, map[string][]float64{
		"rabbit1": {5673, 15673}, "rabbit2": {5674, 15674}, "rabbit3": {5675, 15675},
		"haproxy": {5672, 15672, 8404},
	}, published)
}

// Jobs have no restart policy. If a job ran again when the Docker engine restarts, it would undo an
// operator's manual changes.
func TestOnlyADeploymentRunsJobs(t *testing.T) {
	containers := declare(t, &enginetest.Fake{}, topology.Config{}).OfType(pulumitest.Container)
	for _, job := range []string{"rabbit2-join", "reconcile", "haproxy-config"} {
		assert.False(t, containers[job].Inputs.HasValue("restart"), job)
	}
	assert.Equal(t, "rabbit2-id", containers["rabbit2-join"].Labels()[topology.LabelNodeContainer],
		"the join job must run again when its node gets a new container")
}

// A failed job must fail the whole Pulumi program. Pulumi only deletes removed nodes if the program
// succeeds, even with --continue-on-error, so the failure keeps their data.
func TestAJobThatFailsFailsTheProgram(t *testing.T) {
	docker := &enginetest.Fake{States: []enginetest.State{{Exited: true, ExitCode: 1}}}
	r := &pulumitest.Recorder{}
	err := pulumi.RunErr(func(ctx *pulumi.Context) error {
		_, err := newCluster(ctx, "c", ClusterArgs{}, docker)
		return err
	}, pulumitest.WithRecorder(r))
	require.ErrorIs(t, err, ErrReported)
	// The resource that protects the stack must not be declared after the failure.
	assert.NotContains(t, r.OfType(pulumitest.Stash), "c-"+topology.ProtectResource)
}

func TestTheNodeTemplateMatchesARealNodeButHasNoNetworkOrData(t *testing.T) {
	containers := declare(t, &enginetest.Fake{}, topology.Config{}).OfType(pulumitest.Container)
	template, node := containers["node-template"], containers["rabbit1"]
	assert.Contains(t, node.DependsOn, "node-template")
	assert.Equal(t, node.Permissions(), template.Permissions())
	for _, key := range []resource.PropertyKey{"image", "memory", "ulimits", "logDriver", "logOpts"} {
		assert.Equal(t, node.Inputs[key], template.Inputs[key], key)
	}
	assert.Equal(t, "none", template.Inputs["networkMode"].StringValue())
	assert.False(t, template.Inputs.HasValue("volumes") || template.Inputs.HasValue("ports"))
}

func TestAnEngineWithoutSwapLimitsGetsTheValueThatItStores(t *testing.T) {
	r := runProgram(t, func(ctx *pulumi.Context) error {
		_, err := newCluster(ctx, "orders", ClusterArgs{PlainNames: true}, &enginetest.Fake{NoSwapLimit: true})
		return err
	})
	containers := r.OfType(pulumitest.Container)
	require.True(t, containers["rabbit1"].Inputs.HasValue("memory"))
	for name, c := range containers {
		if c.Inputs.HasValue("memory") {
			assert.Equal(t, -1.0, c.Inputs["memorySwap"].NumberValue(), name)
		}
	}
}

func TestMemoryLimit(t *testing.T) {
	r := declare(t, &enginetest.Fake{}, topology.Config{MemoryLimit: "512MiB"})
	node := r.OfType(pulumitest.Container)["rabbit1"].Inputs
	assert.Equal(t, 512.0, node["memory"].NumberValue())
	assert.Equal(t, 512.0, node["memorySwap"].NumberValue())

	unlimited := topology.Config{MemoryLimit: "none", MemoryHighWatermark: 0.2}
	node = declare(t, &enginetest.Fake{}, unlimited).OfType(pulumitest.Container)["rabbit1"].Inputs
	assert.False(t, node.HasValue("memory"))
	assert.False(t, node.HasValue("memorySwap"))
}

func TestNodesRestartWithTheEngine(t *testing.T) {
	r := declare(t, &enginetest.Fake{}, topology.Config{})
	for _, name := range []string{"rabbit1", "haproxy"} {
		assert.Equal(t, "unless-stopped", r.OfType(pulumitest.Container)[name].Inputs["restart"].StringValue())
	}
}

// The agents run RabbitMQ's command-line tools, which are slow on a busy machine if their schedulers spin.
func TestCommandLineToolsDoNotBusyWait(t *testing.T) {
	containers := declare(t, &enginetest.Fake{}, topology.Config{}).OfType(pulumitest.Container)
	for _, name := range []string{"rabbit1", "rabbit1-join", "reconcile"} {
		assert.Contains(t, pulumitest.Plain(containers[name].Inputs["envs"]),
			"RABBITMQ_CTL_ERL_ARGS=+sbwt none +sbwtdcpu none +sbwtdio none +P 4096 +Q 1024 +S 1:1", name)
	}
}

// desiredStateOf returns the desired state that is passed to the agent in a container.
func desiredStateOf(t *testing.T, container string, config topology.Config) (desired plan.Desired) {
	t.Helper()
	r := declare(t, &enginetest.Fake{}, config)
	for _, variable := range r.OfType(pulumitest.Container)[container].Inputs["envs"].ArrayValue() {
		if name, text, _ := strings.Cut(variable.StringValue(), "="); name == topology.DesiredVariable {
			require.NoError(t, json.Unmarshal([]byte(text), &desired))
			return desired
		}
	}
	t.Fatal("the container has no environment variable with the desired state")
	return desired
}

// The agent of a RAM node must be given the node's type. Otherwise the node could form a new cluster, in
// which it would become a disc node.
func TestARAMNodeIsGivenItsType(t *testing.T) {
	desired := desiredStateOf(t, "rabbit2", topology.Config{
		Image: "rabbitmq:3.10", NodeTypes: map[string]topology.NodeType{"rabbit2": topology.RAM},
	})
	require.Len(t, desired.Nodes, 3)
	assert.Equal(t, topology.RAM, desired.Nodes[1].Type)
}

// Agents need the addresses of the load balancers in order to export the expiry times of the load
// balancers' certificates to Prometheus. rabbit1 reaches the load balancer on its own host by name, and the
// other one by its host's address.
func TestAgentsAreGivenTheLoadBalancersWithCertificates(t *testing.T) {
	assert.Equal(t, map[string]string{"haproxy-h1": "haproxy", "haproxy-h2": "192.0.2.2"},
		desiredStateOf(t, "rabbit1", topology.Config{Hosts: threeHosts(), TLS: topology.TLSOptional}).LoadBalancers)
	assert.Empty(t, desiredStateOf(t, "rabbit1", topology.Config{}).LoadBalancers,
		"there are no certificates without TLS")
}

func TestNodesAreLabeledWithTheirSeries(t *testing.T) {
	r := declare(t, &enginetest.Fake{}, topology.Config{})
	assert.Equal(t, "4.4", r.OfType(pulumitest.Container)["rabbit1"].Labels()[topology.LabelSeries])
}

// servingEngine returns a fake engine that runs a healthy three-node cluster.
func servingEngine() *enginetest.Fake {
	return &enginetest.Fake{VolumeCount: 3, Containers: enginetest.Nodes("healthy", "healthy", "healthy")}
}

// enginesFor returns a client of the fake engine for each host of a cluster.
func enginesFor(cluster *topology.Cluster, docker *enginetest.Fake) engine.Group {
	var engines engine.Group
	for _, name := range cluster.HostNames() {
		engines = append(engines, docker.ClientFor(name))
	}
	return engines
}

// declare declares a cluster on a fake engine, with the resource names that Warren's own program uses.
func declare(t *testing.T, docker *enginetest.Fake, config topology.Config) *pulumitest.Recorder {
	t.Helper()
	cluster, err := stackconfig.New(enginetest.Stack, config)
	require.NoError(t, err)
	engines := enginesFor(cluster, docker)
	live, err := preflight.Observe(t.Context(), engines, cluster, preflight.LastDeployment{})
	require.NoError(t, err)
	return declareWithState(t, cluster, engines, live)
}

// declareWithState declares a cluster for a given live state, skipping the preflight checks.
func declareWithState(
	t *testing.T, cluster *topology.Cluster, engines engine.Group, live *preflight.LiveState,
) *pulumitest.Recorder {
	t.Helper()
	d := &deployment{
		componentName: cluster.Stack, args: ClusterArgs{PlainNames: true}, getAgentBinary: getTestAgent,
		Topology: cluster, Engines: engines, Live: live, Owner: "0123",
		Secrets: topology.Secrets{AdminPassword: "s3cret-a", StatsPassword: "s3cret-s", ErlangCookie: "s3cretc"},
	}
	return runProgram(t, func(ctx *pulumi.Context) error {
		require.NoError(t, d.register(ctx))
		require.NoError(t, d.prepareCertificates(ctx, time.Now()))
		require.NoError(t, d.prepare(ctx))
		return d.declare(ctx)
	})
}

// runProgram runs a Pulumi program and returns a recorder with the resources that it declared.
func runProgram(t *testing.T, program pulumi.RunFunc) *pulumitest.Recorder {
	t.Helper()
	r := &pulumitest.Recorder{}
	require.NoError(t, pulumi.RunErr(program, pulumitest.WithRecorder(r)))
	return r
}

// mapKeys returns the keys of a map in no particular order.
func mapKeys[V any](m map[string]V) []string { return slices.Collect(maps.Keys(m)) }

func TestTheOrganizationIsRecordedWithoutChangingTheNodes(t *testing.T) {
	deployIn := func(organization string) (*pulumitest.Recorder, *Cluster) {
		r := &pulumitest.Recorder{}
		var cluster *Cluster
		require.NoError(t, pulumi.RunErr(func(ctx *pulumi.Context) (err error) {
			cluster, err = newCluster(ctx, enginetest.Stack, *parseStackArgs(nil), &enginetest.Fake{})
			return err
		}, pulumi.WithMocksWithOrganization(organization, "warren", enginetest.Stack, r)))
		return r, cluster
	}
	environment := func(r *pulumitest.Recorder, container string) string {
		return r.OfType(pulumitest.Container)[container].Inputs["envs"].String()
	}

	_, selfManaged := deployIn("organization")
	assert.NotContains(t, selfManaged.Outputs, "organization")

	r, inCloud := deployIn("acme")
	assert.Contains(t, inCloud.Outputs, "organization")
	assert.Contains(t, environment(r, "reconcile"), `"acme/test"`)
	assert.NotContains(t, environment(r, "rabbit1"), "acme")
}
