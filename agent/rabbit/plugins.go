package rabbit

import (
	"context"
	"strings"
)

// missingPlugins waits for the end of the boot. Then it lists the plugins that are enabled and do not run,
// and the backends and mechanisms of authentication that are configured and whose plugin does not run.
// RabbitMQ boots without either. Since 4.3 drops such backends from its settings, it is asked to read its
// files again.
const missingPlugins = `ok = rabbit:await_startup(node(), false, 300000), ` +
	`Env = fun(Key) -> application:get_env(rabbit, Key, []) end, ` +
	`{ok, [Enabled]} = file:consult(Env(enabled_plugins_file)), ` +
	`Running = [App || {App, _, _} <- application:which_applications()], ` +
	`Written = try #{config_files := Files, config_advanced_file := Advanced} = ` +
	`rabbit_prelaunch_conf:get_config_state(), ` +
	`Config = rabbit_prelaunch_conf:generate_config_from_cuttlefish_files(` +
	`rabbit_prelaunch:get_context(), Files, Advanced), ` +
	`proplists:get_value(auth_backends, proplists:get_value(rabbit, Config), []) catch _:_ -> [] end, ` +
	`Backends = lists:usort(lists:flatten([if is_tuple(B) -> tuple_to_list(B); true -> B end ` +
	`|| B <- Written ++ Env(auth_backends)])), ` +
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
