package component

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/api/types/volume"
	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/internal/plan"
	"warren/test/enginetest"
	"warren/test/pulumitest"
	"warren/topology"
	"warren/topology/certificate"
	"warren/topology/stackconfig"
)

var seed = flag.Uint64("seed", 1, "selects the random combinations of settings")

// TestNoChangeOfSettingsLosesData previews changes to a deployed stack. It changes every setting in the
// schema and the engine that the command talks to, first alone and then in random combinations. A preview
// must either be refused, or declare resources that keep the data.
func TestNoChangeOfSettingsLosesData(t *testing.T) {
	if testing.Short() {
		t.Skip("this test previews hundreds of changes; `make test FULL=1` runs it")
	}
	const combinations = 40
	random := rand.New(rand.NewPCG(*seed, 0))
	// changed records for each setting whether it was given a valid new value.
	changed := map[string]bool{}

	for _, start := range []world{{}, {stopped: true}, {hasHosts: true}, {hasHosts: true, stopped: true}} {
		t.Run(fmt.Sprintf("hosts=%t,stopped=%t", start.hasHosts, start.stopped), func(t *testing.T) {
			w := start.deploy(t)
			_, err := w.preview(t)
			require.NoError(t, err, "the unchanged stack must be accepted")

			placements := w.placementEdits()
			edits := slices.Clone(placements)
			for _, e := range w.schemaEdits(changed) {
				edits = append(edits, e)
				if strings.HasPrefix(e.path, "hosts") || strings.HasPrefix(e.path, "nodes") {
					placements = append(placements, e)
				}
			}
			alone := edits
			if w.stopped { // This saves time. The combinations still change the other settings.
				alone = placements
			}
			var cases [][]edit
			for _, e := range alone {
				cases = append(cases, []edit{e})
			}
			for len(cases) < len(alone)+combinations {
				pick := func(from []edit) edit { return from[random.IntN(len(from))] }
				combination := []edit{pick(placements), pick(edits), pick(placements), pick(edits)}[:2+random.IntN(3)]
				if w.isValid(t, combination...) {
					cases = append(cases, combination)
				}
			}

			accepted := 0
			for _, c := range cases {
				declared, err := w.preview(t, c...)
				if err == nil {
					accepted++
					assert.Empty(t, w.losses(declared, w.settingsAfter(t, c...)), "after the edits %v", c)
				}
			}
			t.Logf("%d of %d cases were accepted", accepted, len(cases))
			if !w.stopped {
				assert.Greater(t, accepted, len(cases)/3, "harmless changes must be accepted")
			}
		})
	}

	// These settings are valid only together with matching certificates, or with an SSH engine.
	invalidAlone := []string{
		certificate.CertificateSetting, certificate.PrivateKeySetting, certificate.AuthoritySetting,
		"tlsClientCaCertificate", "hosts.0.sshOptions.0",
	}
	for path, wasChanged := range changed {
		if !wasChanged && !slices.Contains(invalidAlone, path) {
			t.Errorf("no valid value was generated for the setting %s: add one to sampleValues", path)
		}
	}
}

// world is a deployed stack of three nodes, together with the fake engines of seven machines. The stack runs
// either on machine 0, or on machines 1 to 3. rabbit1 has a classic queue, and rabbit2 has the only replica
// of a quorum queue. Another quorum queue has a replica on every node, so only the data of rabbit3 can be
// spared.
type world struct {
	hasHosts, stopped bool

	t *testing.T
	// engines and addresses contain the engine of each machine and the address of that engine.
	engines   []*enginetest.Fake
	addresses []string
	// settings and outputs are those of the deployed stack.
	settings, outputs map[string]any
	// portHolder is a container of the stack that already publishes every port that the current preview needs.
	// It keeps the check of the ports from connecting to the made-up addresses of the hosts.
	portHolder container.Summary
}

// These keys select the engine of a stack without hosts. A world treats them like settings.
const (
	engineVariable = "DOCKER_HOST"
	engineSetting  = "docker:host"
)

// deadEngine is the address of an engine that does not respond.
const deadEngine = "unix:///no/such/engine"

