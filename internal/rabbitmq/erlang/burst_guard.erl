%% burst_guard lets a memory alarm stop publishers before they have filled a node. It maintains two settings that
%% RabbitMQ's configuration cannot hold, and that RabbitMQ resets when it restarts.
%%
%% The first is how quickly an alarm is raised. RabbitMQ checks its memory once a second, and the alarm then waits
%% for the CPU behind every busy connection.
%%
%% The second is the credit: the number of messages that a connection may pass to a channel, and a channel to a
%% classic queue, before it has to wait. An alarm does not stop these messages, so their total must fit into memory.
%% A low credit slows down a single fast publisher, so it only applies while there are many channels. A channel keeps
%% the credit with which it has first published.
%%
%% The receiver renews the credit after it has handled a portion of messages. A sender whose credit is less than
%% another node's portion would wait forever, so the credit is only lowered as far as the peers allow.
%%
%% It also lets an alarm clear. RabbitMQ flushes the write-ahead log of the quorum queues when an alarm begins, but dead
%% letters and acknowledgements fill it again. It would stay in memory, because blocked publishers cannot fill the rest.
-module(burst_guard).

-export([start/1, self_test/1]).
-actions([start/1]).

%% The time between two checks of the node's memory and channels, and the timeout for a peer, in milliseconds.
-define(INTERVAL, 50).
-define(PEER_TIMEOUT, 1000).
%% The time between two flushes of the write-ahead log during a memory alarm, in milliseconds.
-define(FLUSH_INTERVAL, 5000).
-define(CREDIT, credit_flow_default_credit).

%% The type FlowControl in topology/budget.go describes the settings.
-type settings() :: #{binary() => pos_integer()}.
%% The connected nodes, and the largest portion that any of them uses.
-type peers() :: {[node()], non_neg_integer()}.

-spec start(settings()) -> ok.
start(Settings) ->
    warren_process:start(?MODULE, fun() -> run(Settings) end),
    warren_process:start(burst_guard_flusher, fun flush_during_alarms/0).

-spec flush_during_alarms() -> no_return().
flush_during_alarms() ->
    timer:sleep(?FLUSH_INTERVAL),
    try
        has_memory_alarm() andalso rabbit_quorum_queue:wal_force_roll_over(node())
    catch
        _:_ -> false % RabbitMQ is not running.
    end,
    flush_during_alarms().

-spec has_memory_alarm() -> boolean().
has_memory_alarm() -> lists:keymember({resource_limit, memory, node()}, 1, rabbit_alarm:get_alarms()).

%% The process must keep up with a crowd of clients that connect at once.
-spec run(settings()) -> no_return().
run(Settings) ->
    process_flag(priority, high),
    loop(Settings, {[], 0}).

-spec loop(settings(), peers()) -> no_return().
loop(Settings, Known) ->
    Peers =
        try
            hasten_alarm(),
            adjust_credit(Settings, refresh(Known))
        catch
            _:_ -> Known % RabbitMQ is not running, or a peer has not responded.
        end,
    timer:sleep(?INTERVAL),
    loop(Settings, Peers).

-spec hasten_alarm() -> term().
hasten_alarm() ->
    Hasten = fun(State) -> process_flag(priority, high), State end,
    process_info(whereis(vm_memory_monitor), priority) =:= {priority, high} orelse begin
        ok = vm_memory_monitor:set_check_interval(?INTERVAL),
        [sys:replace_state(Name, Hasten) || Name <- [rabbit_alarm, vm_memory_monitor]]
    end.

-spec refresh(peers()) -> peers().
refresh({Nodes, _} = Known) ->
    case nodes() of
        Nodes ->
            Known;
        Now ->
            Answers = erpc:multicall(Now, application, get_env, [rabbit, ?CREDIT], ?PEER_TIMEOUT),
            {Now, lists:max([0 | lists:map(fun({ok, {ok, {_, Portion}}}) -> Portion end, Answers)])}
    end.

%% An operator's own setting is left alone. Before 4.0, RabbitMQ has no such term, and keeps its credit.
-spec adjust_credit(settings(), peers()) -> peers().
adjust_credit(#{<<"highCredit">> := High, <<"portion">> := Portion} = Settings, {Nodes, Largest} = Peers) ->
    case {application:get_env(rabbit, ?CREDIT), persistent_term:get(?CREDIT, none)} of
        {{ok, {High, Portion}}, {Current, _}} ->
            Channels = ets:info(channel_created, size) * (1 + length(Nodes)),
            persistent_term:put(?CREDIT, {max(credit(Settings, Channels, Current), 2 * Largest), Portion});
        _ ->
            ok
    end,
    Peers.

%% Each change makes the VM scan all processes, so the credit does not follow small changes in the channels.
-spec credit(settings(), non_neg_integer(), pos_integer()) -> pos_integer().
credit(#{<<"manyChannels">> := Many, <<"lowCredit">> := Low}, Channels, _) when Channels > Many -> Low;
credit(#{<<"manyChannels">> := Many, <<"highCredit">> := High}, Channels, _) when Channels < Many div 2 -> High;
credit(_, _, Current) -> Current.

-spec self_test(map()) -> true.
self_test(_) ->
    true = is_boolean(has_memory_alarm()),
    _ = hasten_alarm(),
    ?INTERVAL = vm_memory_monitor:get_check_interval(),
    {priority, high} = process_info(whereis(rabbit_alarm), priority),
    {ok, {_, _}} = application:get_env(rabbit, ?CREDIT),
    Settings = #{<<"manyChannels">> => 50, <<"lowCredit">> => 40, <<"highCredit">> => 400},
    [400, 100, 40] = [credit(Settings, Channels, 100) || Channels <- [24, 50, 51]],
    true = is_integer(ets:info(channel_created, size)).
