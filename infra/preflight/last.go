package preflight

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/pulumi/pulumi/sdk/v3/go/pulumi"

	"warren/internal/wait"
	"warren/topology"
)

// LastDeployment is what the stack's own state says of its last deployment.
type LastDeployment struct {
	// Deployed reports that there was a deployment since the stack was created or destroyed.
	Deployed bool
	// Version is that of the Warren which has made it.
	Version string
	// Owner is what the state identifies itself by; empty before the first deployment.
	Owner string
	// Nodes are the names of the nodes, NodeHosts the names of their hosts.
	Nodes     []string
	NodeHosts map[string]string
	// Data describes the nodes' data directories, by the node's name. It is nil if no node has one.
	Data map[string]DataDirectory
	// Hosts are the hosts that the stack was spread over.
	Hosts []topology.Host
	// Series is that of RabbitMQ.
	Series string
	// SelfTest is the result for the image that was deployed.
	SelfTest topology.SelfTest
	// AMQPUser is the user of the output amqpUrl.
	AMQPUser string
}

// ReadLastDeployment reads the last deployment of the named cluster from the state of the stack that ctx
// deploys. It returns an error if a development build from before the first release deployed the cluster.
func ReadLastDeployment(ctx *pulumi.Context, cluster string) (LastDeployment, error) {
	types, err := readTypes(ctx)
	if err != nil {
		return LastDeployment{}, err
	}
	// The root resource is searched as well. If it alone has the outputs, the stack must not be mistaken for a
	// new one.
	for _, wanted := range []string{topology.ClusterType, "pulumi:pulumi:Stack"} {
		for urn, r := range types {
			if r.Type != wanted {
				continue
			}
			outputs, err := readOutputs(ctx, urn)
			if err != nil {
				return LastDeployment{}, err
			}
			if outputs["stack"] != cluster {
				continue
			}
			last := ParseLastDeployment(outputs)
			if last.Deployed && !hasReleasedFormat(outputs) {
				return LastDeployment{}, fmt.Errorf("stack %s was deployed by a development build of Warren, and this "+
					"version cannot update it without risking its volumes. Nothing was changed. Either keep using the "+
					"build that deployed it, or deploy a new stack and move the messages there with `warren migrate`",
					cluster)
			}
			return last, nil
		}
	}
	return LastDeployment{}, nil
}

// hasReleasedFormat reports whether a cluster's outputs have the format of the first release. Development
// builds that declared different resources either lack the selfTest output or describe a single Prometheus.
// Pulumi would replace or delete some of the resources of such a stack.
func hasReleasedFormat(outputs map[string]any) bool {
	_, hasSelfTest := outputs["selfTest"]
	monitoring, _ := outputs["monitoring"].(map[string]any)
	_, hasSinglePrometheus := monitoring["prometheusUrl"]
	return hasSelfTest && !hasSinglePrometheus
}

// InState reports whether the state of the stack that ctx deploys has a resource.
func InState(ctx *pulumi.Context, urn pulumi.URN) (bool, error) {
	types, err := readTypes(ctx)
	_, exists := types[string(urn)]
	return exists, err
}

// ReadStashes returns the values of the stashes in the state whose names are wanted, by name.
func ReadStashes(ctx *pulumi.Context, wanted func(name string) bool) (map[string]string, error) {
	types, err := readTypes(ctx)
	if err != nil {
		return nil, err
	}
	values := map[string]string{}
	for urn, r := range types {
		if r.Type != "pulumi:index:Stash" {
			continue
		}
		name := urn[strings.LastIndex(urn, "::")+len("::"):]
		if !wanted(name) {
			continue
		}
		outputs, err := readOutputs(ctx, urn)
		if err != nil {
			return nil, err
		}
		values[name], _ = outputs["output"].(string) // Any other value counts as none.
	}
	return values, nil
}

type typed struct {
	Type string `pulumi:"type"`
}

// readTypes returns the type of each resource in the stack's state, by URN.
func readTypes(ctx *pulumi.Context) (map[string]typed, error) {
	var result struct {
		Resources map[string]typed `pulumi:"outputs"`
	}
	err := readState(ctx, &result)
	return result.Resources, err
}

