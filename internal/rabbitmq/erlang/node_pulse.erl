%% node_pulse sends a health report, called a pulse, to the node's agent several times a second. Each pulse
%% is one datagram on the loopback interface, and its size does not depend on how much data the node has.
%% The agent uses the pulses to respond to the load balancers' checks. Clients that connect directly find
%% the same information in the server property "majority", which RabbitMQ sends at the start of a handshake.
%%
%% The module also exports node-level metrics for values that RabbitMQ only reports per queue: the number of
%% Raft elections and the number of stopped replicas.
%%
%% Finally, it keeps the node at its configured tick time, from which the agent derives its timeout.
%%
%% Each node starts this module after booting, unless the module has failed the self-test. Without pulses,
%% the agent reports the node to the load balancers as ready.
-module(node_pulse).

-export([start/1, stopped_raft_systems/0, self_test/1]).
-actions([start/1]).
%% These are the callbacks of a prometheus_collector.
-export([collect_mf/2, deregister_cleanup/1]).

%% The time between two pulses, in milliseconds.
-define(INTERVAL, 200).
-define(LOOPBACK, {127, 0, 0, 1}).
%% The Raft systems that RabbitMQ starts. Each has a write-ahead log and a supervisor for its servers.
-define(SYSTEMS, [coordination, quorum_queues]).

%% start starts sending pulses to a UDP port.
-spec start(inet:port_number()) -> pid().
start(Port) -> warren_process:start(?MODULE, fun() -> pulse(Port) end).

