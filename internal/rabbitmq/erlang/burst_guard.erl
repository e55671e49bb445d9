%% burst_guard lets a memory alarm stop publishers before they have filled a node.
%%
%% An alarm cannot stop the messages that connections have already passed to their channels. RabbitMQ limits only their
%% number, and only for each channel, so a crowd of publishers can have gigabytes on their way to one queue. This module
%% limits their bytes for the whole node. A connection leases room for its messages from a gate, and waits its turn if
%% there is none. The lease ends when the messages have reached the nodes of their queues, and count toward an alarm.
%%
%% There are two gates. A large message needs its lease before it is read, and a slow client can take long to send it.
%% Small messages are leased in portions after they have been read, and never wait behind large ones.
%%
%% The module also makes RabbitMQ raise an alarm sooner. By default, it checks its memory once a second, and the alarm
%% then waits for the CPU behind every busy connection.
-module(burst_guard).

-export([start/1, self_test/1]).
%% rabbit_reader calls these functions instead of RabbitMQ's own.
-export([start/7, process/2, process/3, setopts/2, do_flow/3]).
-actions([start/1]).
-series_specific([{rabbit_command_assembler, process, 2}, {rabbit_command_assembler, process, 3}]).

-define(SMALL_GATE, burst_guard_small).
-define(LARGE_GATE, burst_guard_large).
%% These sizes are in bytes. A message is large if it exceeds a portion. The overhead is what a message costs in memory
%% besides its properties and its body.
-define(PORTION, 32768).
-define(OVERHEAD, 1024).
%% No lease counts for more than a gate's room divided by this number, so that a few slow clients cannot close it.
-define(MIN_LEASES, 8).
%% A lease also ends after this many milliseconds, so that a stuck channel or a silent peer holds up nobody for long.
-define(LEASE_TIME, 1000).
%% A wait of up to this many milliseconds needs no precautions.
-define(SHORT_WAIT, 100).
%% The time between two checks of the node's memory, and between two checks of that setting, in milliseconds.
-define(MEMORY_INTERVAL, 50).
-define(SETTING_INTERVAL, 1000).
%% The keys in a connection's process dictionary.
-define(HEARTBEATERS, {?MODULE, heartbeaters}).
-define(LEASE, {?MODULE, lease}).
-define(UNREAD, {?MODULE, unread}).
-define(UNLEASED, {?MODULE, unleased}).

-record(gate, {
    room :: pos_integer(),
    used = 0 :: non_neg_integer(),
    %% A lease is identified by the timer that ends it.
    leases = #{} :: #{reference() => pos_integer()},
    %% The leases whose messages have left their channels, and whether a round trip to the other nodes is under way.
    sent = #{} :: #{reference() => true},
    is_echoing = false :: boolean(),
    waiting = queue:new() :: queue:queue({Asker :: reference(), Bytes :: pos_integer()})
}).

-type lease() :: {Gate :: atom(), reference(), Ends :: integer()}.

%% start takes the bytes that may be on their way from the node's connections to their queues.
-spec start(pos_integer()) -> ok.
start(Room) ->
    warren_process:start(?MODULE, fun keep_alarm_prompt/0),
    %% Small messages get less, because their queue's garbage collection copies much of what they cost.
    warren_process:start(?SMALL_GATE, fun() -> run_gate(Room div 4) end),
    warren_process:start(?LARGE_GATE, fun() -> run_gate(Room div 2) end),
    warren_redirect:load(rabbit_reader, reader_calls(), ?MODULE).

%% The module of do_flow and the arity of process depend on the release.
-spec reader_calls() -> [mfa()].
reader_calls() ->
    {ok, {_, [{imports, Imports}]}} = beam_lib:chunks(code:which(rabbit_reader), [imports]),
    [DoFlow] = [Call || {_, do_flow, 3} = Call <- Imports],
    [Process] = [Call || {rabbit_command_assembler, process, _} = Call <- Imports],
    [{rabbit_heartbeat, start, 7}, {rabbit_net, setopts, 2}, Process, DoFlow].

%% A connection

%% start starts the processes that send and expect a connection's heartbeats.
-spec start(pid(), term(), term(), integer(), function(), integer(), function()) -> term().
start(Supervisor, Socket, Name, SendTimeout, Send, ReceiveTimeout, OnTimeout) ->
    Heartbeaters = rabbit_heartbeat:start(Supervisor, Socket, Name, SendTimeout, Send, ReceiveTimeout, OnTimeout),
    put(?HEARTBEATERS, Heartbeaters),
    Heartbeaters.

