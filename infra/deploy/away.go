package deploy

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"warren/internal/engine"
	"warren/internal/parallel"
	"warren/topology"
)

// answerTimeout bounds the question whether an engine answers. By SSH that takes several round trips.
const answerTimeout = 10 * time.Second

// hostsAway are the names of the hosts whose engines do not answer.
func hostsAway(ctx context.Context, hosts []topology.Host) []string {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	away := make([]bool, len(hosts))
	indices := make([]int, len(hosts))
	for i := range hosts {
		indices[i] = i
	}
	_ = parallel.Each(indices, func(i int) error { // no call fails
		docker, err := engine.Connect(hosts[i])
		if err != nil {
			away[i] = true
			return nil
		}
		defer docker.Close()
		err = docker.Ping(ctx)
		away[i] = err != nil
		return nil
	})
	var names []string
	for i, h := range hosts {
		if away[i] {
			names = append(names, h.Name)
		}
	}
	return names
}

// reallyLost fails if a host that the operator has taken out of the stack may still be up, although its
// engine does not answer here. Its nodes would keep running without anybody knowing.
func reallyLost(ctx context.Context, gone []topology.Host, lost []string, kept []topology.Host) error {
	if away := hostsAway(ctx, kept); 2*len(away) >= len(kept) {
		return fmt.Errorf("host %s is no longer in warren:hosts, and does not answer. Neither does host %s. "+
			"Check the network between this machine and the hosts, then run the same command again",
			strings.Join(lost, " and host "), strings.Join(away, " and host "))
	}
	for _, h := range gone {
		if slices.Contains(lost, h.Name) && listens(ctx, h) {
			return fmt.Errorf("host %s is no longer in warren:hosts. It is up, but its engine does not answer this "+
				"machine. Repair the access to %s, so that its node can leave, or switch the host off", h.Name, h.Engine)
		}
	}
	return nil
}

// listens tells whether something takes connections where a host's engine, or its SSH server, should be.
func listens(ctx context.Context, h topology.Host) bool {
	engine, err := url.Parse(h.Engine)
	if err != nil {
		return false
	}
	protocol, address := "tcp", engine.Host
	switch engine.Scheme {
	case "unix":
		protocol, address = "unix", engine.Path
	case "ssh":
		address = net.JoinHostPort(engine.Hostname(), cmp.Or(engine.Port(), "22"))
	}
	connection, err := (&net.Dialer{Timeout: answerTimeout}).DialContext(ctx, protocol, address)
	if err != nil {
		return false
	}
	_ = connection.Close() // it was only to see whether there is one
	return true
}
