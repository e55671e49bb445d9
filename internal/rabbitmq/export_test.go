package rabbitmq

// ForAgentWithFiles is like ForAgent, but takes the paths of the two files that ForAgent reads from fixed
// locations. The file at reachPath describes how to reach nodes on other hosts, and the file at caPath
// contains the CA certificate that verifies those nodes.
func ForAgentWithFiles(cookie string, tools Tools, dial Dialer, reachPath, caPath string) *Client {
	return agentNetwork{dial, reachPath, caPath}.client(cookie, tools)
}