%% process adds a frame to the message that is being read.
-spec process(tuple(), term()) -> tuple().
process(Frame, Assembly) -> note_unread(rabbit_command_assembler:process(Frame, Assembly)).

-spec process(tuple(), term(), term()) -> tuple().
process(Frame, Assembly, MaxSize) -> note_unread(rabbit_command_assembler:process(Frame, Assembly, MaxSize)).

-spec note_unread(tuple()) -> tuple().
note_unread({ok, Assembly} = Result) when element(1, Assembly) =:= content_body, element(3, Assembly) > ?PORTION ->
    put(?UNREAD, element(3, Assembly)),
    Result;
note_unread(Result) ->
    erase(?UNREAD),
    Result.

%% setopts precedes every read from the socket. An alarm can block a connection in the middle of a message, so each read
%% checks that the lease still holds.
-spec setopts(term(), list()) -> ok | {error, term()}.
setopts(Socket, [{active, once}] = Options) ->
    Unread = get(?UNREAD),
    Unread =:= undefined orelse holds(get(?LEASE)) orelse put(?LEASE, lease(?LARGE_GATE, Unread)),
    rabbit_net:setopts(Socket, Options);
setopts(Socket, Options) ->
    rabbit_net:setopts(Socket, Options).

%% do_flow passes a message to its channel.
-spec do_flow(pid(), tuple(), tuple()) -> ok.
do_flow(Channel, Method, Content) ->
    Reserved = erase(?LEASE),
    Lease =
        case holds(Reserved) of
            true -> Reserved;
            false -> lease_after_reading(cost(Content))
        end,
    ok = rabbit_channel_common:do_flow(Channel, Method, Content),
    end_when_handled(Lease, Channel).

-spec cost(tuple()) -> pos_integer().
cost({content, _Class, _Decoded, Properties, _Protocol, Body}) -> iolist_size([Properties | Body]) + ?OVERHEAD.

-spec lease_after_reading(pos_integer()) -> lease() | undefined.
lease_after_reading(Cost) when Cost > ?PORTION ->
    lease(?LARGE_GATE, Cost);
lease_after_reading(Cost) ->
    case Cost + take_unleased() of
        Bytes when Bytes > ?PORTION -> lease(?SMALL_GATE, Bytes);
        Bytes -> put(?UNLEASED, Bytes), undefined
    end.

-spec take_unleased() -> non_neg_integer().
take_unleased() ->
    case erase(?UNLEASED) of
        undefined -> 0;
        Bytes -> Bytes
    end.

%% A connection that has to wait gives back the memory of its earlier messages. It reads no heartbeats meanwhile, which
%% is not its client's fault.
-spec lease(atom(), pos_integer()) -> lease() | undefined.
lease(Gate, Bytes) ->
    Asker = monitor(process, Gate, [{alias, reply_demonitor}]),
    {Gate, node()} ! {lease, Asker, Bytes},
    case await_lease(Gate, Asker, ?SHORT_WAIT) of
        timeout ->
            garbage_collect(),
            ok = rabbit_heartbeat:pause_monitor(get(?HEARTBEATERS)),
            Lease = await_lease(Gate, Asker, infinity),
            ok = rabbit_heartbeat:resume_monitor(get(?HEARTBEATERS)),
            Lease;
        Lease ->
            Lease
    end.

%% A connection does not wait for a gate that is being restarted.
-spec await_lease(atom(), reference(), timeout()) -> lease() | undefined | timeout.
await_lease(Gate, Asker, Timeout) ->
    receive
        {Asker, Timer} -> {Gate, Timer, erlang:monotonic_time(millisecond) + ?LEASE_TIME};
        {'DOWN', Asker, _, _, _} -> undefined
    after Timeout -> timeout
    end.

-spec holds(lease() | undefined) -> boolean().
holds({_, _, Ends}) -> erlang:monotonic_time(millisecond) < Ends;
holds(undefined) -> false.

%% The channel answers flush when it has handled everything before it. Its answer goes to the gate.
-spec end_when_handled(lease() | undefined, pid()) -> ok.
end_when_handled({Gate, Timer, _}, Channel) -> Channel ! {'$gen_call', {Gate, Timer}, flush}, ok;
end_when_handled(undefined, _) -> ok.

%% A gate

