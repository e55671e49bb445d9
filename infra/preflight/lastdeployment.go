package preflight

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/internal/release"
	"warren/internal/wait"
	"warren/topology"
)

// LastDeployment describes a stack's last deployment, as recorded in its Pulumi state.
type LastDeployment struct {
	// Deployed is true if the stack has been deployed since it was created or last destroyed.
	Deployed bool
	// HadVolumes is true if a deployment has created a data volume, and Formed is true if the nodes have also
	// formed a cluster. A first deployment that fails records its outputs, but may have done neither. Only
	// [ReadLastDeployment] sets these fields.
	HadVolumes, Formed bool
	// Version is the version of Warren that performed the deployment.
	Version string
	// Owner identifies the Pulumi state, and is a label on the stack's Docker objects. It is empty before the
	// first deployment.
	Owner string
	// Nodes lists the names of the nodes. NodeHosts maps each of them to the name of its host.
	Nodes     []string
	NodeHosts map[string]string
	// Data maps node names to their data directories. It is nil if no node has one.
	Data map[string]DataDirectory
	// Hosts lists the stack's hosts.
	Hosts []topology.Host
	// Engine is the configured engine address of a stack without hosts. It is empty if the environment selected
	// the engine.
	Engine string
	// Series is the RabbitMQ release series.
	Series string
	// SelfTest is the result of the self-test of the deployed image.
	SelfTest topology.SelfTest
	// AMQPUser is the user in the amqpUrl output.
	AMQPUser string
	// TLS is the TLS mode. It is empty if the outputs do not say whether TLS was optional or required.
	TLS topology.TLS
	// CACertificate is the certificate that clients trust. It is empty if TLS is off.
	CACertificate string
	// Passwords contains the passwords of the administrator and of the statistics page, and access contains the
	// result of accessValues for the outputs. Only [ReadLastDeployment] sets these fields.
	Passwords topology.Secrets
	access    map[string]string
}

// ReadLastDeployment reads the last deployment of the named cluster from the Pulumi state of the current
// stack. resourceName returns the Pulumi name of a part of the cluster, such as [topology.OwnerResource].
//
// It returns an error if the cluster was deployed under another name, or by a development build that predates
// Warren's first release.
func ReadLastDeployment(
	ctx *pulumi.Context, clusterName string, resourceName func(part string) string,
) (LastDeployment, error) {
	resources, err := readTypes(ctx)
	if err != nil {
		return LastDeployment{}, err
	}
	outputs, err := readClusterOutputs(ctx, resources, clusterName, resourceName(topology.OwnerResource))
	if err != nil {
		return LastDeployment{}, err
	}
	last := ParseLastDeployment(outputs)
	if !last.Deployed && last.Version != "" {
		return LastDeployment{}, errors.Join(release.Check(clusterName, last.Version),
			fmt.Errorf("the nodes of stack %s cannot be read from its state. Nothing was changed: import an earlier "+
				"copy of the state, or rebuild it with `warren restore ARCHIVE --state`", clusterName))
	}
	if !last.Deployed {
		return last, nil
	}
	if !hasReleasedFormat(outputs) {
		return LastDeployment{}, fmt.Errorf("stack %s was deployed by a development build of Warren, and this "+
			"version cannot update it without risking its volumes. The cluster was not changed. Either keep using "+
			"the build that deployed it, or deploy a new stack and move the messages there with `warren migrate`",
			clusterName)
	}
	if outputs["stack"] != clusterName {
		return LastDeployment{}, fmt.Errorf("this cluster was deployed under the name %s, which is part of the "+
			"names of its containers and volumes. As %s it would get new volumes, and the old volumes would be "+
			"deleted with all messages. Restore the previous name, using `warren pulumi stack rename` if the stack "+
			"was renamed", outputs["stack"], clusterName)
	}

	var decoded topology.Outputs
	text, _ := json.Marshal(outputs)   // This cannot fail, because the outputs were decoded from JSON.
	_ = json.Unmarshal(text, &decoded) // An output with an unexpected type is skipped.
	last.access = accessValues(decoded)
	last.Passwords = topology.Secrets{AdminPassword: decoded.Password, StatsPassword: decoded.StatsPassword}

	// The outputs do not show how far an unfinished deployment got, but its resources do.
	for _, urn := range slices.Sorted(maps.Keys(resources)) {
		name := nameInURN(urn)
		switch resources[urn].Type {
		case "pulumi:index:Stash":
			// The protect resource is created as soon as the cluster serves clients.
			if name == resourceName(topology.ProtectResource) {
				last.Formed = true
				last.HadVolumes = true
			}
		case "docker:index/volume:Volume":
			isVolumeOf := func(node string) bool { return name == resourceName(node)+topology.VolumeSuffix }
			if slices.ContainsFunc(last.Nodes, isVolumeOf) {
				last.HadVolumes = true
			}
		case "pulumi:providers:docker":
			hostName, isHost := strings.CutPrefix(name, resourceName(topology.EngineResource("")))
			isListed := slices.ContainsFunc(last.Hosts, func(h topology.Host) bool { return h.Name == hostName })
			if !isHost || isListed || !strings.Contains(urn, topology.ClusterType) {
				continue
			}
			provider, err := readOutputs(ctx, urn)
			if err != nil {
				return LastDeployment{}, err
			}
			last.Hosts = append(last.Hosts, HostOfProvider(hostName, provider))
		}
	}
	return last, nil
}

