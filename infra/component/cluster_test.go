package component

import (
	"encoding/json"
	"errors"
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

	assert.ElementsMatch(t, []string{"network"}, names(r.Of(pulumitest.Network)))
	assert.ElementsMatch(t, []string{"rabbitmq-image", "haproxy-image"}, names(r.Of(pulumitest.Image)))
	assert.ElementsMatch(t, []string{
		"rabbit1-data", "rabbit2-data", "rabbit3-data", "rabbit4-data", "rabbit5-data", "haproxy-config",
	}, names(r.Of(pulumitest.Volume)))
	assert.ElementsMatch(t, []string{
		"rabbit1", "rabbit2", "rabbit3", "rabbit4", "rabbit5",
		"rabbit1-join", "rabbit2-join", "rabbit3-join",
		"rabbit4-join", "rabbit5-join",
		"haproxy", "haproxy-config", "reconcile", "trial",
	}, names(r.Of(pulumitest.Container)))
}

func TestComponents(t *testing.T) {
	r := declare(t, &enginetest.Fake{}, topology.Config{})

	parents := map[string]string{}
	for _, d := range r.Resources {
		if d.Type != "pulumi:pulumi:Stack" {
			parents[d.Type+" "+d.Name] = d.Parent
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

func TestPhysicalNamesCarryTheStack(t *testing.T) {
	r := declare(t, &enginetest.Fake{}, topology.Config{})

	for _, typ := range []string{pulumitest.Network, pulumitest.Volume, pulumitest.Container} {
		for _, d := range r.Of(typ) {
			physical := d.Inputs["name"].StringValue()
			carries := physical == "warren-test" || strings.HasPrefix(physical, "warren-test-")
			assert.Truef(t, carries, "%s is named %s", d.Name, physical)
		}
	}
	assert.Equal(t, "warren-test-rabbit2", r.Of(pulumitest.Container)["rabbit2"].Inputs["name"].StringValue())
	assert.Equal(t, "rabbit2", r.Of(pulumitest.Container)["rabbit2"].Inputs["hostname"].StringValue())
}

func TestNodesStartTogetherWhereNothingServes(t *testing.T) {
	r := declare(t, &enginetest.Fake{}, topology.Config{})

	for _, d := range r.Of(pulumitest.Container) {
		for _, other := range d.DependsOn {
			assert.Falsef(t, strings.HasSuffix(other, "-join") && d.Name != "reconcile",
				"%s waits for %s", d.Name, other)
		}
	}
}

func TestNodesOfAServingClusterAreChangedOneByOne(t *testing.T) {
	r := declare(t, serving(), topology.Config{})

	nodes := r.Of(pulumitest.Container)
	assert.NotContains(t, nodes["rabbit1"].DependsOn, "rabbit3-join")
	assert.Contains(t, nodes["rabbit2"].DependsOn, "rabbit1-join")
	assert.Contains(t, nodes["rabbit3"].DependsOn, "rabbit2-join")
	for i := 1; i <= 3; i++ {
		assert.Contains(t, nodes[fmt.Sprintf("rabbit%d-join", i)].DependsOn, fmt.Sprintf("rabbit%d", i))
	}
	assert.Contains(t, nodes["reconcile"].DependsOn, "rabbit3-join", "which comes after all others")
	assert.NotContains(t, strings.Join(nodes["haproxy"].Uses, " "), "rabbit",
		"the load balancer must not be replaced because of a node")
}

func TestTheReconcileJobAndTheLoadBalancerComeAfterTheNodes(t *testing.T) {
	for _, docker := range []*enginetest.Fake{{}, serving()} {
		containers := declare(t, docker, topology.Config{}).Of(pulumitest.Container)
		assert.Subset(t, containers["haproxy"].DependsOn, []string{"rabbit1", "rabbit2", "rabbit3"})
		assert.Subset(t, containers["reconcile"].DependsOn,
			[]string{"rabbit1-join", "rabbit2-join", "rabbit3-join"})
	}
}

// A volume that is replaced takes the container along, and a new one makes its node count as a member.
func TestVolumesWaitForTheirTurn(t *testing.T) {
	volumes := declare(t, serving(),
		topology.Config{Nodes: topology.NodesConfig{Count: 5}}).Of(pulumitest.Volume)
	assert.Contains(t, volumes["rabbit3-data"].DependsOn, "rabbit2-join")
	assert.Contains(t, volumes["rabbit4-data"].DependsOn, "rabbit3-join")
	assert.Contains(t, volumes["rabbit5-data"].DependsOn, "rabbit4-join")
}

func TestEverythingSaysWhoMadeIt(t *testing.T) {
	r := declare(t, &enginetest.Fake{}, topology.Config{})
	for _, typ := range []string{pulumitest.Network, pulumitest.Volume, pulumitest.Container} {
		for name, d := range r.Of(typ) {
			assert.Equalf(t, "0123", d.Labels()[topology.LabelOwner], "%s %s", typ, name)
			assert.Equalf(t, enginetest.Stack, d.Labels()[topology.LabelStack], "%s %s", typ, name)
		}
	}
}

// A provider of the 3.x line removes a stopped container that must run, in a preview as well.
func TestStoppedContainersAreReplacedByTheProgramNotByTheProvider(t *testing.T) {
	docker := serving()
	docker.Containers[1].State, docker.Containers[1].Status = "exited", "Exited (0) 1 minute ago"
	for i := range docker.Containers {
		docker.Containers[i].Labels[topology.LabelGeneration] = "1"
	}
	containers := declare(t, docker, topology.Config{}).Of(pulumitest.Container)
	for name, c := range containers {
		assert.Falsef(t, c.Inputs["mustRun"].BoolValue(), name)
	}
	assert.Equal(t, "1", containers["rabbit1"].Labels()[topology.LabelGeneration])
	assert.Equal(t, "2", containers["rabbit2"].Labels()[topology.LabelGeneration])
}

// D8: a node whose container is made while there are data never founds a cluster.
func TestNodesThatAreMadeBesideDataFoundNoCluster(t *testing.T) {
	foundsNone := func(docker *enginetest.Fake, count int) (founders []string) {
		config := topology.Config{Nodes: topology.NodesConfig{Count: count}}
		for name, c := range declare(t, docker, config).Of(pulumitest.Container) {
			if c.Labels()[topology.LabelRole] == topology.RoleNode && c.Labels()[topology.LabelHadData] == "false" {
				founders = append(founders, name)
			}
		}
		return founders
	}
	assert.ElementsMatch(t, []string{"rabbit1", "rabbit2", "rabbit3"}, foundsNone(&enginetest.Fake{}, 3))
	assert.ElementsMatch(t, []string{"rabbit1", "rabbit2", "rabbit3"}, foundsNone(serving(), 5),
		"they keep what they had")
	docker := serving()
	docker.Containers = docker.Containers[:2]
	assert.ElementsMatch(t, []string{"rabbit1", "rabbit2"}, foundsNone(docker, 3), "rabbit3 is made again")
}

func TestNothingShowsASecret(t *testing.T) {
	r := declare(t, &enginetest.Fake{}, topology.Config{
		RabbitMQConf:   "auth_ldap.dn_lookup_bind.password = s3cret-line",
		AdvancedConfig: map[string]string{"rabbitmq_auth_backend_ldap": `{other_bind, {"cn", "s3cret-term"}}`},
	})

	uploaded := 0
	for _, d := range r.Resources {
		for key, value := range d.Inputs {
			if key == "uploads" { // which docker inspect does not show; what holds a secret is encrypted in the state
				for _, upload := range value.ArrayValue() {
					content := upload.ObjectValue()["content"]
					if strings.Contains(fmt.Sprint(pulumitest.Plain(content)), "s3cret") {
						uploaded++
						assert.Truef(t, content.IsSecret(), "%s of %s", upload.ObjectValue()["file"].StringValue(), d.Name)
					}
				}
				continue
			}
			assert.NotContainsf(t, fmt.Sprint(pulumitest.Plain(value)), "s3cret", "%s of %s", key, d.Name)
		}
	}
	assert.Equal(t, 4+3+1+1+2*4, uploaded,
		"cookies of nodes and trial, of jobs, haproxy.cfg, and nodes' settings")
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
	}, r.Of(pulumitest.Container)["rabbit1"].Permissions())
	assert.Equal(t, map[string]string{
		"/etc/warren/erlang.cookie":    "0400",
		"/etc/warren/definitions.json": "0400",
		"/etc/warren/agent":            "0555",
	}, r.Of(pulumitest.Container)["rabbit1-join"].Permissions())
	assert.Equal(t, map[string]string{
		"/etc/warren/erlang.cookie": "0400",
		"/etc/warren/agent":         "0555",
	}, r.Of(pulumitest.Container)["reconcile"].Permissions())
	assert.Equal(t, map[string]string{
		"/etc/warren/serve-haproxy": "0555",
	}, r.Of(pulumitest.Container)["haproxy"].Permissions())
	assert.Equal(t, map[string]string{
		"/etc/warren/haproxy.cfg":   "0400",
		"/etc/warren/offer-haproxy": "0555",
	}, r.Of(pulumitest.Container)["haproxy-config"].Permissions())

	for _, name := range []string{"rabbit1", "rabbit1-join", "reconcile"} {
		for _, upload := range pulumitest.Array(r.Of(pulumitest.Container)[name].Inputs["uploads"]) {
			if u := upload.ObjectValue(); u["file"].StringValue() == topology.AgentPath {
				assert.Equal(t, testAgent.Source, u["source"].StringValue())
				assert.False(t, u["content"].HasValue(), "the binary would be in Pulumi's state")
			}
		}
	}
}

func TestPortsAreBound(t *testing.T) {
	r := declare(t, &enginetest.Fake{}, topology.Config{BindAddress: "192.0.2.7"})

	published := map[string][]float64{}
	for _, d := range r.Of(pulumitest.Container) {
		for _, port := range pulumitest.Array(d.Inputs["ports"]) {
			assert.Equalf(t, "192.0.2.7", port.ObjectValue()["ip"].StringValue(), d.Name)
			published[d.Name] = append(published[d.Name], port.ObjectValue()["external"].NumberValue())
		}
	}
	assert.Equal(t, map[string][]float64{
		"rabbit1": {5672, 15672}, "rabbit2": {5673, 15673}, "rabbit3": {5674, 15674},
		"haproxy": {5671, 15671, 8404},
	}, published)
}

// A job that ran again with its engine would undo what an operator has done by hand.
func TestOnlyADeploymentRunsJobs(t *testing.T) {
	containers := declare(t, &enginetest.Fake{}, topology.Config{}).Of(pulumitest.Container)
	for _, job := range []string{"rabbit2-join", "reconcile", "haproxy-config"} {
		assert.False(t, containers[job].Inputs.HasValue("restart"), job)
	}
	assert.Equal(t, "rabbit2-id", containers["rabbit2-join"].Labels()[topology.LabelNodeContainer],
		"it runs again for a new container of its node")
}

// Pulumi deletes the nodes that leave only if the program succeeds, also with --continue-on-error.
func TestAJobThatFailsFailsTheProgram(t *testing.T) {
	docker := &enginetest.Fake{States: []enginetest.State{{Exited: true, ExitCode: 1}}}
	r := &pulumitest.Recorder{}
	err := pulumi.RunErr(func(ctx *pulumi.Context) error {
		_, err := newCluster(ctx, "c", ClusterArgs{}, docker)
		return err
	}, pulumitest.WithRecorder(r))
	require.ErrorIs(t, err, ErrReported)
	assert.NotContains(t, r.Of(pulumitest.Stash), "c-"+topology.ProtectResource)
}

func TestTheTrialIsTheNodeWithoutNetworkOrData(t *testing.T) {
	containers := declare(t, &enginetest.Fake{}, topology.Config{}).Of(pulumitest.Container)
	trial, node := containers["trial"], containers["rabbit1"]
	assert.Contains(t, node.DependsOn, "trial")
	assert.Equal(t, node.Permissions(), trial.Permissions())
	for _, key := range []resource.PropertyKey{"image", "memory", "ulimits", "logDriver", "logOpts"} {
		assert.Equal(t, node.Inputs[key], trial.Inputs[key], key)
	}
	assert.Equal(t, "none", trial.Inputs["networkMode"].StringValue())
	assert.False(t, trial.Inputs.HasValue("volumes") || trial.Inputs.HasValue("ports"))
}

func TestMemoryLimit(t *testing.T) {
	r := declare(t, &enginetest.Fake{}, topology.Config{MemoryLimit: "512MiB"})
	node := r.Of(pulumitest.Container)["rabbit1"].Inputs
	assert.Equal(t, 512.0, node["memory"].NumberValue())
	assert.Equal(t, 512.0, node["memorySwap"].NumberValue())

	unlimited := topology.Config{MemoryLimit: "none", MemoryHighWatermark: 0.2}
	node = declare(t, &enginetest.Fake{}, unlimited).Of(pulumitest.Container)["rabbit1"].Inputs
	assert.False(t, node.HasValue("memory"))
	assert.False(t, node.HasValue("memorySwap"))
}

func TestNodesRestartWithTheEngine(t *testing.T) {
	r := declare(t, &enginetest.Fake{}, topology.Config{})
	for _, name := range []string{"rabbit1", "haproxy"} {
		assert.Equal(t, "unless-stopped", r.Of(pulumitest.Container)[name].Inputs["restart"].StringValue())
	}
}

// desiredOf is what the agent in a container of a stack is told.
func desiredOf(t *testing.T, container string, config topology.Config) (desired plan.Desired) {
	t.Helper()
	r := declare(t, &enginetest.Fake{}, config)
	for _, variable := range r.Of(pulumitest.Container)[container].Inputs["envs"].ArrayValue() {
		if name, text, _ := strings.Cut(variable.StringValue(), "="); name == topology.DesiredVariable {
			require.NoError(t, json.Unmarshal([]byte(text), &desired))
			return desired
		}
	}
	t.Fatal("nothing tells the agent what is desired")
	return desired
}

// TestARAMNodeKnowsItsType and so founds no cluster, in which it would be a disc node.
func TestARAMNodeKnowsItsType(t *testing.T) {
	desired := desiredOf(t, "rabbit2", topology.Config{
		Image: "rabbitmq:3.10", NodeTypes: map[string]topology.NodeType{"rabbit2": topology.RAM},
	})
	require.Len(t, desired.Nodes, 3)
	assert.Equal(t, topology.RAM, desired.Nodes[1].Type)
}

// TestAgentsKnowWhoHasCertificates and tell Prometheus when they end.
func TestAgentsKnowWhoHasCertificates(t *testing.T) {
	assert.Equal(t, map[string]string{"haproxy-h1": "haproxy", "haproxy-h2": "192.0.2.2"},
		desiredOf(t, "rabbit1", topology.Config{Hosts: threeHosts(), TLS: topology.TLSOptional}).Balancers)
	assert.Empty(t, desiredOf(t, "rabbit1", topology.Config{}).Balancers, "nobody has any")
}

func TestNodesSayWhichSeriesTheyRun(t *testing.T) {
	r := declare(t, &enginetest.Fake{}, topology.Config{})
	assert.Equal(t, "4.3", r.Of(pulumitest.Container)["rabbit1"].Labels()[topology.LabelSeries])
}

// serving is an engine with a cluster of three nodes that serves.
func serving() *enginetest.Fake {
	return &enginetest.Fake{Volumes: 3, Containers: enginetest.Nodes("healthy", "healthy", "healthy")}
}

// onHosts is an engine, or one like it on each host of a cluster.
func onHosts(cluster *topology.Cluster, docker *enginetest.Fake) engine.Group {
	var hosts engine.Group
	for _, name := range cluster.HostNames() {
		hosts = append(hosts, docker.On(name))
	}
	return hosts
}

// declare declares the cluster of Warren's own program on an engine, with a configuration.
func declare(t *testing.T, docker *enginetest.Fake, config topology.Config) *pulumitest.Recorder {
	t.Helper()
	cluster, err := stackconfig.New(enginetest.Stack, config)
	require.NoError(t, err)
	engines := onHosts(cluster, docker)
	found, err := preflight.Observe(t.Context(), engines, cluster, preflight.LastDeployment{})
	require.NoError(t, err)
	return declareFound(t, cluster, engines, found)
}

// declareFound declares a cluster of which something was found, without the checks.
func declareFound(
	t *testing.T, cluster *topology.Cluster, engines engine.Group, found *preflight.LiveState,
) *pulumitest.Recorder {
	t.Helper()
	d := &deployment{
		component: cluster.Stack, args: ClusterArgs{PlainNames: true}, agent: getTestAgent,
		Topology: cluster, Engine: engines, Found: found, Owner: "0123",
		Secrets: topology.Secrets{AdminPassword: "s3cret-a", StatsPassword: "s3cret-s", ErlangCookie: "s3cretc"},
	}
	return run(t, func(ctx *pulumi.Context) error {
		return errors.Join(d.register(ctx), d.certify(ctx, time.Now()), d.prepare(ctx), d.declare(ctx))
	})
}

// run runs a program and tells what it declared.
func run(t *testing.T, program pulumi.RunFunc) *pulumitest.Recorder {
	t.Helper()
	r := &pulumitest.Recorder{}
	require.NoError(t, pulumi.RunErr(program, pulumitest.WithRecorder(r)))
	return r
}

func names[V any](m map[string]V) []string { return slices.Collect(maps.Keys(m)) }
