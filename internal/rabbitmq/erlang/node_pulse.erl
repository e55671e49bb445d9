%% node_pulse reports the state of this node to the node's agent several times a second. Each report is one
%% datagram on the loopback interface, whose size does not depend on what the node holds. The agent uses them to
%% answer the load balancers' checks.
%%
%% It also adds to the node's metrics what RabbitMQ tells only queue by queue: Raft's elections, and the replicas
%% that do not run.
%%
%% Each node starts this module when it has booted, unless it has failed the self-test. Without reports, the agent
%% tells the load balancers that the node is fine.
-module(node_pulse).

-export([start/1, self_test/1]).
%% The callbacks of a prometheus_collector.
-export([collect_mf/2, deregister_cleanup/1]).

%% Milliseconds between two pulses.
-define(INTERVAL, 200).
%% Milliseconds until a pulse that failed starts again.
-define(REST, 1000).
-define(LOOPBACK, {127, 0, 0, 1}).
%% The Raft systems that RabbitMQ starts. Each has a journal, and a supervisor of the servers that use it.
-define(SYSTEMS, [coordination, quorum_queues]).

%% start sends pulses to a UDP port.
-spec start(inet:port_number()) -> pid().
start(Port) ->
    %% Not linked to any process, so that none ends with it.
    spawn(fun() ->
        true = register(?MODULE, self()),
        keep(Port)
    end).

keep(Port) ->
    {Pulse, Monitor} = spawn_monitor(fun() -> pulse(Port) end),
    receive
        {'DOWN', Monitor, process, Pulse, Reason} ->
            log(warning, "The node's pulse failed: ~tp", [Reason])
    end,
    timer:sleep(?REST),
    keep(Port).

pulse(Port) ->
    %% The pulse must not stop because the node is busy.
    process_flag(priority, high),
    {ok, Socket} = gen_udp:open(0, [{ip, ?LOOPBACK}, {active, false}]),
    self() ! beat,
    loop(#{socket => Socket, port => Port, members => [], draining => false, asked => none}).

loop(#{asked := Asked, socket := Socket, port := Port} = S) ->
    receive
        beat ->
            erlang:send_after(?INTERVAL, self(), beat),
            Now = ask(S),
            _ = gen_udp:send(Socket, ?LOOPBACK, Port, text(Now)), % nobody listens before the agent does
            loop(Now);
        {'DOWN', Asked, process, _, Answer} ->
            loop(learn(Answer, S#{asked := none}));
        _ ->
            loop(S)
    end.

%% ask asks RabbitMQ in a process of its own, because it may take long to answer, or never do.
ask(#{asked := none} = S) ->
    case runs() of
        true ->
            {_, Monitor} = spawn_monitor(fun() -> exit(standing()) end),
            S#{asked := Monitor};
        false ->
            S#{members := [], draining := false}
    end;
ask(S) ->
    S.

standing() ->
    %% This is repeated, because the registry is gone whenever RabbitMQ stops.
    try_to(fun() -> prometheus_registry:register_collector(?MODULE) end),
    {standing, try_to(fun() -> rabbit_nodes:all() end),
     try_to(fun() -> rabbit_maintenance:is_being_drained_local_read(node()) end)}.

%% learn keeps what RabbitMQ has answered. What it could not tell stays as it was.
learn({standing, Members, Draining}, S) ->
    known(draining, Draining, is_boolean(Draining),
          known(members, Members, is_list(Members) andalso Members =/= [], S));
learn(_, S) ->
    S.

known(Key, Value, true, S) -> S#{Key := Value};
known(_, _, false, S) -> S.

try_to(F) ->
    try F() catch _:_ -> unknown end.

%% runs tells whether RabbitMQ runs, or boots, in this virtual machine.
runs() ->
    whereis(rabbit_sup) =/= undefined.

text(#{members := Members, draining := Draining}) ->
    Connected = [node() | nodes()],
    Present = length([N || N <- Members, lists:member(N, Connected)]),
    Lost = lists:join(",", [io_lib:format("\"~ts\"", [S]) || S <- ?SYSTEMS, runs(), is_lost(S)]),
    io_lib:format("{\"tickSeconds\":~b,\"members\":~b,\"present\":~b,\"draining\":~ts,\"lost\":[~ts]}",
                  [application:get_env(kernel, net_ticktime, 60), length(Members), Present, Draining, Lost]).

%% is_lost tells whether RabbitMQ has started a Raft system that is gone. The node lives on without the queues
%% in it, and nothing starts them again.
is_lost(System) ->
    try ra_system:fetch(System) of
        #{names := #{wal := Journal, server_sup := Servers}} ->
            whereis(Journal) =:= undefined orelse whereis(Servers) =:= undefined;
        _ ->
            false
    catch
        _:_ -> false
    end.

collect_mf(_Registry, Add) ->
    try_to(fun() -> lists:foreach(Add, metrics()) end),
    ok.

metrics() ->
    Elections = elections(),
    [
        prometheus_model_helpers:create_mf(warren_raft_groups,
            "Raft groups with a member on this node.", gauge, length(Elections)),
        prometheus_model_helpers:create_mf(warren_raft_elections,
            "Elections that these members have called since they started.", gauge, lists:sum(Elections)),
        prometheus_model_helpers:create_mf(warren_raft_stopped_replicas,
            "Replicas of quorum queues that belong on this node and do not run.", gauge, stopped_replicas())
    ].

elections() ->
    [N || #{elections := N} <- maps:values(ra_counters:overview())].

%% A node in maintenance has stopped its replicas on purpose.
stopped_replicas() ->
    case rabbit_maintenance:is_being_drained_local_read(node()) of
        true -> 0;
        false -> length([Q || Q <- rabbit_amqqueue:list_local_quorum_queues(),
                              whereis(element(1, amqqueue:get_pid(Q))) =:= undefined])
    end.

deregister_cleanup(_Registry) ->
    ok.

log(Level, Format, Arguments) ->
    logger:log(Level, Format, Arguments, #{domain => [rabbitmq]}).

%% The module ignores most failures while it runs, so the self-test checks each answer that it relies on.
self_test(_) ->
    Self = node(),
    {ok, _} = application:ensure_all_started(prometheus),
    true = runs(),
    {standing, [Self], false} = standing(),
    true = prometheus_registry:collector_registeredp(?MODULE),
    #{names := #{wal := _, server_sup := _}} = ra_system:fetch(quorum_queues),
    false = is_lost(quorum_queues),
    [_ | _] = elections(),
    0 = stopped_replicas(),
    [_, _, _] = metrics().
