%% warren_persist makes a classic queue keep its messages through a restart that is about to happen. A busy queue is
%% never empty, so the restart would otherwise discard the confirmed messages that happen to be on their way.
%%
%% For a while, the queue stores new messages as persistent. It also postpones dead-lettering while the restarting node
%% is out of service, because RabbitMQ drops what is dead-lettered to a classic queue on that node.
%%
%% Finally, the time for which the node is stopped does not count towards the expiry of a queue that was in use.
%%
%% A classic queue calls its storage through a module whose name is in its state. This module takes that place, and
%% passes every call on. It works in RabbitMQ 3.10 and later.
-module(warren_persist).

-export([start/1, start/2, call/4, self_test/1]).
%% These functions run in the process of a queue.
-export([remove/1, release/1, '$handle_undefined_function'/2]).

-series_specific([mc]).

-define(STORAGE, rabbit_priority_queue).
%% How long the module stays in a queue after the last call of start, in milliseconds. This covers the slowest stop.
-define(DURATION, 600000).
%% How often a queue checks whether it can dead-letter again, and how long another node may take to answer.
-define(RETRY_INTERVAL, 1000).
-define(CALL_TIMEOUT, 10000).

%%% Entering and leaving a queue

%% start prepares a queue on any node for the restart of this node.
-spec start(pid()) -> ok.
start(Queue) -> call(node(Queue), ?MODULE, start, [Queue, node()]).

%% call calls a function of this module or of warren_record on any node, and loads them there if necessary.
-spec call(node(), module(), atom(), list()) -> term().
call(Node, Module, Function, Arguments) ->
    Call = fun(M, F, A) -> erpc:call(Node, M, F, A, ?CALL_TIMEOUT) end,
    _ = [{module, Each} = Call(code, load_binary, [Each, "", Beam])
         || Each <- [warren_record, ?MODULE], not Call(erlang, module_loaded, [Each]),
            {_, Beam} <- [persistent_term:get({warren, Each})]],
    Call(Module, Function, Arguments).

%% The queue handles this request before any call that it receives later.
-spec start(pid(), node()) -> ok.
start(Queue, Restarting) ->
    Queue ! change_state(fun(Server) -> insert(Restarting, Server) end),
    ok.

%% This is the request of sys:replace_state, whose reply would copy the queue's whole state. It is sent to nobody.
-spec change_state(fun((tuple()) -> tuple())) -> tuple().
change_state(Fun) -> {system, {undefined, make_ref()}, {replace_state, Fun}}.

-spec insert(node(), tuple()) -> tuple().
insert(Restarting, Server) ->
    put({?MODULE, nodes}, lists:usort([Restarting | recall(nodes)])),
    _ = rabbit_queue_consumers:count() > 0 andalso put({?MODULE, was_in_use}, true),
    schedule_removal(),
    replace(?STORAGE, ?MODULE, Server).

-spec schedule_removal() -> term().
schedule_removal() ->
    Previous = put({?MODULE, timer}, erlang:send_after(?DURATION, self(), change_state(fun ?MODULE:remove/1))),
    is_reference(Previous) andalso erlang:cancel_timer(Previous).

%% The module stays for as long as the node is out of service, which can be hours after `warren stop`.
-spec remove(tuple()) -> tuple().
remove(Server) ->
    case must_postpone() of
        true ->
            schedule_removal(),
            Server;
        false ->
            erase({?MODULE, nodes}),
            erase({?MODULE, was_in_use}),
            replace(?MODULE, ?STORAGE, Server)
    end.

%% A queue with another storage module, such as a mirrored queue, is left as it is.
-spec replace(module(), module(), tuple()) -> tuple().
replace(Old, New, Server) ->
    update(backing_queue, fun(Module) when Module =:= Old -> New; (Other) -> Other end, Server).

%% update changes a field of the queue's state, which is a part of the state of gen_server2.
-spec update(atom(), fun((term()) -> term()), tuple()) -> tuple().
update(Field, Change, Server) ->
    warren_record:update(state, fun(State) -> warren_record:update(Field, Change, State) end, Server).

-spec recall(nodes | rejections) -> list().
recall(Key) ->
    case get({?MODULE, Key}) of
        undefined -> [];
        List -> List
    end.

%%% The calls to the storage

%% Erlang calls this function in place of those that the module does not have. Their arguments differ between series.
%% A queue only uses fetchwhile to dead-letter expired messages, and ackfold to dead-letter rejected ones. Expiry is
%% not postponed in a queue with consumers, because they would receive expired messages.
-spec '$handle_undefined_function'(atom(), list()) -> term().
'$handle_undefined_function'(Function, [Message | Others]) when Function =:= publish; Function =:= publish_delivered ->
    apply(?STORAGE, Function, [persistent(Message) | Others]);
'$handle_undefined_function'(fetchwhile, [_HasExpired | Others] = Arguments) ->
    case rabbit_queue_consumers:count() =:= 0 andalso must_postpone() of
        true -> postpone_expiry(apply(?STORAGE, fetchwhile, [fun(_) -> false end | Others]));
        false -> apply(?STORAGE, fetchwhile, Arguments)
    end;
