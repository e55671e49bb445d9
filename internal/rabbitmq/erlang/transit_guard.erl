%% transit_guard limits the bytes of the large messages that a node's publishers have on their way to a queue.
%%
%% A memory alarm cannot stop the messages that connections have already passed to their channels. RabbitMQ limits only
%% their number, and only for each channel. With a low credit (see burst_guard), that is enough for small messages, but
%% a crowd of publishers can still have gigabytes of large ones on their way to one queue.
%%
%% A connection therefore leases room from a gate before it reads a large message, and waits its turn if there is none.
%% The lease ends when the message has reached the nodes of its queues, where it counts toward an alarm.
-module(transit_guard).

-export([start/1, self_test/1]).
%% rabbit_reader calls these functions instead of RabbitMQ's own.
-export([start/7, process/2, process/3, setopts/2, do_flow/3]).
-actions([start/1]).
-series_specific([{rabbit_command_assembler, process, 2}, {rabbit_command_assembler, process, 3}]).

%% A message is large if its body has more than this many bytes.
-define(LARGE, 16384).
%% No lease counts for more than the gate's room divided by this number, so that a few slow clients cannot close it.
-define(MIN_LEASES, 8).
%% A lease also ends after this many milliseconds, so that a stuck channel or a silent peer holds up nobody for long.
-define(LEASE_TIME, 1000).
%% A wait of up to this many milliseconds needs no precautions.
-define(SHORT_WAIT, 100).
%% The keys in a connection's process dictionary.
-define(HEARTBEATERS, {?MODULE, heartbeaters}).
-define(LEASE, {?MODULE, lease}).
-define(UNREAD, {?MODULE, unread}).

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

-type lease() :: {reference(), Ends :: integer()}.

%% start takes the bytes that may be on their way from the node's connections to their queues.
-spec start(pos_integer()) -> ok.
start(Room) ->
    warren_process:start(?MODULE, fun() -> run_gate(Room) end),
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
note_unread({ok, Assembly} = Result) when element(1, Assembly) =:= content_body, element(3, Assembly) > ?LARGE ->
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
    Unread =:= undefined orelse holds(get(?LEASE)) orelse put(?LEASE, lease(Unread)),
    rabbit_net:setopts(Socket, Options);
setopts(Socket, Options) ->
    rabbit_net:setopts(Socket, Options).

%% do_flow passes a message to its channel. A large message has no lease yet if it came with an earlier read.
-spec do_flow(pid(), tuple(), tuple()) -> ok.
do_flow(Channel, Method, {content, _Class, _Decoded, _Properties, _Protocol, Body} = Content) ->
    Reserved = erase(?LEASE),
    Lease =
        case {holds(Reserved), iolist_size(Body)} of
            {true, _} -> Reserved;
            {false, Bytes} when Bytes > ?LARGE -> lease(Bytes);
            {false, _} -> undefined
        end,
    ok = rabbit_channel_common:do_flow(Channel, Method, Content),
    end_when_handled(Lease, Channel).

%% A connection that has to wait gives back the memory of its earlier messages. It reads no heartbeats meanwhile, which
%% is not its client's fault.
-spec lease(pos_integer()) -> lease() | undefined.
lease(Bytes) ->
    Asker = monitor(process, ?MODULE, [{alias, reply_demonitor}]),
    {?MODULE, node()} ! {lease, Asker, Bytes},
    case await_lease(Asker, ?SHORT_WAIT) of
        timeout ->
            garbage_collect(),
            ok = rabbit_heartbeat:pause_monitor(get(?HEARTBEATERS)),
            Lease = await_lease(Asker, infinity),
            ok = rabbit_heartbeat:resume_monitor(get(?HEARTBEATERS)),
            Lease;
        Lease ->
            Lease
    end.

%% A connection does not wait for a gate that is being restarted.
-spec await_lease(reference(), timeout()) -> lease() | undefined | timeout.
await_lease(Asker, Timeout) ->
    receive
        {Asker, Timer} -> {Timer, erlang:monotonic_time(millisecond) + ?LEASE_TIME};
        {'DOWN', Asker, _, _, _} -> undefined
    after Timeout -> timeout
    end.

-spec holds(lease() | undefined) -> boolean().
holds({_, Ends}) -> erlang:monotonic_time(millisecond) < Ends;
holds(undefined) -> false.

%% The channel answers flush when it has handled everything before it. Its answer goes to the gate.
-spec end_when_handled(lease() | undefined, pid()) -> ok.
end_when_handled({Timer, _}, Channel) -> Channel ! {'$gen_call', {?MODULE, Timer}, flush}, ok;
end_when_handled(undefined, _) -> ok.

%% The gate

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

%% The test's process acts as a connection and as its channel.
-spec self_test(map()) -> term().
self_test(_) ->
    ok = start(?MIN_LEASES * ?LARGE),
    warren_self_test:await(fun() -> is_pid(whereis(?MODULE)) end),
    put(?HEARTBEATERS, {none, none}),
    Began = erlang:monotonic_time(millisecond),
    Content = rabbit_basic:build_content(rabbit_basic:properties([]), <<0:(2 * ?LARGE)/unit:8>>),
    Send = fun(_) ->
        ok = do_flow(self(), method, Content),
        receive {'$gen_call', {?MODULE, _}, flush} -> ok end
    end,
    %% One message more than fits has to wait until the first lease has expired.
    lists:foreach(Send, lists:seq(0, ?MIN_LEASES)),
    true = erlang:monotonic_time(millisecond) - Began >= ?LEASE_TIME.