// deploy starts the engines, and returns the world with the stack on them.
func (w world) deploy(t *testing.T) *world {
	t.Setenv(topology.LostVariable, "")
	w.t = t
	for machine := range 7 {
		docker := w.newEngine(t, machine)
		w.engines = append(w.engines, docker)
		w.addresses = append(w.addresses, docker.Start(t))
	}
	w.settings = map[string]any{
		engineVariable: w.addresses[0], "tls": "optional", "nodes": namedNodes("rabbit1", "rabbit2", "rabbit3"),
		"monitoring": map[string]any{"backlogs": []any{
			map[string]any{"queues": "orders", "messages": 100, "for": "10m"},
		}},
	}
	if w.hasHosts {
		w.settings["hosts"] = w.hosts(1, 2, 3)
	}
	cluster, err := argsOf(t, w.settings).resolve(time.Now())
	require.NoError(t, err)
	outputs := cluster.Outputs(topology.Secrets{})
	outputs.Owner = "0123"
	require.NoError(t, json.Unmarshal([]byte(asJSON(t, outputs)), &w.outputs))
	return &w
}

// machineOf returns the machine that has the data of the node with the given index.
func (w *world) machineOf(node int) int {
	if w.hasHosts {
		return node + 1
	}
	return 0
}

// newEngine returns the engine of a machine, with the machine's part of the stack.
func (w *world) newEngine(t *testing.T, machine int) *enginetest.Fake {
	docker := &enginetest.Fake{PulumiUsesOtherEngine: !w.hasHosts && machine != 0}
	var volumes volume.ListResponse
	for i, c := range deployedEngine().Containers {
		if w.machineOf(i) != machine {
			continue
		}
		c.Labels[topology.LabelHadData] = "true"
		if w.stopped {
			c.State, c.Status = container.StateExited, "Exited (0) 1 minute ago"
		}
		docker.Containers = append(docker.Containers, c)
		volumes.Volumes = append(volumes.Volumes, volume.Volume{Name: c.Names[0][1:] + "-data", Labels: c.Labels})
		docker.Networks = []network.Network{{Name: "warren-test", ID: fmt.Sprint("network-", machine)}}
	}
	docker.Handlers = map[string]http.HandlerFunc{
		"GET /volumes": enginetest.RespondJSON(asJSON(t, volumes)),
		"GET /containers/json": func(rw http.ResponseWriter, r *http.Request) {
			containers := docker.Containers
			if r.FormValue("filters") == "" {
				containers = append(slices.Clip(containers), w.portHolder)
			}
			enginetest.RespondJSON(asJSON(t, containers))(rw, r)
		},
	}
	docker.Run = func(command []string) (string, int) {
		switch {
		case slices.Contains(command, "look"):
			return asJSON(t, clusterView("")), 0
		case strings.Contains(strings.Join(command, " "), topology.LocationFile):
			return "0 1 1000000000000\n\n\n\n", 0 // This describes an empty directory on a large disk.
		}
		return "", 0
	}
	return docker
}

// clusterView returns what an agent of a world's cluster reports. down names a node that is down, if any.
func clusterView(down plan.NodeName) plan.State {
	yes := plan.Known(true)
	names := []plan.NodeName{"rabbit@rabbit1", "rabbit@rabbit2", "rabbit@rabbit3"}
	queue := func(name string, kind plan.QueueType, nodes ...plan.NodeName) plan.Queue {
		q := plan.Queue{QueueID: plan.QueueID{VHost: "/", Name: name}, Type: kind, Durable: true}
		for _, node := range nodes {
			online := plan.Known(node != down)
			q.Replicas = append(q.Replicas, plan.Replica{Node: node, Online: online, Voter: yes, CaughtUp: online})
			if node != down {
				q.Leader = node
			}
		}
		return q
	}
	view := plan.State{ClusterID: "id", QueuesKnown: true, LostReplicasKnown: true, Queues: []plan.Queue{
		queue("orders", plan.Quorum, names...), queue("invoices", plan.Classic, names[0]),
		queue("single", plan.Quorum, names[1]),
	}}
	view.Metadata = plan.Metadata{Store: plan.Khepri, Group: view.Queues[0].Group}
	for _, name := range names {
		n := plan.Node{Name: name, State: plan.Serving, Member: yes, ClusterID: plan.Known("id"), HasData: yes}
		if name == down {
			n = plan.Node{Name: name, State: plan.Down, Member: yes}
		}
		view.Nodes = append(view.Nodes, n)
	}
	return view
}

// hosts returns a value for warren:hosts that lists the given machines. Machine 1 is named h1, and so on.
func (w *world) hosts(machines ...int) []topology.Host {
	var hosts []topology.Host
	for _, m := range machines {
		hosts = append(hosts, topology.Host{
			Name: fmt.Sprint("h", m), Engine: w.addresses[m], Address: fmt.Sprint("192.0.2.", 10+m), Zone: "a",
		})
	}
	return hosts
}

// hostsWithOldNames is like hosts, but names the machines h1, h2 and h3.
func (w *world) hostsWithOldNames(machines ...int) []topology.Host {
	hosts := w.hosts(machines...)
	for i := range hosts {
		hosts[i].Name = fmt.Sprint("h", i+1)
	}
	return hosts
}

