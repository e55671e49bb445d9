package rabbitmq

// ForAgentWithFiles is ForAgent with other files for how nodes are reached, and for their authority.
func ForAgentWithFiles(cookie string, tools Tools, dial Dialer, reach, authority string) *Client {
	return network{dial, reach, authority}.client(cookie, tools)
}
