package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"warren/internal/rabbitmq"
	"warren/internal/wait"
	"warren/topology"
)

const (
	// trialTimeout bounds a trial. A node without data boots in 5 to 50 s.
	trialTimeout = 5 * time.Minute
	// scriptPath has missingPlugins, and missingPath its answer.
	scriptPath, missingPath = topology.RunPath + "/trial.script", topology.RunPath + "/missing"
)

// missingPlugins is evaluated by the node itself when it has booted: a command-line tool would take a second
// virtual machine. It lists the plugins that are enabled and do not run, and the backends and mechanisms of
// authentication that are configured and whose plugin does not run. RabbitMQ boots without either. Since 4.3
// drops such backends from its settings, it is asked to read its files again if they name any.
//
// It never returns, so that the node does not go on to compile Warren's modules, which a trial does not need.
const missingPlugins = `
ok = rabbit:await_startup(node(), false, 300000),
Env = fun(Key) -> application:get_env(rabbit, Key, []) end,
{ok, [Enabled]} = file:consult(Env(enabled_plugins_file)),
Running = [App || {App, _, _} <- application:which_applications()],
Written = try
    #{config_files := Files, config_advanced_file := Advanced} = rabbit_prelaunch_conf:get_config_state(),
    {match, _} = re:run([Text || File <- Files, {ok, Text} <- [file:read_file(File)]], "auth_backends"),
    Config = rabbit_prelaunch_conf:generate_config_from_cuttlefish_files(
        rabbit_prelaunch:get_context(), Files, Advanced),
    proplists:get_value(auth_backends, proplists:get_value(rabbit, Config), [])
catch _:_ -> [] end,
Backends = lists:usort(lists:flatten(
    [if is_tuple(B) -> tuple_to_list(B); true -> B end || B <- Written ++ Env(auth_backends)])),
Runs = fun(B) -> lists:member(application:get_application(B), [{ok, App} || App <- Running]) end,
Mechanisms = [M || {M, _} <- rabbit_registry:lookup_all(auth_mechanism)],
Missing = (Enabled -- Running) ++ [B || B <- Backends, not Runs(B)] ++ (Env(auth_mechanisms) -- Mechanisms),
Answer = "` + missingPath + `",
ok = file:write_file(Answer ++ ".new", lists:join(", ", [io_lib:format("~p", [M]) || M <- Missing])),
ok = file:rename(Answer ++ ".new", Answer),
timer:sleep(infinity).
`

// Trial boots RabbitMQ, which has neither data nor a network, and returns what keeps it from serving: it
// ends, lacks a plugin that was asked for, or does not do what Warren and its clients need. RabbitMQ is left
// running, and ends with the container.
func (a *Agent) Trial(ctx context.Context, cookie string) error {
	go a.reaper.Reap()
	arguments := fmt.Sprintf("-eval ok=file:eval(%q) %s", scriptPath, os.Getenv(topology.ErlangArgsVariable))
	if err := errors.Join(
		os.RemoveAll(missingPath), // of an earlier run of this container
		os.WriteFile(scriptPath, []byte(missingPlugins), 0o600),
		os.Setenv(topology.ErlangArgsVariable, arguments),
	); err != nil {
		return err
	}
	if err := a.Start(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, trialTimeout)
	defer cancel()
	var missing []byte
	err := wait.Until(ctx, 50*time.Millisecond, "RabbitMQ to boot", func(context.Context) (err error) {
		select {
		case <-a.ended:
			return wait.Abort(errEnded)
		default:
		}
		if missing, err = os.ReadFile(missingPath); err != nil {
			return errors.New("it is still booting")
		}
		return nil
	})
	switch {
	case err != nil:
		return err
	case len(missing) > 0:
		return fmt.Errorf("RabbitMQ runs without %s: check warren:plugins, warren:pluginFiles and the image",
			missing)
	}
	self := string(a.desired.Self)
	var problems []error
	if _, err := a.rabbit.Identity(ctx, self); err != nil {
		problems = append(problems, fmt.Errorf("the metrics can't be read: %w", err))
	}
	if _, err := a.rabbit.Nodes(ctx, self); err != nil {
		problems = append(problems, fmt.Errorf("the management API does not take Warren's password: %w", err))
	}
	if err := declareQueue(ctx, topology.Secrets{ErlangCookie: cookie}.AgentPassword()); err != nil {
		problems = append(problems, fmt.Errorf("a client can't log in and declare a quorum queue: %w", err))
	}
	if len(problems) > 0 {
		return errors.Join(problems...)
	}
	return a.answer(context.WithoutCancel(ctx), self)
}

// answer makes the requests that were left for the trial, and writes down why the node has refused each.
func (a *Agent) answer(ctx context.Context, node string) error {
	var requests []rabbitmq.Request
	text, err := os.ReadFile(topology.TrialRequestsPath)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := errors.Join(err, json.Unmarshal(text, &requests)); err != nil {
		return err
	}
	answers := make([]string, len(requests))
	for i, r := range requests {
		err := a.rabbit.Do(ctx, node, time.Minute, r.Method, r.Path, r.Body, nil)
		if refused, ok := errors.AsType[*rabbitmq.StatusError](err); ok {
			answers[i] = cmp.Or(refused.Reason, refused.Error())
		} else if err != nil {
			return err
		}
	}
	text, err = json.Marshal(answers)
	return errors.Join(err, os.WriteFile(topology.TrialAnswersPath, text, 0o600))
}

// declareQueue logs in to the node in this container, and declares a quorum queue.
func declareQueue(ctx context.Context, password string) error {
	uri := amqp.URI{
		Scheme: "amqp", Host: "127.0.0.1", Port: topology.AMQPPort, Vhost: topology.DefaultVirtualHost,
		Username: topology.AgentUsername, Password: password,
	}
	connection, err := amqp.Dial(uri.String())
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { _ = connection.CloseDeadline(time.Now()) }) // the library has no deadlines
	channel, err := connection.Channel()
	if err != nil {
		return err
	}
	_, err = channel.QueueDeclare("warren-trial-quorum", true, false, false, false,
		amqp.Table{topology.QueueTypeArgument: topology.QuorumQueue})
	return err
}