func namedNodes(names ...string) []any {
	var nodes []any
	for _, name := range names {
		nodes = append(nodes, map[string]any{"name": name})
	}
	return nodes
}

// edit sets the setting at a path, such as "hosts.2.engine". A nil value removes the setting.
type edit struct {
	path  string
	value any
}

// placementEdits returns the edits that select another engine, or replace the list of hosts or nodes.
func (w *world) placementEdits() []edit {
	edits := []edit{
		{"hosts", nil}, {"nodes", namedNodes("a", "b", "c")},
		{"nodes", namedNodes("rabbit3", "rabbit2", "rabbit1")},
	}
	for _, address := range []string{w.addresses[0], w.addresses[1], w.addresses[4], deadEngine} {
		edits = append(edits, edit{engineVariable, address}, edit{engineSetting, address})
	}
	for _, machines := range [][]int{
		{1, 2, 3}, {0, 2, 3}, {4, 5, 6}, {4, 2, 3}, {1, 4, 3}, {1, 2, 4}, {1, 4, 5}, {1, 3, 2}, {2, 3, 1},
		{1, 2, 3, 4, 5}, {4, 5, 6, 1, 2, 3},
	} {
		edits = append(edits, edit{"hosts", w.hosts(machines...)}, edit{"hosts", w.hostsWithOldNames(machines...)})
	}
	return edits
}

// sampleValues returns the values of a JSON type from which the valid values of each setting are selected.
func (w *world) sampleValues(jsonType string) []any {
	return map[string][]any{
		"boolean": {false, true},
		"integer": {5, 3, 2000},
		"number":  {0.5},
		"string": {
			"other", "/mnt/data", "2GiB", "30d", "192.0.2.99", w.addresses[4], "h3", "h1", "rabbitmq:4.4.1", "4.4",
			"disc", "required", "relaxed", "ignore", "debug", "json", "channel_max = 100", "{channel_max, 100}",
			"other.ez", "other.yaml", "app.example:9100", "http://prometheus.example", "rabbitmq_shovel",
			"{route: {receiver: a}, receivers: [{name: a}]}", "backup",
		},
	}[jsonType]
}

// schemaEdits returns an edit for each setting in the schema. It uses a valid value if there is one, and
// records that in changed.
func (w *world) schemaEdits(changed map[string]bool) []edit {
	var edits []edit
	var visit func(path string, schema *topology.Schema)
	visit = func(path string, schema *topology.Schema) {
		for _, alternative := range schema.AnyOf {
			visit(path, alternative)
		}
		for _, key := range slices.Sorted(maps.Keys(schema.Properties)) {
			visit(strings.TrimPrefix(path+"."+key, "."), schema.Properties[key])
		}
		if schema.Items != nil {
			visit(path+".0", schema.Items)
		}

		values := w.sampleValues(schema.Type)
		if schema.Type == "object" && schema.Properties == nil { // The setting is a map.
			for _, value := range w.sampleValues("string") {
				values = append(values, map[string]any{"rabbit2": value}, map[string]any{"/etc/other": value})
			}
		}
		if len(values) == 0 {
			return
		}
		valid := slices.IndexFunc(values, func(value any) bool { return w.isValid(w.t, edit{path, value}) })
		changed[path] = changed[path] || valid >= 0
		edits = append(edits, edit{path, values[max(valid, 0)]})
		if schema.Type == "boolean" && valid == 0 { // The first value may be the one that is deployed.
			edits = append(edits, edit{path, values[1]})
		}
	}
	visit("", stackconfig.SettingsSchema())
	return edits
}

// settingsAfter returns the stack's settings with the edits applied.
func (w *world) settingsAfter(t *testing.T, edits ...edit) map[string]any {
	var settings any = w.settings
	for _, e := range edits {
		var clone any
		require.NoError(t, json.Unmarshal([]byte(asJSON(t, settings)), &clone))
		settings = withValue(clone, strings.Split(e.path, "."), e.value)
	}
	return settings.(map[string]any)
}

// withValue sets the value at a path in a JSON document, and creates the objects and lists that lead to it.
func withValue(document any, path []string, value any) any {
	if len(path) == 0 {
		return value
	}
	if index, err := strconv.Atoi(path[0]); err == nil {
		list, _ := document.([]any)
		for len(list) <= index {
			list = append(list, nil)
		}
		list[index] = withValue(list[index], path[1:], value)
		return list
	}
	object, isObject := document.(map[string]any)
	if !isObject {
		object = map[string]any{}
	}
	object[path[0]] = withValue(object[path[0]], path[1:], value)
	return object
}