// readClusterOutputs returns the outputs of the cluster that has the given name, or else of the cluster whose
// owner is stored in the stash ownerStash. It returns nil if the state has no such cluster.
func readClusterOutputs(
	ctx *pulumi.Context, resources map[string]resourceType, clusterName, ownerStash string,
) (map[string]any, error) {
	byOwner := map[string]map[string]any{}
	// The outputs are normally found on the cluster component. The stack's root resource is searched as well,
	// so that a stack that only has its outputs there is not mistaken for a new one.
	for _, wanted := range []string{topology.ClusterType, "pulumi:pulumi:Stack"} {
		for urn, r := range resources {
			if r.Type != wanted {
				continue
			}
			outputs, err := readOutputs(ctx, urn)
			if err != nil {
				return nil, err
			}
			if outputs["stack"] == clusterName {
				return outputs, nil
			}
			if owner, _ := outputs["owner"].(string); owner != "" && byOwner[owner] == nil {
				byOwner[owner] = outputs
			}
		}
	}
	stashes, err := ReadStashes(ctx, func(name string) bool { return name == ownerStash })
	if err != nil {
		return nil, err
	}
	return byOwner[stashes[ownerStash]], nil
}

// HostOfProvider returns the named host as far as the properties of its Docker provider describe it.
func HostOfProvider(name string, properties map[string]any) topology.Host {
	host := topology.Host{Name: name}
	host.Engine, _ = properties["host"].(string)
	host.CertPath, _ = properties["certPath"].(string)
	// Depending on the provider's version, a list is stored either as such or as JSON text.
	switch options := properties["sshOpts"].(type) {
	case string:
		_ = json.Unmarshal([]byte(options), &host.SSHOptions) // Without its options, the host does not answer.
	case []any:
		for _, option := range options {
			host.SSHOptions = append(host.SSHOptions, fmt.Sprint(option))
		}
	}
	return host
}

// nameInURN returns the name of the resource that a URN identifies.
func nameInURN(urn string) string { return urn[strings.LastIndex(urn, "::")+len("::"):] }

// hasReleasedFormat reports whether a cluster's outputs have the format of Warren's first release. Some
// earlier development builds declared different resources, which Pulumi would now replace or delete. The
// outputs of those builds either lack selfTest, or have the single URL monitoring.prometheusUrl.
func hasReleasedFormat(outputs map[string]any) bool {
	_, hasSelfTest := outputs["selfTest"]
	monitoring, _ := outputs["monitoring"].(map[string]any)
	_, hasSinglePrometheus := monitoring["prometheusUrl"]
	return hasSelfTest && !hasSinglePrometheus
}

