package erlang

import "context"

// Evaluator passes a script to the standard input of [EvalCommand], and returns the command's output.
type Evaluator func(ctx context.Context, script string) (output string, err error)

// EvalCommand returns the command line that evaluates its standard input in a node. That is the node in
// RABBITMQ_NODENAME, or else the container's own.
//
// It has the effect of `rabbitmqctl eval`, whose Erlang VM needs a second of CPU time to start, but uses
// erl_call where that can connect. It asks before it passes the script on, so the script never runs twice.
// rabbitmqctl remains for nodes with TLS between them, for images without erl_call, and to explain why a node
// cannot be reached.
func EvalCommand() []string { return []string{"bash", "-c", preferErlCall, "rabbitmqctl", "eval"} }

// With -R, the node chooses the name of the caller. It reuses these names, which saves atoms.
const preferErlCall = `call=(erl_call -sname "${RABBITMQ_NODENAME:-rabbit@$HOSTNAME}" -R -fetch_stdout)
if [[ $RABBITMQ_CTL_ERL_ARGS != *inet_tls* ]] &&
	"${call[@]}" -timeout 2 -a 'erlang node' &>/dev/null </dev/null; then
	exec "${call[@]}" -e
fi
exec "$0" "$@"`