// isValid reports whether a new stack could have the edited settings.
func (w *world) isValid(t *testing.T, edits ...edit) bool {
	_, err := argsOf(t, w.settingsAfter(t, edits...)).resolve(time.Now())
	return err == nil
}

// argsOf converts a world's settings to the component's arguments.
func argsOf(t *testing.T, settings map[string]any) *ClusterArgs {
	texts := map[string]string{}
	for key, value := range settings {
		if value == nil || key == engineVariable || key == engineSetting {
			continue
		}
		text, isText := value.(string)
		if !isText {
			text = asJSON(t, value)
		}
		texts[key] = text
	}
	return parseStackArgs(texts, mapKeys(texts)...)
}

// preview runs the Pulumi program with the edited settings, and returns the resources that it declares.
func (w *world) preview(t *testing.T, edits ...edit) (*pulumitest.Recorder, error) {
	settings := w.settingsAfter(t, edits...)
	t.Setenv(engineVariable, settings[engineVariable].(string))
	d := &deployment{
		componentName: enginetest.Stack, args: *argsOf(t, settings), connect: engine.ConnectAll,
		getAgentBinary: getTestAgent, testImage: passSelfTest,
	}
	if cluster, err := d.args.resolve(time.Now()); err == nil {
		w.portHolder = publisherOfAllPorts(cluster)
	}
	declared := &pulumitest.Recorder{Outputs: w.outputs, Stashes: previousStashes()}
	err := pulumi.RunErr(func(ctx *pulumi.Context) error {
		_, err := d.run(ctx)
		return err
	}, pulumitest.WithRecorder(declared), func(info *pulumi.RunInfo) {
		info.DryRun = true
		if address, isSet := settings[engineSetting].(string); isSet {
			info.Config = map[string]string{engineSetting: address}
		}
	})
	require.NoError(t, d.Engines.Close())
	return declared, err
}

func publisherOfAllPorts(cluster *topology.Cluster) container.Summary {
	ports := append(cluster.InterHostPorts(), cluster.Ports.Prometheus, cluster.Ports.Alertmanager,
		cluster.Ports.Grafana, topology.AlertmanagerClusterPort)
	for _, node := range cluster.Nodes {
		for _, p := range cluster.ClientPorts(node) {
			ports = append(ports, p.HostPort)
		}
	}
	for _, p := range cluster.Balancers()[0].Ports() {
		ports = append(ports, p.HostPort)
	}
	c := container.Summary{Labels: map[string]string{topology.LabelStack: cluster.Stack}}
	for _, port := range ports {
		c.Ports = append(c.Ports, container.PortSummary{IP: netip.IPv4Unspecified(), PublicPort: uint16(port)})
	}
	return c
}

// losses describes the data that Pulumi would delete or abandon if it deployed the declared resources.
func (w *world) losses(declared *pulumitest.Recorder, settings map[string]any) []string {
	var losses []string
	for i, node := range []string{"rabbit1", "rabbit2", "rabbit3"} {
		v, isDeclared := declared.OfType(pulumitest.Volume)[node+"-data"]
		oldProvider := ""
		if w.hasHosts {
			oldProvider = fmt.Sprint("engine-h", i+1)
		}
		address := cmp.Or(settings[engineSetting], settings[engineVariable])
		if v.Provider != "" {
			address = declared.OfType(dockerProviderType)[v.Provider].Inputs["host"].StringValue()
		}

		switch {
		case !isDeclared:
			// The reconcile job first moves the replicas of a node that leaves, but it cannot move a classic queue.
			if w.stopped || node == "rabbit1" {
				losses = append(losses, "the volume of "+node+" is deleted")
			}
		case v.Provider != oldProvider:
			if w.stopped || node != "rabbit3" {
				losses = append(losses, "the volume of "+node+" is replaced on another host")
			}
		case address != w.addresses[w.machineOf(i)]:
			losses = append(losses, "the volume of "+node+" is abandoned")
		case v.Inputs["name"].StringValue() != "warren-test-"+node+"-data",
			!slices.Contains(v.IgnoreChanges, "labels"):
			losses = append(losses, "the volume of "+node+" is replaced")
		}
	}
	for name, c := range declared.OfType(pulumitest.Container) {
		if c.Labels()[topology.LabelHadData] == "false" {
			losses = append(losses, name+" may form a new cluster")
		}
	}
	return losses
}

func asJSON(t *testing.T, value any) string {
	text, err := json.Marshal(value)
	assert.NoError(t, err)
	return string(text)
}