// InState reports whether the current stack's Pulumi state contains the resource with the given URN.
func InState(ctx *pulumi.Context, urn pulumi.URN) (bool, error) {
	resources, err := readTypes(ctx)
	_, exists := resources[string(urn)]
	return exists, err
}

// ReadStashes returns the values of stashes, keyed by name. A stash is a Pulumi resource that only stores a
// value in the state. A stash is read only if wanted returns true for its name.
func ReadStashes(ctx *pulumi.Context, wanted func(name string) bool) (map[string]string, error) {
	resources, err := readTypes(ctx)
	if err != nil {
		return nil, err
	}
	values := map[string]string{}
	for urn, r := range resources {
		if r.Type != "pulumi:index:Stash" {
			continue
		}
		name := nameInURN(urn)
		if !wanted(name) {
			continue
		}
		outputs, err := readOutputs(ctx, urn)
		if err != nil {
			return nil, err
		}
		values[name], _ = outputs["output"].(string) // A value of another type counts as empty.
	}
	return values, nil
}

// resourceType is the part of a resource in the state that readTypes decodes.
type resourceType struct {
	Type string `pulumi:"type"`
}

// readTypes returns the type of each resource in the stack's state, by URN.
func readTypes(ctx *pulumi.Context) (map[string]resourceType, error) {
	var result struct {
		Resources map[string]resourceType `pulumi:"outputs"`
	}
	err := readState(ctx, &result)
	return result.Resources, err
}

// readOutputs returns the outputs of one resource in the stack's state. It builds a struct type that
// selects only that resource. The outputs of other resources must not be decoded, because they may refer to
// resources that the program has not declared yet, and the SDK would try to look those up.
func readOutputs(ctx *pulumi.Context, urn string) (map[string]any, error) {
	// Build three nested structs, from the inside out, that select the value at outputs[urn].outputs. The
	// outer "outputs" contains all resources by URN, and the inner one contains the outputs of one resource.
	t := reflect.TypeFor[map[string]any]()
	for _, key := range []string{"outputs", urn, "outputs"} {
		t = reflect.StructOf([]reflect.StructField{
			{Name: "Inner", Type: t, Tag: reflect.StructTag("pulumi:" + strconv.Quote(key))},
		})
	}
	result := reflect.New(t)
	err := readState(ctx, result.Interface())
	return result.Elem().FieldByIndex([]int{0, 0, 0}).Interface().(map[string]any), err
}

// readState reads the resources in the stack's state with Pulumi's built-in function, and decodes them into
// result.
func readState(ctx *pulumi.Context, result any) error {
	args := map[string]any{"stackName": fmt.Sprintf("%s/%s/%s", ctx.Organization(), ctx.Project(), ctx.Stack())}
	// The outputs include secrets, which must never be logged.
	err := retryIncompleteState(ctx.Context(), func() error {
		_, err := ctx.InvokePackageRaw("pulumi:pulumi:readStackResourceOutputs", args, result, "")
		return err
	})
	if err != nil {
		return fmt.Errorf("reading the stack's state: %w", err)
	}
	return nil
}

// stateWriteTimeout limits the wait for Pulumi to finish writing the state. It is many times what a write
// takes on a slow disk.
const stateWriteTimeout = 30 * time.Second

// retryIncompleteState repeats a read of the stack's state for as long as the state is incomplete. Pulumi
// saves the state after every resource, and does not replace the file atomically.
func retryIncompleteState(ctx context.Context, read func() error) error {
	var err error
	waitErr := wait.Within(ctx, stateWriteTimeout, 50*time.Millisecond, "Pulumi to save the state",
		func(context.Context) error {
			err = read()
			if err != nil && strings.Contains(err.Error(), "failed to load checkpoint") {
				return err
			}
			return nil
		})
	if waitErr != nil {
		return waitErr
	}
	return err
}

