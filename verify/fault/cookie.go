package fault

import (
	"context"
	"fmt"
	"slices"

	"warren/internal/rabbitmq/erlang"
	"warren/operate/cluster"
	"warren/topology"
)

// The cookie's mark holds the cookie that was there before. Cookies never leave the node: not even its own
// process list shows one.
const (
	markCookie = "cookie"
	cookieFile = topology.DataCookiePath
	savedFile  = markDirectory + "/" + markCookie
	newFile    = markDirectory + "/cookie.new"
)

// useCookie returns the call that makes a node use the cookie in a file. If peers are given, at least one of
// them must then accept a connection.
func useCookie(file string, peers ...topology.NodeOutput) erlang.Call {
	names := []string{}
	for _, peer := range peers {
		names = append(names, peer.NodeName)
	}
	return erlang.Fault("use_cookie", map[string]any{"file": file, "peers": names})
}

var cookieChanged = nodeChange{
	mark: markCookie, what: "changed the Erlang cookie of %s", do: changeCookie, undo: restoreCookie,
}

// changeCookie gives a node another Erlang cookie, in its file and in the running node. Its peers refuse
// it.
func changeCookie(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	const prepare = `
cp --preserve=ownership "$0" "$1.tmp" && chmod 0400 "$1.tmp" && mv "$1.tmp" "$1"
(umask 077; head -c 16 /dev/urandom | od -A n -t x1 | tr -d ' \n' >"$2")
chown --reference="$0" "$2" && chmod 0400 "$2"`
	if _, err := c.Run(ctx, node.Container, "bash", "-euc", prepare, cookieFile, savedFile,
		newFile); err != nil {
		return err
	}
	if err := c.Call(ctx, node, useCookie(newFile), nil); err != nil {
		return err
	}
	if _, err := c.Run(ctx, node.Container, "mv", "-f", newFile, cookieFile); err != nil {
		return err
	}
	return await(ctx, effectTimeout, func(ctx context.Context) error {
		return checkUnseen(ctx, c, node)
	})
}

// restoreCookie gives a node back the cookie that its mark holds, and makes sure that a peer accepts it. That
// the peers see it running again depends on how the cluster handles partitions, in series before 4.3.
func restoreCookie(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
	saved, err := c.Run(ctx, node.Container, "bash", "-c", `[[ -s $0 ]] && echo yes || echo no`, savedFile)
	if err != nil || saved == "no" { // ended before it had changed anything
		return err
	}
	// A run that was killed may have changed the node and not the file, or the reverse, and rabbitmqctl
	// reaches the node only with the cookie that it has. So try with the new one, and then with the old one.
	if _, err := c.Run(ctx, node.Container, "bash", "-c", `[[ ! -e $0 ]] || mv -f "$0" "$1"`, newFile,
		cookieFile); err != nil {
		return err
	}
	restore := func() error { return c.Call(ctx, node, useCookie(savedFile, peersOf(c, node)...), nil) }
	failed := restore()
	if _, err := c.Run(ctx, node.Container, "cp", "--preserve=all", savedFile, cookieFile); err != nil {
		return err
	}
	if failed == nil || restore() == nil {
		return nil
	}
	// The node runs with a cookie that is in no file any more. It gets the right one when it starts.
	if err := c.Kill(ctx, node.Container); err != nil {
		return err
	}
	if err := startAll(ctx, c, node.Container); err != nil {
		return err
	}
	return awaitServing(ctx, c, node)
}

// checkUnseen returns nil if a node's peers answer, and none of those that do sees it running.
func checkUnseen(ctx context.Context, c *cluster.Cluster, node topology.NodeOutput) error {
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
		return fmt.Errorf("no peer of %s answers", node.Name)
	}
	return nil
}