'$handle_undefined_function'(ackfold, [DeadLetter, Removed, Storage | Others] = Arguments) ->
    case must_postpone() of
        true -> postpone_rejection({DeadLetter, Others}), {Removed, Storage};
        false -> apply(?STORAGE, ackfold, Arguments)
    end;
'$handle_undefined_function'(terminate, [Reason, Storage]) ->
    ?STORAGE:terminate(without_idle_time(Reason, get({?MODULE, was_in_use})), Storage);
'$handle_undefined_function'(Function, Arguments) ->
    apply(?STORAGE, Function, Arguments).

%% Since RabbitMQ 4.3.7, a stopping queue stores since when it has been unused. If that is longer ago than x-expires,
%% it deletes itself with its messages as soon as it starts, before its consumers can come back.
-spec without_idle_time(term(), true | undefined) -> term().
without_idle_time({shutdown, #{idle_since := _} = Details}, true) -> {shutdown, Details#{idle_since := undefined}};
without_idle_time(Reason, _) -> Reason.

%% Before RabbitMQ 3.13, a message is a basic_message. Since then, the annotation d means durable.
-spec persistent(tuple()) -> tuple().
persistent(Message) when element(1, Message) =:= basic_message ->
    warren_record:update(is_persistent, fun(_) -> true end, Message);
persistent(Message) ->
    mc:set_annotation(d, true, Message).

%%% Postponing dead-lettering

%% A node is marked as drained from before its queues stop until they have started again. When all nodes stop, they
%% are not drained.
-spec must_postpone() -> boolean().
must_postpone() ->
    element(1, init:get_status()) =:= stopping orelse lists:any(fun is_drained/1, recall(nodes)).

-spec is_drained(node()) -> boolean().
is_drained(Node) ->
    try
        rabbit_maintenance:is_being_drained_local_read(Node)
    catch
        _:_ -> false
    end.

%% The queue sets its timer to the expiry time of its first message.
-spec postpone_expiry({tuple() | undefined, list(), term()}) -> {tuple() | undefined, list(), term()}.
postpone_expiry({undefined, _, _} = Empty) ->
    Empty;
postpone_expiry({First, Removed, Storage}) ->
    Retry = os:system_time(microsecond) + 1000 * ?RETRY_INTERVAL,
    Postpone = fun(undefined) -> undefined; (Expiry) -> max(Retry, Expiry) end,
    {warren_record:update(expiry, Postpone, First), Removed, Storage}.

%% Meanwhile, the storage counts the messages as unacknowledged. If the queue restarts, they are delivered again.
-spec postpone_rejection({function(), list()}) -> term().
postpone_rejection(Rejection) ->
    put({?MODULE, rejections}, [Rejection | recall(rejections)]) =:= undefined andalso schedule_release().

-spec schedule_release() -> reference().
schedule_release() -> erlang:send_after(?RETRY_INTERVAL, self(), change_state(fun ?MODULE:release/1)).

-spec release(tuple()) -> tuple().
release(Server) ->
    case must_postpone() of
        true ->
            schedule_release(),
            Server;
        false ->
            Rejections = erase({?MODULE, rejections}),
            update(backing_queue_state, fun(Storage) -> lists:foldr(fun reject/2, Storage, Rejections) end, Server)
    end.

-spec reject({function(), list()}, term()) -> term().
reject({DeadLetter, Others}, Storage) ->
    {Removed, Sent} = apply(?STORAGE, ackfold, [DeadLetter, [], Storage | Others]),
    {_, Acknowledged} = ?STORAGE:ack(Removed, Sent),
    Acknowledged.

%%% Self-test

-spec self_test(map()) -> term().
self_test(_) ->
    Id = warren_self_test:declare(<<"persisting">>, classic, [
        {<<"x-dead-letter-exchange">>, longstr, <<>>}, {<<"x-dead-letter-routing-key">>, longstr, <<"absent">>}
    ]),
    {ok, Queue} = rabbit_amqqueue:lookup(rabbit_misc:r(<<"/">>, queue, <<"persisting">>)),
    Counts = fun() -> [Count || {_, Count} <- rabbit_amqqueue:info(Queue, [messages, messages_persistent])] end,
    ok = start(amqqueue:get_pid(Queue)),
    true = rabbit_maintenance:mark_as_being_drained(),
    ok = warren_self_test:publish(Id, [{expiration, <<"1">>}]),
    timer:sleep(20),
    WhileDrained = Counts(),
    true = rabbit_maintenance:unmark_as_being_drained(),
    [1, 1] = WhileDrained,

    amqqueue:get_pid(Queue) ! change_state(fun ?MODULE:remove/1),
    ok = warren_self_test:publish(Id, []),
    warren_self_test:await(fun() -> Counts() =:= [1, 0] end),
    {ok, 1} = rabbit_amqqueue:delete(Queue, false, false, <<"warren">>).