// ParseLastDeployment extracts the last deployment from a cluster's outputs.
func ParseLastDeployment(outputs map[string]any) LastDeployment {
	var out struct {
		Owner, WarrenVersion, Engine string
		AMQPURL, RabbitMQSeries      string
		Nodes                        []struct {
			Name, NodeName, Host, DataDirectory, DataToken string
			DataOnOwnDisk                                  bool
		}
		Hosts    []topology.Host
		SelfTest topology.SelfTest
		TLS      topology.TLS
	}
	text, _ := json.Marshal(outputs) // This cannot fail, because the outputs were decoded from JSON.
	_ = json.Unmarshal(text, &out)   // An output with an unexpected type is skipped.
	last := LastDeployment{
		Version: out.WarrenVersion, Owner: out.Owner, Hosts: out.Hosts, Series: out.RabbitMQSeries,
		SelfTest: out.SelfTest, Engine: out.Engine, TLS: out.TLS,
	}
	if u, err := url.Parse(out.AMQPURL); err == nil {
		last.AMQPUser = u.User.Username()
	}
	last.CACertificate, _ = outputs["caCertificate"].(string)
	for _, n := range out.Nodes {
		if n.NodeName == "" {
			continue
		}
		last.Nodes = append(last.Nodes, n.Name)
		if n.DataToken != "" {
			if last.Data == nil {
				last.Data = map[string]DataDirectory{}
			}
			last.Data[n.Name] = DataDirectory{Path: n.DataDirectory, Token: n.DataToken, OwnDisk: n.DataOnOwnDisk}
		}
		if n.Host != "" {
			if last.NodeHosts == nil {
				last.NodeHosts = map[string]string{}
			}
			last.NodeHosts[n.Name] = n.Host
		}
	}
	last.Deployed = len(last.Nodes) > 0
	if last.Deployed && last.CACertificate == "" {
		last.TLS = topology.TLSOff
	}
	return last
}

// Release returns the RabbitMQ release that was deployed, such as "4.3.6", or its series if the image was not
// tested. It is empty for a new stack.
func (l LastDeployment) Release() string {
	switch {
	case !l.Deployed:
		return ""
	case strings.HasPrefix(l.SelfTest.RabbitMQ, l.Series+"."):
		return l.SelfTest.RabbitMQ
	}
	return l.Series
}

// RemovedHosts returns the hosts of the last deployment that are no longer in the cluster.
func (l LastDeployment) RemovedHosts(cluster *topology.Cluster) []topology.Host {
	if !l.Deployed {
		return nil
	}
	return subtractHosts(l.Hosts, cluster.Hosts)
}

// subtractHosts returns the hosts whose names do not appear in others.
func subtractHosts(hosts, others []topology.Host) []topology.Host {
	return slices.DeleteFunc(slices.Clone(hosts), func(h topology.Host) bool {
		return slices.ContainsFunc(others, func(other topology.Host) bool { return other.Name == h.Name })
	})
}

// RemovedNodes returns the nodes of the last deployment that are no longer in the cluster.
func (l LastDeployment) RemovedNodes(cluster *topology.Cluster) []string {
	return slices.DeleteFunc(slices.Clone(l.Nodes), func(name string) bool {
		return slices.ContainsFunc(cluster.Nodes, func(n topology.Node) bool { return n.Name == name })
	})
}

// RemovesOrMoves reports whether deploying the cluster removes a node or a host, or moves a node to another
// host.
func (l LastDeployment) RemovesOrMoves(cluster *topology.Cluster) bool {
	return len(l.RemovedNodes(cluster)) > 0 || len(l.RemovedHosts(cluster)) > 0 ||
		slices.ContainsFunc(cluster.Nodes, l.wasOnAnotherHost)
}

// Engines returns the hosts of the last deployment. For a deployed stack without hosts, it returns an unnamed
// host that stands for the stack's engine.
func (l LastDeployment) Engines() []topology.Host {
	if !l.Deployed {
		return l.Hosts
	}
	return hostsOrEngine(l.Hosts, l.Engine)
}

// wasOnAnotherHost reports whether a node was on a different host in the last deployment.
func (l LastDeployment) wasOnAnotherHost(n topology.Node) bool {
	previousHost := l.NodeHosts[n.Name]
	return previousHost != "" && previousHost != n.Host
}
