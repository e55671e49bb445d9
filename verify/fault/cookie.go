package fault

import (
	"context"
	"fmt"
	"slices"

	"warren/internal/rabbitmq/erlang"
	"warren/operate/cluster"
	"warren/topology"
)

// A fault creates a marker file in each node that it changes, so that a later run can find and undo the
// change. The marker file of the cookie fault doubles as the backup of the original Erlang cookie. Cookies
// are passed only in files, so they never leave the node or appear in its process list.
const (
	cookieMarker    = "cookie"
	cookieFile      = topology.DataCookiePath
	savedCookieFile = markerDirectory + "/" + cookieMarker
	newCookieFile   = markerDirectory + "/cookie.new"
)

// useCookie returns the call that makes a node use the cookie in a file. If peers are given, the call fails
// unless at least one of them then accepts a connection from the node.
func useCookie(file string, peers ...topology.NodeOutput) erlang.Call {
	names := []string{}
	for _, peer := range peers {
		names = append(names, peer.NodeName)
	}
	return erlang.Fault("use_cookie", map[string]any{"file": file, "peers": names})
}

var cookieChanged = nodeChange{
	marker: cookieMarker, description: "changed the Erlang cookie of %s", do: changeCookie, undo: restoreCookie,
}

// changeCookie gives a node a different Erlang cookie, both in the cookie file and in the running node. It
// waits until the node's peers no longer see it running.
func changeCookie(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	// The script backs up the cookie file ($0) to the marker file ($1), and writes a random cookie to the new
	// cookie file ($2).
	const prepareScript = `
cp --preserve=ownership "$0" "$1.tmp" && chmod 0400 "$1.tmp" && mv "$1.tmp" "$1"
(umask 077; head -c 16 /dev/urandom | od -A n -t x1 | tr -d ' \n' >"$2")
chown --reference="$0" "$2" && chmod 0400 "$2"`
	if _, err := c.Run(ctx, node.Container, "bash", "-euc", prepareScript, cookieFile, savedCookieFile,
		newCookieFile); err != nil {
		return err
	}
	if err := c.Call(ctx, node, useCookie(newCookieFile), nil); err != nil {
		return err
	}
	if _, err := c.Run(ctx, node.Container, "mv", "-f", newCookieFile, cookieFile); err != nil {
		return err
	}
	return await(ctx, effectTimeout, func(ctx context.Context) error {
		return checkSeenAsDown(ctx, c, node)
	})
}

// restoreCookie restores the cookie that is saved in the marker file, and checks that a peer accepts it.
// Before RabbitMQ 4.3, whether the peers then see the node running again depends on the cluster's partition
// handling.
func restoreCookie(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	saved, err := c.Run(ctx, node.Container, "bash", "-c", `[[ -s $0 ]] && echo yes || echo no`, savedCookieFile)
	if err != nil {
		return err
	}
	if saved == "no" { // The injection ended before it changed anything.
		return nil
	}

	// A run that was killed halfway may have changed the cookie of the running node but not cookieFile, or
	// vice versa, and rabbitmqctl can reach the node only if the two match. So try to switch the node back to
	// the saved cookie twice: first while cookieFile contains the new cookie, and then after the original
	// cookie has been copied back to cookieFile.
	const installNewCookie = `[[ ! -e $0 ]] || mv -f "$0" "$1"`
	_, err = c.Run(ctx, node.Container, "bash", "-c", installNewCookie, newCookieFile, cookieFile)
	if err != nil {
		return err
	}
	useSavedCookie := useCookie(savedCookieFile, peersOf(c, node)...)
	restoreErr := c.Call(ctx, node, useSavedCookie, nil)
	if _, err := c.Run(ctx, node.Container, "cp", "--preserve=all", savedCookieFile, cookieFile); err != nil {
		return err
	}
	if restoreErr != nil {
		restoreErr = c.Call(ctx, node, useSavedCookie, nil)
	}
	if restoreErr == nil {
		return nil
	}

	// Both attempts failed, so assume that the node is running with a cookie that is no longer in any file. A
	// restart makes it read the original cookie from cookieFile.
	if err := c.Kill(ctx, node.Container); err != nil {
		return err
	}
	if err := startAll(ctx, c, node.Container); err != nil {
		return err
	}
	return awaitServing(ctx, c, node)
}

// checkSeenAsDown returns nil if at least one peer of a node responds, and no responding peer sees the node
// running.
func checkSeenAsDown(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	answered := false
	for _, peer := range peersOf(c, node) {
		_, running, err := c.Members(ctx, peer)
		if err != nil {
			continue
		}
		answered = true
		if slices.Contains(running, node.NodeName) {
			return fmt.Errorf("%s still sees %s running", peer.Name, node.Name)
		}
	}
	if !answered {
		return fmt.Errorf("no peer of %s responds", node.Name)
	}
	return nil
}
