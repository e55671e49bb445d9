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

func threeHosts() []topology.Host {
	return []topology.Host{
		{Name: "h1", Engine: "ssh://a", Address: "192.0.2.1"},
		{Name: "h2", Engine: "ssh://b", Address: "192.0.2.2"},
		{Name: "h3", Engine: "ssh://c", Address: "192.0.2.3"},
	}
}

// checkHosts runs the preflight checks for a stack on three hosts.
func checkHosts(t *testing.T, fakes ...*enginetest.Fake) error {
	t.Helper()
	cluster, err := stackconfig.New(enginetest.Stack, topology.Config{Hosts: threeHosts(), TLS: topology.TLSOff})
	require.NoError(t, err)
	var group engine.Group
	for i, h := range cluster.Hosts {
		group = append(group, fakes[i].ClientFor(h.Name))
	}
	live, err := observeNewStack(t, group, cluster)
	if err != nil {
		return err
	}
	_, err = Check(t.Context(), group, cluster, live, Desired(cluster, "COOKIE", "owner"))
	return err
}

func TestPreflightOfHostsPasses(t *testing.T) {
	assert.NoError(t, checkHosts(t, &enginetest.Fake{}, &enginetest.Fake{}, &enginetest.Fake{}))
}

func TestPreflightNamesAllHostsThatDoNotAnswer(t *testing.T) {
	err := checkHosts(t, &enginetest.Fake{DialError: errors.New("refused")}, &enginetest.Fake{},
		&enginetest.Fake{DialError: errors.New("no route")})
	var preflightErr *Error
	require.ErrorAs(t, err, &preflightErr)
	require.Len(t, preflightErr.Problems, 2)
	const remedy = `\): start it, or correct warren:hosts$`
	assert.Regexp(t, `^the engine of host h1 does not answer \(.*refused`+remedy, preflightErr.Problems[0])
	assert.Regexp(t, `^the engine of host h3 does not answer \(.*no route`+remedy, preflightErr.Problems[1])
}

func TestPreflightChecksEveryHost(t *testing.T) {
	// Host h1 has only 256 MiB of memory, h2 is fine, and on h3 another container uses the port for Erlang
	// distribution.
	err := checkHosts(t,
		&enginetest.Fake{Memory: 1 << 28},
		&enginetest.Fake{},
		&enginetest.Fake{Containers: []container.Summary{{
			Names: []string{"/other"},
			Ports: []container.PortSummary{{IP: netip.IPv4Unspecified(), PublicPort: 25672}},
		}}})
	var preflightErr *Error
	require.ErrorAs(t, err, &preflightErr)
	require.Len(t, preflightErr.Problems, 2)
	assert.Contains(t, preflightErr.Problems[0],
		"host h1: a node of 1.0 GiB and the load balancer would need 1.4 GiB")
	assert.Contains(t, preflightErr.Problems[1],
		"host h3: port 25672 (rabbit3, for its peers) belongs to the container other: stop it, or give the host")
}

// With a virtual address, load balancers also publish their ports on that address, but nodes do not.
func TestPortsWithAVirtualAddress(t *testing.T) {
	cluster, err := stackconfig.New(enginetest.Stack,
		topology.Config{Hosts: threeHosts(), VirtualAddress: "192.0.2.99", TLS: topology.TLSOff})
	require.NoError(t, err)
	docker := &enginetest.Fake{Containers: []container.Summary{{
		Names: []string{"/other"}, Ports: []container.PortSummary{
			{IP: netip.MustParseAddr("127.0.0.1"), PublicPort: uint16(cluster.Ports.LoadBalancerAMQP)},
			{IP: netip.MustParseAddr("192.0.2.99"), PublicPort: uint16(cluster.Ports.LoadBalancerAMQP)},
			{IP: netip.MustParseAddr("192.0.2.99"), PublicPort: topology.AMQPPort},
		},
	}}}
	problems, err := portProblems(t.Context(), docker.Client(), cluster, cluster.LoadBalancerHosts[0])
	require.NoError(t, err)
	require.Len(t, problems, 1)
	assert.Contains(t, problems[0],
		"(load balancer, AMQP) belongs to the container other: stop it, or choose other warren:ports")
}

func TestAVirtualAddressNeedsNonlocalBind(t *testing.T) {
	cluster, err := stackconfig.New(enginetest.Stack,
		topology.Config{Hosts: threeHosts(), VirtualAddress: "192.0.2.99", TLS: topology.TLSOff})
	require.NoError(t, err)
	for _, test := range []struct {
		host, setting string
		problems      int
	}{{"h1", "0", 1}, {"h1", "1", 0}, {"h3", "0", 0}} { // h3 has no load balancer.
		docker := &enginetest.Fake{Logs: map[string]string{"created": test.setting + "\n"}}
		problems, err := machine{Client: docker.ClientFor(test.host)}.virtualAddressProblems(t.Context(), cluster)
		require.NoError(t, err)
		assert.Len(t, problems, test.problems, test)
	}
}

func TestClockProblems(t *testing.T) {
	sent := time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	// host returns a machine whose clock is ahead by the given duration, and whose engine took roundTrip to
	// report its time.
	host := func(name string, ahead, roundTrip time.Duration) machine {
		return machine{Client: &engine.Client{Host: name},
			clockOffset: clockOffsetOf(sent.Add(ahead).Format(time.RFC3339Nano), sent, sent.Add(roundTrip))}
	}
	assert.Empty(t, clockProblems([]machine{host("h1", 0, 0), host("h2", time.Second, 0)}))
	assert.Equal(t, []string{"the clock of host h2 is at least 1.5s ahead of the clock of host h1: " +
		"synchronize both with a time server, for example using chrony"},
		clockProblems([]machine{host("h1", 0, 0), host("h2", 1500*time.Millisecond, 0)}))
	// Both h2 and h3 are ahead of h1, so there are two problems.
	assert.Len(t, clockProblems([]machine{host("h1", -2*time.Second, 0), host("h2", 0, 0), host("h3", 0, 0)}), 2)
	assert.Empty(t, clockProblems([]machine{host("h1", 0, 0), host("h2", 5*time.Second, 5*time.Second)}),
		"the duration of the request explains the difference")
	assert.Empty(t, clockProblems([]machine{host("h1", time.Hour, 0)}), "a single host has no skew")
	assert.Equal(t, durationRange{}, clockOffsetOf("", sent, sent))
}

// A certificate's validity period starts one hour before the certificate is issued. A machine whose clock
// is more than an hour behind would reject it as not yet valid.
func TestAClockThatWouldRejectCertificatesIsReported(t *testing.T) {
	cluster, err := stackconfig.New("test", topology.Config{TLS: "required"})
	require.NoError(t, err)
	behind := func(d time.Duration) []machine {
		return []machine{{Client: &engine.Client{}, clockOffset: durationRange{-d, -d}}}
	}
	assert.Empty(t, certificateProblems(behind(time.Minute), cluster))
	assert.Len(t, certificateProblems(behind(2*time.Hour), cluster), 1)
	cluster, err = stackconfig.New("test", topology.Config{})
	require.NoError(t, err)
	assert.Empty(t, certificateProblems(behind(2*time.Hour), cluster), "without TLS")
}
