package rabbit

import (
	"context"
	"strings"
)

// missingPlugins waits for the end of the boot. Then it lists the plugins that are enabled and do not run,
// and the backends and mechanisms of authentication that are configured and whose plugin does not run.
// RabbitMQ boots without either.
const missingPlugins = `ok = rabbit:await_startup(node(), false, 300000), ` +
	`Env = fun(Key) -> application:get_env(rabbit, Key, []) end, ` +
	`{ok, [Enabled]} = file:consult(Env(enabled_plugins_file)), ` +
	`Running = [App || {App, _, _} <- application:which_applications()], ` +
	`Backends = lists:flatten([if is_tuple(B) -> tuple_to_list(B); true -> B end ` +
	`|| B <- Env(auth_backends)]), ` +
	`Runs = fun(B) -> case application:get_application(B) of {ok, App} -> lists:member(App, Running); ` +
	`_ -> false end end, ` +
	`Mechanisms = [M || {M, _} <- rabbit_registry:lookup_all(auth_mechanism)], ` +
	`(Enabled -- Running) ++ [B || B <- Backends, not Runs(B)] ++ (Env(auth_mechanisms) -- Mechanisms).`

// MissingPlugins waits until a node has booted, and returns what its configuration asks for and it does not
// run, as names separated by commas; empty if there is nothing.
func (c *Client) MissingPlugins(ctx context.Context, node string) (string, error) {
	output, err := c.eval(ctx, node, missingPlugins)
	return strings.ReplaceAll(strings.Trim(strings.Join(strings.Fields(output), ""), "[]"), ",", ", "), err
}