-spec run_gate(pos_integer()) -> no_return().
run_gate(Room) ->
    process_flag(priority, high),
    serve(#gate{room = Room}).

-spec serve(#gate{}) -> no_return().
serve(#gate{room = Room, leases = Leases, sent = Sent, waiting = Waiting} = Gate) ->
    Next =
        receive
            {lease, Asker, Bytes} -> Gate#gate{waiting = queue:in({Asker, min(Bytes, Room div ?MIN_LEASES)}, Waiting)};
            {timeout, Timer, _} -> release(Timer, Gate);
            {Timer, ok} when is_map_key(Timer, Leases) -> Gate#gate{sent = Sent#{Timer => true}};
            {_Expired, ok} -> Gate;
            {arrived, Timers} -> lists:foldl(fun release/2, Gate#gate{is_echoing = false}, Timers)
        end,
    serve(echo(admit(Next))).

%% A message for another node waits in that node's send buffer. It has arrived once a later call has returned. The gate
%% saves itself the calls while it has plenty of room.
-spec echo(#gate{}) -> #gate{}.
echo(#gate{is_echoing = false, sent = Sent, used = Used, room = Room} = Gate) when Sent =/= #{}, Used > Room div 4 ->
    Self = self(),
    spawn_link(fun() ->
        _ = erpc:multicall(nodes(), erlang, node, [], ?LEASE_TIME),
        Self ! {arrived, maps:keys(Sent)}
    end),
    Gate#gate{is_echoing = true, sent = #{}};
echo(Gate) ->
    Gate.

-spec admit(#gate{}) -> #gate{}.
admit(#gate{room = Room, used = Used, leases = Leases, waiting = Waiting} = Gate) ->
    case queue:out(Waiting) of
        {{value, {Asker, Bytes}}, Rest} when Used + Bytes =< Room ->
            Timer = erlang:start_timer(?LEASE_TIME, self(), expired),
            Asker ! {Asker, Timer},
            admit(Gate#gate{used = Used + Bytes, leases = Leases#{Timer => Bytes}, waiting = Rest});
        _ ->
            Gate
    end.

-spec release(reference(), #gate{}) -> #gate{}.
release(Timer, #gate{used = Used, leases = Leases, sent = Sent} = Gate) ->
    _ = erlang:cancel_timer(Timer),
    Bytes = maps:get(Timer, Leases, 0),
    Gate#gate{used = Used - Bytes, leases = maps:remove(Timer, Leases), sent = maps:remove(Timer, Sent)}.

%% The alarm

%% RabbitMQ's configuration cannot hold these settings, and RabbitMQ resets them when it restarts.
-spec keep_alarm_prompt() -> no_return().
keep_alarm_prompt() ->
    try
        hasten_alarm()
    catch
        _:_ -> ok % RabbitMQ is not running.
    end,
    timer:sleep(?SETTING_INTERVAL),
    keep_alarm_prompt().

-spec hasten_alarm() -> term().
hasten_alarm() ->
    Hasten = fun(State) -> process_flag(priority, high), State end,
    process_info(whereis(vm_memory_monitor), priority) =:= {priority, high} orelse begin
        ok = vm_memory_monitor:set_check_interval(?MEMORY_INTERVAL),
        [sys:replace_state(Name, Hasten) || Name <- [rabbit_alarm, vm_memory_monitor]]
    end.

%% The test's process acts as a connection and as its channel.
-spec self_test(map()) -> term().
self_test(_) ->
    ok = start(4 * ?MIN_LEASES * ?PORTION),
    warren_self_test:await(fun() -> process_info(whereis(rabbit_alarm), priority) =:= {priority, high} end),
    ?MEMORY_INTERVAL = vm_memory_monitor:get_check_interval(),
    warren_self_test:await(fun() -> is_pid(whereis(?SMALL_GATE)) andalso is_pid(whereis(?LARGE_GATE)) end),

    put(?HEARTBEATERS, {none, none}),
    Content = rabbit_basic:build_content(rabbit_basic:properties([]), <<0:(?PORTION div 2)/unit:8>>),
    [ok = do_flow(self(), method, setelement(4, Content, <<>>)) || _ <- [first, second]],
    receive {'$gen_call', {?SMALL_GATE, _}, flush} -> ok end,

    %% One lease more than fits has to wait until the first has expired.
    Began = erlang:monotonic_time(millisecond),
    [{_, _, _} = lease(?LARGE_GATE, 100 * ?PORTION) || _ <- lists:seq(0, ?MIN_LEASES)],
    true = erlang:monotonic_time(millisecond) - Began >= ?LEASE_TIME.
