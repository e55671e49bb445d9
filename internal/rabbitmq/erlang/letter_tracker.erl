%% letter_tracker keeps a change of leader from dropping the messages that are dead-lettered to a quorum queue.
%%
%% Unless a queue dead-letters at least once, RabbitMQ sends each message to the target's last known leader, and asks
%% for no confirmation. A leader drops such messages while it hands over, so every restart of a node would lose some.
%%
%% This module takes over that call. It sends the message just as RabbitMQ does, but keeps a copy until the target has
%% confirmed it. If a confirmation is late, it sends a barrier, which is a command without any effect. Raft applies
%% commands in order, so a message that is still unconfirmed after the barrier was dropped, and is sent again.
%%
%% The copies are only in memory. If they exceed the memory budget, further messages are sent without a copy.
-module(letter_tracker).

-export([start/1, self_test/1]).
%% rabbit_fifo_client calls this function in place of Ra's.
-export([pipeline_command/2]).
-actions([start/1]).

%% How often to look for late confirmations, and when to give up on a message, in milliseconds. Its target may have
%% been deleted.
-define(INTERVAL, 100).
-define(LIFETIME, 300000).

%% The table has the row {free, Bytes, Tracker}, and a row {{Group, Number}, Command, Bytes, Sent} for each copy. The
%% numbers ascend. A barrier has the negated number of the last message that it covers.
-type server() :: {atom(), node()}.

-spec start(term()) -> ok.
start(_) ->
    ok = warren_redirect:load(rabbit_fifo_client, [{ra, pipeline_command, 2}], ?MODULE),
    warren_process:start(?MODULE, fun run/0).

%%% Sending, in the process of the queue that dead-letters

-spec pipeline_command(server(), term()) -> ok.
pipeline_command({Group, _} = Server, Command) ->
    case keep_copy(Group, Command) of
        {Number, Tracker} -> send(Server, Command, Number, Tracker);
        none -> ra:pipeline_command(Server, Command)
    end.

%% The table is missing while the tracker is being restarted.
-spec keep_copy(atom(), term()) -> {pos_integer(), pid()} | none.
keep_copy(Group, Command) ->
    Bytes = erlang:external_size(Command),
    try
        [{free, Free, Tracker}] = ets:lookup(?MODULE, free),
        true = Bytes =< Free,
        Number = next_number(),
        _ = ets:update_counter(?MODULE, free, -Bytes),
        true = ets:insert(?MODULE, {{Group, Number}, Command, Bytes, now_ms()}),
        {Number, Tracker}
    catch
        error:_ -> none
    end.

%% This is ra:pipeline_command/3, except that the confirmation goes to Tracker instead of the caller.
-spec send(server(), term(), integer(), pid()) -> ok.
send(Server, Command, Number, Tracker) ->
    ra_server_proc:cast_command(Server, low, {'$usr', Command, {notify, Number, Tracker}}).

-spec next_number() -> pos_integer().
next_number() -> erlang:unique_integer([positive, monotonic]).

-spec now_ms() -> integer().
now_ms() -> erlang:monotonic_time(millisecond).

%%% Tracking

-spec run() -> no_return().
run() ->
    ?MODULE = ets:new(?MODULE, [named_table, public, ordered_set]),
    true = ets:insert(?MODULE, {free, warren_budget:memory_budget(), self()}),
    self() ! {check, 0},
    loop().

-spec loop() -> no_return().
loop() ->
    receive
        {'$gen_cast', {queue_event, _, {Leader, {applied, Results}}}} ->
            lists:foreach(fun({Number, _}) -> applied(Leader, Number) end, Results);
        {check, Late} ->
            check(ets:next(?MODULE, free), Late),
            erlang:send_after(?INTERVAL, self(), {check, next_number()});
        _ ->
            ok
    end,
    loop().

-spec applied(server(), integer()) -> term().
applied({Group, _}, Number) when Number > 0 ->
    take({Group, Number});
applied({Group, _} = Leader, Barrier) ->
    Dropped = [Command || Key <- keys_up_to({Group, -Barrier}), Command <- take(Key)],
    [pipeline_command(Leader, Command) || Command <- Dropped].

%% check visits the oldest copy of each queue. Only a leader accepts the barrier, so it is sent to every node.
-spec check({atom(), pos_integer()} | '$end_of_table', integer()) -> ok.
check('$end_of_table', _) ->
    ok;
check({Group, Number} = Key, Late) ->
    case now_ms() - ets:lookup_element(?MODULE, Key, 4) > ?LIFETIME of
        true ->
            _ = take(Key),
            check(ets:next(?MODULE, Key), Late);
        false ->
            Barrier = rabbit_fifo:make_purge_nodes([]),
            _ = [send({Group, Node}, Barrier, -Late, self()) || Number =< Late, Node <- [node() | nodes()]],
            check(ets:next(?MODULE, {Group, last}), Late) % Atoms sort after numbers.
    end.

-spec keys_up_to({atom(), integer()}) -> [{atom(), pos_integer()}].
keys_up_to({Group, Last}) ->
    ets:select(?MODULE, [{{{Group, '$1'}, '_', '_', '_'}, [{'=<', '$1', Last}], [{element, 1, '$_'}]}]).

%% take removes a copy, and returns it if it was still there.
-spec take({atom(), pos_integer()}) -> [term()].
take(Key) ->
    [begin _ = ets:update_counter(?MODULE, free, Bytes), Command end || {_, Command, Bytes, _} <- ets:take(?MODULE, Key)].

%%% Self-test

%% A message reaches the queue in the usual way. The command that then purges the queue is sent to the wrong node.
-spec self_test(map()) -> term().
self_test(_) ->
    #{<<"name">> := Name} = Id = warren_self_test:declare(<<"tracked">>, quorum, []),
    {ok, Queue} = rabbit_amqqueue:lookup(rabbit_misc:r(<<"/">>, queue, Name)),
    {Group, _} = amqqueue:get_pid(Queue),
    AwaitNoCopies = fun() -> warren_self_test:await(fun() -> ets:info(?MODULE, size) =:= 1 end) end,
    ok = start(null),
    AwaitNoCopies(),

    ok = sys:suspend(Group),
    ok = warren_self_test:send(Id, []),
    Copies = keys_up_to({Group, next_number()}),
    ok = sys:resume(Group),
    [_] = Copies,
    AwaitNoCopies(),
    %% stat/1 answers with zeros when the queue takes over 250 ms, as it can on a busy machine.
    warren_self_test:await(fun() -> rabbit_amqqueue:stat(Queue) =:= {ok, 1, 0} end),

    ok = pipeline_command({Group, 'rabbit@absent'}, rabbit_fifo:make_purge()),
    warren_self_test:await(fun() -> rabbit_amqqueue:stat(Queue) =:= {ok, 0, 0} end),
    AwaitNoCopies(),
    exit(whereis(?MODULE), shutdown),
    {ok, _} = rabbit_amqqueue:delete(Queue, false, false, <<"warren">>).
