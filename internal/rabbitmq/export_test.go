package rabbitmq

// ForAgentWithFiles is like ForAgent, but reads its two files from custom paths. reachPath describes how to
// reach nodes on other hosts, and caPath contains the CA certificate that verifies them.
func ForAgentWithFiles(cookie string, tools Tools, dial Dialer, reachPath, caPath string) *Client {
	return network{dial, reachPath, caPath}.client(cookie, tools)
}
