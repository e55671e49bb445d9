%% transit_guard limits the bytes of the large messages that a node's publishers have on their way to a queue.
%%
%% A memory alarm cannot stop the messages that connections have already passed to their channels. RabbitMQ limits only
%% their number, and only for each channel. With a low credit (see burst_guard), that is enough for small messages, but
%% a crowd of publishers can still have gigabytes of large ones on their way to one queue.
%%
%% A connection therefore leases room from a gate before it reads a large message, and waits its turn if there is none.
%% The lease ends when the message has reached the nodes of its queues, where it counts toward an alarm, and when its
%% quorum queues have committed it. A leader would otherwise fill up to the alarm with a backlog, and need still more
%% memory to replicate it.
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
%% A lease also ends if its message has not left its channel after LEASE_TIME, or has not arrived COMMIT_TIME later. A
%% slow client, a stuck channel or a queue without a leader therefore holds up nobody for long. All times are in
%% milliseconds.
-define(LEASE_TIME, 1000).
-define(COMMIT_TIME, 5000).
%% The pause before each check of which messages have arrived.
-define(CHECK_INTERVAL, 20).
%% A wait of up to this length needs no precautions.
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
    %% The messages that have left their channels, newest first.
    sent = [] :: [sent()],
    is_checking = false :: boolean(),
    waiting = queue:new() :: queue:queue({Asker :: reference(), Bytes :: pos_integer()})
}).

-type lease() :: {reference(), Ends :: integer()}.
-type sent() :: {Channel :: pid(), Lease :: reference()}.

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
end_when_handled({Timer, _}, Channel) -> Channel ! {'$gen_call', {?MODULE, {Channel, Timer}}, flush}, ok;
end_when_handled(undefined, _) -> ok.

%% The gate

-spec run_gate(pos_integer()) -> no_return().
run_gate(Room) ->
    process_flag(priority, high),
    serve(#gate{room = Room}).

-spec serve(#gate{}) -> no_return().
serve(#gate{room = Room, leases = Leases, waiting = Waiting} = Gate) ->
    Next =
        receive
            {lease, Asker, Bytes} -> Gate#gate{waiting = queue:in({Asker, min(Bytes, Room div ?MIN_LEASES)}, Waiting)};
            {timeout, Timer, _} -> release([Timer], Gate);
            {{Channel, Timer}, ok} when is_map_key(Timer, Leases) -> renew(Channel, Timer, Gate);
            {_Expired, ok} -> Gate;
            {arrived, Timers} -> release(Timers, Gate#gate{is_checking = false})
        end,
    serve(check(admit(Next))).

%% renew gives a message that has left its channel the time to arrive.
-spec renew(pid(), reference(), #gate{}) -> #gate{}.
renew(Channel, Timer, #gate{leases = Leases, sent = Sent} = Gate) ->
    _ = erlang:cancel_timer(Timer),
    {Bytes, Others} = maps:take(Timer, Leases),
    Renewed = erlang:start_timer(?COMMIT_TIME, self(), expired),
    Gate#gate{leases = Others#{Renewed => Bytes}, sent = [{Channel, Renewed} | Sent]}.

%% The gate saves itself the checks while it has plenty of room.
-spec check(#gate{}) -> #gate{}.
check(#gate{is_checking = false, sent = [_ | _] = Sent, used = Used, room = Room} = Gate) when Used > Room div 4 ->
    Self = self(),
    spawn_link(fun() -> timer:sleep(?CHECK_INTERVAL), Self ! {arrived, arrived(Sent)} end),
    Gate#gate{is_checking = true};
check(Gate) ->
    Gate.

%% A message for another node waits in that node's send buffer. It has reached the node once a later call has returned.
-spec arrived([sent()]) -> [reference()].
arrived(Sent) ->
    _ = erpc:multicall(nodes(), erlang, node, [], ?LEASE_TIME),
    Deadline = erlang:monotonic_time(millisecond) + ?SHORT_WAIT,
    ByChannel = maps:groups_from_list(fun({Channel, _}) -> Channel end, fun({_, Timer}) -> Timer end, Sent),
    Requests = [
        {gen_server:send_request(Channel, {{info, [pending_raft_commands]}, infinity}), Timers}
     || {Channel, Timers} <- maps:to_list(ByChannel)
    ],
    lists:append([committed(gen_server:receive_response(Id, {abs, Deadline}), Timers) || {Id, Timers} <- Requests]).

%% A channel only tells how many of its commands are uncommitted. They are taken to be its newest large messages.
-spec committed(term(), [reference()]) -> [reference()].
committed({reply, {ok, [{_, Pending}]}}, Timers) -> lists:nthtail(min(Pending, length(Timers)), Timers);
committed(timeout, _) -> [];
committed({error, _Closed}, Timers) -> Timers.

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

-spec release([reference()], #gate{}) -> #gate{}.
release(Timers, #gate{used = Used, leases = Leases, sent = Sent} = Gate) ->
    lists:foreach(fun erlang:cancel_timer/1, Timers),
    Rest = maps:without(Timers, Leases),
    Gate#gate{
        used = Used - lists:sum(maps:values(maps:with(Timers, Leases))),
        leases = Rest,
        sent = [Message || {_, Timer} = Message <- Sent, is_map_key(Timer, Rest)]
    }.

%% The test's process acts as a connection and as its channel.
-spec self_test(map()) -> term().
self_test(_) ->
    true = lists:member(pending_raft_commands, rabbit_channel:info_keys()),
    [oldest] = committed({reply, {ok, [{pending_raft_commands, 2}]}}, [newest, newer, oldest]),
    ok = start(?MIN_LEASES * ?LARGE),
    warren_self_test:await(fun() -> is_pid(whereis(?MODULE)) end),
    put(?HEARTBEATERS, {none, none}),
    Content = rabbit_basic:build_content(rabbit_basic:properties([]), <<0:(2 * ?LARGE)/unit:8>>),
    Send = fun(_) ->
        ok = do_flow(self(), method, Content),
        receive {'$gen_call', {?MODULE, {_, Timer}}, flush} -> Timer end
    end,
    [First | _] = lists:map(Send, lists:seq(1, ?MIN_LEASES)),
    %% One message more than fits has to wait until a lease has ended.
    Asker = alias(),
    ?MODULE ! {lease, Asker, ?LARGE},
    timeout = await_lease(Asker, ?CHECK_INTERVAL),
    ?MODULE ! {arrived, [First]},
    {_, _} = await_lease(Asker, infinity).