pulse(Port) ->
    %% Pulses must continue even while the node is busy.
    process_flag(priority, high),
    {ok, Socket} = gen_udp:open(0, [{ip, ?LOOPBACK}, {active, false}]),
    self() ! beat,
    loop(#{socket => Socket, port => Port, members => [], draining => false, asked => none}).

loop(#{asked := Asked, socket := Socket, port := Port} = S) ->
    receive
        beat ->
            erlang:send_after(?INTERVAL, self(), beat),
            Now = ask(S),
            _ = gen_udp:send(Socket, ?LOOPBACK, Port, text(Now)), % This fails until the agent is listening.
            _ = try_to(fun() -> announce(majority(Now)) end),
            loop(Now);
        {'DOWN', Asked, process, _, Answer} ->
            loop(learn(Answer, S#{asked := none}));
        _ ->
            loop(S)
    end.

%% ask queries RabbitMQ in a separate process, because the query can be slow or hang.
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
    %% Register the collector every time, because the registry is lost whenever RabbitMQ stops.
    try_to(fun() -> prometheus_registry:register_collector(?MODULE) end),
    try_to(fun restore_tick_time/0),
    {standing, try_to(fun() -> rabbit_nodes:all() end),
     try_to(fun() -> rabbit_maintenance:is_being_drained_local_read(node()) end)}.

%% A node adopts the tick time of any peer that it calls (rabbit_misc:rpc_call), so the old value would survive a rolling
%% restart. The values may differ meanwhile, because the failure detector's heartbeats keep every connection busy.
-spec restore_tick_time() -> term().
restore_tick_time() ->
    net_kernel:get_net_ticktime() =:= tick_time() orelse net_kernel:set_net_ticktime(tick_time(), 0).

-spec tick_time() -> pos_integer().
tick_time() -> application:get_env(kernel, net_ticktime, 60).

%% learn stores the result of a query. A value that could not be determined keeps its previous value.
learn({standing, Members, Draining}, S) ->
    known(draining, Draining, is_boolean(Draining),
          known(members, Members, is_list(Members) andalso Members =/= [], S));
learn(_, S) ->
    S.

known(Key, Value, true, S) -> S#{Key := Value};
known(_, _, false, S) -> S.

try_to(F) ->
    try F() catch _:_ -> unknown end.

%% runs returns true if RabbitMQ is running or booting in this VM.
runs() ->
    whereis(rabbit_sup) =/= undefined.

text(#{members := Members, draining := Draining}) ->
    Present = length(present(Members)),
    Lost = lists:join(",", [io_lib:format("\"~ts\"", [S]) || S <- stopped_raft_systems()]),
    io_lib:format("{\"tickSeconds\":~b,\"members\":~b,\"present\":~b,\"draining\":~ts,\"lost\":[~ts]}",
                  [tick_time(), length(Members), Present, Draining, Lost]).

-spec present([node()]) -> [node()].
present(Members) ->
    Connected = [node() | nodes()],
    [N || N <- Members, lists:member(N, Connected)].

%% majority lists the members that this node is connected to, or is "none" if the node cannot serve quorum queues.
-spec majority(#{members := [node()], _ => _}) -> binary().
majority(#{members := []}) ->
    <<>>;
majority(#{members := Members}) ->
    Present = lists:sort(present(Members)),
    case 2 * length(Present) > length(Members) andalso stopped_raft_systems() =:= [] of
        true -> iolist_to_binary(lists:join(",", lists:map(fun atom_to_binary/1, Present)));
        false -> <<"none">>
    end.

%% announce keeps the configured properties. The application controller does not respond while RabbitMQ is stopping, and
%% must not delay the next pulse.
-spec announce(binary()) -> term().
announce(Majority) ->
    {ok, Properties} = application:get_env(rabbit, server_properties),
    Wanted = lists:keystore(majority, 1, Properties, {majority, Majority}),
    Wanted =:= Properties orelse application:set_env(rabbit, server_properties, Wanted, [{timeout, ?INTERVAL div 4}]).

stopped_raft_systems() ->
    [System || runs(), System <- ?SYSTEMS, is_lost(System)].

%% is_lost returns true if a Raft system that RabbitMQ started is no longer running. The node then keeps
%% running without the queues in that system, and RabbitMQ does not restart them.
is_lost(System) ->
    try ra_system:fetch(System) of
        #{names := #{wal := Journal, server_sup := Servers}} ->
            whereis(Journal) =:= undefined orelse whereis(Servers) =:= undefined;
        undefined ->
            rabbit:is_running();
        _ ->
            false
    catch
        _:_ -> false
    end.

%% The metrics copy the counters and the record of every quorum queue. They are omitted if that exceeds the budget.
collect_mf(_Registry, Add) ->
    try_to(fun() ->
        {ok, Metrics} = warren_budget:run(fun metrics/0),
        lists:foreach(Add, Metrics)
    end),
    ok.

metrics() ->
    Elections = elections(),
    [
        prometheus_model_helpers:create_mf(warren_raft_groups,
            "Raft groups with a member on this node.", gauge, length(Elections)),
        prometheus_model_helpers:create_mf(warren_raft_elections,
            "Elections that these members have triggered since they started.", gauge, lists:sum(Elections)),
        prometheus_model_helpers:create_mf(warren_raft_stopped_replicas,
            "Replicas of quorum queues that belong on this node but are not running.", gauge, stopped_replicas())
    ].

elections() ->
    [N || #{elections := N} <- maps:values(ra_counters:overview())].

%% A node in maintenance mode has stopped its replicas deliberately.
stopped_replicas() ->
    case rabbit_maintenance:is_being_drained_local_read(node()) of
        true -> 0;
        false -> length([Q || Q <- warren_budget:local_quorum_queues(),
                              whereis(element(1, amqqueue:get_pid(Q))) =:= undefined])
    end.

deregister_cleanup(_Registry) ->
    ok.

%% The module ignores most failures at run time, so the self-test checks every result that it relies on.
self_test(_) ->
    Self = node(),
    {ok, _} = application:ensure_all_started(prometheus),
    true = runs(),
    {standing, [Self], false} = standing(),
    true = prometheus_registry:collector_registeredp(?MODULE),
    #{names := #{wal := _, server_sup := _}} = ra_system:fetch(quorum_queues),
    [] = stopped_raft_systems(),
    <<"none">> = majority(#{members => [Self, absent@nowhere]}),
    _ = announce(majority(#{members => [Self]})),
    {ok, Properties} = application:get_env(rabbit, server_properties),
    Self = binary_to_atom(proplists:get_value(majority, Properties)),
    [_ | _] = elections(),
    0 = stopped_replicas(),
    [_, _, _] = metrics().
