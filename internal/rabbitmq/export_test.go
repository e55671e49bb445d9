package rabbitmq

// ReadFrom makes a client read how nodes are reached, and their authority, from other files.
func (c *Client) ReadFrom(reach, authority string) { c.reachPath, c.authorityPath = reach, authority }
