package rabbitmq

// ForAgentWithFiles is like ForAgent, but reads its two files from custom paths. reachPath describes how to
// reach nodes on other hosts, and caPath contains the CA certificate that verifies them.
func ForAgentWithFiles(cookie string, tools Tools, dial Dialer, reach, authority string) *Client {
	return network{dial, reach, authority}.client(cookie, tools)
}
