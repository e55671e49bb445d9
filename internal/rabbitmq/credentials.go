package rabbitmq

import (
	"context"
	"fmt"
	"net/http"
	"slices"

	"warren/topology"
)

// restoreUser creates the agent's user again, with its password and permissions. The command-line tools need
// only the Erlang cookie for that. It is called when a node refuses the user, because somebody has deleted or
// changed it. If ctx ends first, the user is still restored, and the next caller finds it.
func (c *Client) restoreUser(ctx context.Context, node string) error {
	restored := c.restoring.DoChan(node, func() (any, error) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), toolTimeout)
		defer cancel()
		return nil, c.giveUser(ctx, node)
	})
	select {
	case result := <-restored:
		return result.Err
	case <-ctx.Done():
		return fmt.Errorf("restoring the user %s: %w", topology.AgentUsername, ctx.Err())
	}
}

func (c *Client) giveUser(ctx context.Context, node string) error {
	if c.try(ctx, requestTimeout, http.MethodGet, node, "/api/whoami", nil, nil) == nil {
		return nil // another request was refused at the same time, and has restored it
	}
	// The password goes to the tool's standard input: an argument would show in the list of processes.
	_, err := c.tools.Run(ctx, Command{Tool: CTL, Node: node, Args: []string{"add_user", topology.AgentUsername},
		Input: c.password})
	if err != nil {
		_, err = c.tools.Run(ctx, Command{
			Tool: CTL, Node: node, Args: []string{"change_password", topology.AgentUsername}, Input: c.password,
		})
	}
	if err != nil {
		return fmt.Errorf("restoring the user %s: %w", topology.AgentUsername, err)
	}
	_, err = c.tools.Run(ctx, Command{
		Tool: CTL, Node: node,
		Args: []string{"set_user_tags", topology.AgentUsername, "administrator", topology.ManagedTag},
	})
	if err != nil {
		return fmt.Errorf("restoring the tags of the user %s: %w", topology.AgentUsername, err)
	}
	return nil
}

// GrantPermissions returns the names of all virtual hosts, and gives the agent permissions in each. Without permissions
// in a virtual host, RabbitMQ lists none of its queues, not even to an administrator.
func (c *Client) GrantPermissions(ctx context.Context, node string) ([]string, error) {
	var vhosts []struct {
		Name string `json:"name"`
	}
	if err := c.get(ctx, node, "/api/vhosts?disable_stats=true&columns=name", &vhosts); err != nil {
		return nil, err
	}
	var permissions []struct {
		VHost     string `json:"vhost"`
		Configure string `json:"configure"`
		Write     string `json:"write"`
		Read      string `json:"read"`
	}
	if err := c.get(ctx, node, "/api/users/"+topology.AgentUsername+"/permissions", &permissions); err != nil {
		return nil, err
	}
	var names, permitted []string
	for _, p := range permissions {
		if p.Configure == everything && p.Write == everything && p.Read == everything {
			permitted = append(permitted, p.VHost)
		}
	}
	for _, vhost := range vhosts {
		names = append(names, vhost.Name)
		if slices.Contains(permitted, vhost.Name) {
			continue
		}
		if err := c.permit(ctx, node, vhost.Name); err != nil {
			return nil, err
		}
	}
	return names, nil
}

// permit gives the agent all permissions in a virtual host.
func (c *Client) permit(ctx context.Context, node, vhost string) error {
	if HasNoPath(vhost) {
		_, err := c.eval(ctx, node, fmt.Sprintf(
			`ok = rabbit_auth_backend_internal:set_permissions(%[1]s, %[2]s, %[3]s, %[3]s, %[3]s, %[1]s).`,
			binary(topology.AgentUsername), binary(vhost), binary(everything)))
		return err
	}
	all := map[string]string{"configure": everything, "write": everything, "read": everything}
	path := "/api/permissions/" + segment(vhost) + "/" + topology.AgentUsername
	return c.do(ctx, http.MethodPut, node, path, all, nil)
}

// everything is the permission for all names.
const everything = ".*"
