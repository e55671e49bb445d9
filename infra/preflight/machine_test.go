package preflight

import (
	"errors"
	"net/netip"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"warren/internal/engine"
	"warren/test/enginetest"
	"warren/topology"
	"warren/topology/stackconfig"
)

func hosts() []topology.Host {
	return []topology.Host{
		{Name: "h1", Engine: "ssh://a", Address: "192.0.2.1"},
		{Name: "h2", Engine: "ssh://b", Address: "192.0.2.2"},
		{Name: "h3", Engine: "ssh://c", Address: "192.0.2.3"},
	}
}

// checkHosts runs the preflight for a stack on three hosts.
func checkHosts(t *testing.T, fakes ...*enginetest.Fake) error {
	t.Helper()
	cluster, err := stackconfig.New(enginetest.Stack, topology.Config{Hosts: hosts()})
	require.NoError(t, err)
	var members engine.Group
	for i, h := range cluster.Hosts {
		members = append(members, fakes[i].On(h.Name))
	}
	group := members
	found, err := look(t, group, cluster)
	if err != nil {
		return err
	}
	_, err = Check(t.Context(), group, cluster, found, Desired(cluster, "COOKIE", "owner"))
	return err
}

func TestPreflightOfHostsPasses(t *testing.T) {
	assert.NoError(t, checkHosts(t, &enginetest.Fake{}, &enginetest.Fake{}, &enginetest.Fake{}))
}

func TestPreflightNamesAllHostsThatDoNotAnswer(t *testing.T) {
	err := checkHosts(t, &enginetest.Fake{Down: errors.New("refused")}, &enginetest.Fake{},
		&enginetest.Fake{Down: errors.New("no route")})
	var problems *Error
	require.ErrorAs(t, err, &problems)
	require.Len(t, problems.Problems, 2)
	const remedy = `\): start it, or correct warren:hosts$`
	assert.Regexp(t, `^the engine of host h1 does not answer \(.*refused`+remedy, problems.Problems[0])
	assert.Regexp(t, `^the engine of host h3 does not answer \(.*no route`+remedy, problems.Problems[1])
}

func TestPreflightLooksAtEveryHost(t *testing.T) {
	err := checkHosts(t,
		&enginetest.Fake{Memory: 1 << 28},
		&enginetest.Fake{},
		&enginetest.Fake{Containers: []container.Summary{{
			Names: []string{"/other"},
			Ports: []container.PortSummary{{IP: netip.IPv4Unspecified(), PublicPort: 25672}},
		}}})
	var problems *Error
	require.ErrorAs(t, err, &problems)
	require.Len(t, problems.Problems, 2)
	assert.Contains(t, problems.Problems[0], "host h1: a node of 1.0 GiB and the load balancer take 1.5 GiB")
	assert.Contains(t, problems.Problems[1],
		"host h3: port 25672 (rabbit3, for its peers) belongs to the container other: stop it, or give the host")
}

// With a virtual address, load balancers publish on all addresses of their hosts, and nodes do not.
func TestPortsWithAVirtualAddress(t *testing.T) {
	cluster, err := stackconfig.New(enginetest.Stack,
		topology.Config{Hosts: hosts(), VirtualAddress: "192.0.2.99"})
	require.NoError(t, err)
	docker := &enginetest.Fake{Containers: []container.Summary{{
		Names: []string{"/other"}, Ports: []container.PortSummary{
			{IP: netip.MustParseAddr("127.0.0.1"), PublicPort: uint16(cluster.Ports.LoadBalancerAMQP)},
			{IP: netip.MustParseAddr("127.0.0.1"), PublicPort: topology.AMQPPort},
		},
	}}}
	problems, err := portProblems(t.Context(), docker.Client(), cluster, cluster.LoadBalancerHosts[0])
	require.NoError(t, err)
	require.Len(t, problems, 1)
	assert.Contains(t, problems[0],
		"(load balancer, AMQP) belongs to the container other: stop it, or choose other warren:ports")
}

func TestClocks(t *testing.T) {
	asked := time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	at := func(name string, ahead, took time.Duration) machine {
		return machine{Client: &engine.Client{Host: name},
			clock: clockOf(asked.Add(ahead).Format(time.RFC3339Nano), asked, asked.Add(took))}
	}
	assert.Empty(t, clockProblems([]machine{at("h1", 0, 0), at("h2", time.Second, 0)}))
	assert.Equal(t, []string{"the clock of host h2 is at least 1.5s ahead of that of host h1: " +
		"let both follow a time server, such as with chrony"},
		clockProblems([]machine{at("h1", 0, 0), at("h2", 1500*time.Millisecond, 0)}))
	assert.Len(t, clockProblems([]machine{at("h1", -2*time.Second, 0), at("h2", 0, 0), at("h3", 0, 0)}), 2)
	assert.Empty(t, clockProblems([]machine{at("h1", 0, 0), at("h2", 5*time.Second, 5*time.Second)}),
		"the answer took that long")
	assert.Empty(t, clockProblems([]machine{at("h1", time.Hour, 0)}), "one host agrees with itself")
	assert.Equal(t, span{}, clockOf("", asked, asked))
}

// A certificate is valid from an hour before it is issued. An engine that lives earlier refuses it.
func TestClocksAllowCertificates(t *testing.T) {
	cluster, err := stackconfig.New("test", topology.Config{TLS: "required"})
	require.NoError(t, err)
	behind := func(d time.Duration) []machine {
		return []machine{{Client: &engine.Client{}, clock: span{-d, -d}}}
	}
	assert.Empty(t, certificateProblems(behind(time.Minute), cluster))
	assert.Len(t, certificateProblems(behind(2*time.Hour), cluster), 1)
	cluster, err = stackconfig.New("test", topology.Config{})
	require.NoError(t, err)
	assert.Empty(t, certificateProblems(behind(2*time.Hour), cluster), "without TLS")
}
