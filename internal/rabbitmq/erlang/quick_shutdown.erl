%% quick_shutdown prevents a node's shutdown from waiting for other nodes that are shutting down at the same
%% time. It handles SIGTERM just before Erlang's own handler, which stops RabbitMQ.
%%
%% Without a majority, RabbitMQ 4.3 waits in two places. A stopping classic queue records its state in the
%% metadata store, which only fails after Khepri's default timeout of 30 s. A channel that uses a quorum
%% queue also delays the closing of its connection by 5 s.
-module(quick_shutdown).
-behaviour(gen_event).

-export([start/1, init/1, handle_event/2, handle_call/2, self_test/1]).
-actions([start/1]).

%% The timeout for writes to the metadata store during the shutdown, in milliseconds.
-define(STORE_TIMEOUT, 500).
%% How long the replicas keep running after the connections have closed, in milliseconds. This preserves the
%% majority while the other nodes close their own connections.
-define(GRACE_PERIOD, 1000).
%% The time after which the shutdown begins in any case, in milliseconds.
-define(TIMEOUT, 2000).
%% How many times the self-test tries to resume a listener, and the pause between attempts in milliseconds.
-define(RESUME_ATTEMPTS, 100).
-define(RESUME_INTERVAL, 100).

%% The handler that was added last is called first.
start(_) -> ok = gen_event:add_handler(erl_signal_server, ?MODULE, []).

init([]) -> {ok, running}.

handle_call(_, State) -> {ok, ok, State}.

%% Only the first SIGTERM is handled. Even then, the node may already be shutting down for another reason, and
%% application:set_env fails during a shutdown. All the work is therefore done in a separate process.
handle_event(sigterm, running) ->
    {_, Ref} = spawn_monitor(fun() ->
        ok = application:set_env(khepri, default_timeout, ?STORE_TIMEOUT),
        rabbit:is_running() andalso disconnect_clients()
    end),
    receive
        {'DOWN', Ref, _, _, _} -> ok
    after ?TIMEOUT -> demonitor(Ref, [flush])
    end,
    {ok, stopping};
handle_event(_, State) ->
    {ok, State}.

%% A drained node has no connections, so it skips the grace period.
disconnect_clients() ->
    lists:foreach(fun ranch:suspend_listener/1, maps:keys(ranch:info())),
    case rabbit_maintenance:close_all_client_connections() of
        {ok, 0} -> ok;
        {ok, _} -> timer:sleep(?GRACE_PERIOD)
    end.

self_test(_) ->
    Listeners = maps:keys(ranch:info()),
    ok = disconnect_clients(),
    lists:foreach(fun(Listener) -> ok = resume_listener(Listener, ?RESUME_ATTEMPTS) end, Listeners).

%% Erlang closes the socket of a suspended listener asynchronously, so its port can still be in use.
resume_listener(Listener, AttemptsLeft) ->
    case ranch:resume_listener(Listener) of
        {error, eaddrinuse} when AttemptsLeft > 1 ->
            timer:sleep(?RESUME_INTERVAL),
            resume_listener(Listener, AttemptsLeft - 1);
        Result ->
            Result
    end.
