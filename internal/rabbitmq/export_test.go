package rabbitmq

// ForAgentWithFiles is like ForAgent, with custom paths for the reach file and the CA certificate.
func ForAgentWithFiles(cookie string, tools Tools, dial Dialer, reach, authority string) *Client {
	return network{dial, reach, authority}.client(cookie, tools)
}