// readOutputs returns the outputs of one resource in the stack's state. Those of the others are not decoded:
// they may refer to resources which the program has not declared yet, and the SDK would ask for these.
func readOutputs(ctx *pulumi.Context, urn string) (map[string]any, error) {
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

// readState calls Pulumi's own function that reads the resources in the stack's state.
func readState(ctx *pulumi.Context, result any) error {
	args := map[string]any{"stackName": fmt.Sprintf("%s/%s/%s", ctx.Organization(), ctx.Project(), ctx.Stack())}
	// The outputs have secrets among them. None of those is kept.
	err := whileHalfWritten(ctx.Context(), func() error {
		_, err := ctx.InvokePackageRaw("pulumi:pulumi:readStackResourceOutputs", args, result, "")
		return err
	})
	if err != nil {
		return fmt.Errorf("read what the stack's last deployment left: %w", err)
	}
	return nil
}

// stateWrite bounds the wait for a state that Pulumi is writing: many times what that takes on a slow disk.
const stateWrite = 30 * time.Second

// whileHalfWritten repeats a read of the stack's state as long as it finds an incomplete one. Pulumi saves
// the state with every resource, and does not replace a file in one step.
func whileHalfWritten(ctx context.Context, read func() error) error {
	var err error
	waited := wait.Within(ctx, stateWrite, 50*time.Millisecond, "Pulumi to save the state",
		func(context.Context) error {
			if err = read(); err != nil && strings.Contains(err.Error(), "failed to load checkpoint") {
				return err
			}
			return nil
		})
	if waited != nil {
		return waited
	}
	return err
}

// ParseLastDeployment reads a cluster's outputs.
func ParseLastDeployment(outputs map[string]any) LastDeployment {
	var out struct {
		Owner, WarrenVersion    string
		AMQPURL, RabbitMQSeries string
		Nodes                   []struct {
			Name, NodeName, Host, DataDirectory, DataToken string
			DataOnOwnDisk                                  bool
		}
		Hosts    []topology.Host
		SelfTest topology.SelfTest
	}
	text, _ := json.Marshal(outputs) // they were JSON
	_ = json.Unmarshal(text, &out)   // an output of another type is skipped
	last := LastDeployment{
		Version: out.WarrenVersion, Owner: out.Owner, Hosts: out.Hosts, Series: out.RabbitMQSeries,
		SelfTest: out.SelfTest,
	}
	if u, err := url.Parse(out.AMQPURL); err == nil {
		last.AMQPUser = u.User.Username()
	}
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
	return last
}

// RemovedHosts returns the hosts of the last deployment that a cluster has no more.
func (l LastDeployment) RemovedHosts(cluster *topology.Cluster) []topology.Host {
	if !l.Deployed {
		return nil
	}
	return without(l.Hosts, cluster.Hosts)
}

// without returns the hosts whose names none of the others has.
func without(hosts, others []topology.Host) []topology.Host {
	return slices.DeleteFunc(slices.Clone(hosts), func(h topology.Host) bool {
		return slices.ContainsFunc(others, func(other topology.Host) bool { return other.Name == h.Name })
	})
}

// RemovedNodes returns the nodes of the last deployment that a cluster has no more.
func (l LastDeployment) RemovedNodes(cluster *topology.Cluster) []string {
	return slices.DeleteFunc(slices.Clone(l.Nodes), func(name string) bool {
		return slices.ContainsFunc(cluster.Nodes, func(n topology.Node) bool { return n.Name == name })
	})
}

// RemovesOrMoves reports whether a cluster lacks a node or a host of the last deployment, or has a node
// elsewhere.
func (l LastDeployment) RemovesOrMoves(cluster *topology.Cluster) bool {
	return len(l.RemovedNodes(cluster)) > 0 || len(l.RemovedHosts(cluster)) > 0 ||
		slices.ContainsFunc(cluster.Nodes, l.wasElsewhere)
}

// HostOf returns the host that a node was on.
func (l LastDeployment) HostOf(n topology.Node) topology.Host {
	return (&topology.Cluster{Config: topology.Config{Hosts: l.Hosts}}).Host(l.NodeHosts[n.Name])
}

// wasElsewhere reports whether a node was on another host.
func (l LastDeployment) wasElsewhere(n topology.Node) bool {
	was := l.NodeHosts[n.Name]
	return was != "" && was != n.Host
}
