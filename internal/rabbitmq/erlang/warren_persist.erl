%% warren_persist makes a classic queue keep its messages through a restart that is about to happen. A busy queue is
%% never empty, so the restart would otherwise discard the confirmed messages that happen to be on their way.
%%
%% For a while, the queue stores new messages as persistent. It also postpones dead-lettering while the restarting node
%% is out of service, because RabbitMQ drops what is dead-lettered to a classic queue on that node.
%%
%% A classic queue calls its storage through a module whose name is in its state. This module takes that place, and
%% passes every call on. It works in RabbitMQ 3.10 and later.
-module(warren_persist).

-export([start/1, start/2, self_test/1]).
%% These functions run in the process of a queue.
-export([remove/1, release/1, '$handle_undefined_function'/2]).

-series_specific([mc]).

-define(STORAGE, rabbit_priority_queue).
%% How long the module stays in a queue after the last call of start, in milliseconds. This covers the slowest stop.
-define(DURATION, 600000).
%% How often a queue checks whether it can dead-letter again, and how long another node may take to answer.
-define(RETRY_INTERVAL, 1000).
-define(CALL_TIMEOUT, 10000).
%% The position of the queue's state in that of gen_server2, and of the storage module and its state in the former.
-define(QUEUE_STATE, 4).
-define(BACKING_QUEUE, 5).
-define(BACKING_QUEUE_STATE, 6).
%% The position of the expiry time, in microseconds, in the record message_properties.
-define(EXPIRY, 2).

%%% Entering and leaving a queue

%% start prepares a queue on any node for the restart of this node.
-spec start(pid()) -> ok.
start(Queue) ->
    Call = fun(Module, Function, Arguments) -> erpc:call(node(Queue), Module, Function, Arguments, ?CALL_TIMEOUT) end,
    {_, Beam} = persistent_term:get({warren, ?MODULE}),
    _ = Call(erlang, module_loaded, [?MODULE]) orelse Call(code, load_binary, [?MODULE, "", Beam]),
    Call(?MODULE, start, [Queue, node()]).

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
            replace(?MODULE, ?STORAGE, Server)
    end.

%% A queue with another storage module, such as a mirrored queue, is left as it is.
-spec replace(module(), module(), tuple()) -> tuple().
replace(Old, New, Server) ->
    update(?BACKING_QUEUE, fun(Module) when Module =:= Old -> New; (Other) -> Other end, Server).

-spec update(pos_integer(), fun((term()) -> term()), tuple()) -> tuple().
update(Position, Change, Server) ->
    State = element(?QUEUE_STATE, Server),
    setelement(?QUEUE_STATE, Server, setelement(Position, State, Change(element(Position, State)))).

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
'$handle_undefined_function'(Function, Arguments) ->
    apply(?STORAGE, Function, Arguments).

%% Before RabbitMQ 3.13, a message is a record whose last field is is_persistent. Since then, the annotation d means
%% durable.
-spec persistent(tuple()) -> tuple().
persistent({basic_message, _, _, _, _, _} = Message) -> setelement(6, Message, true);
persistent(Message) -> mc:set_annotation(d, true, Message).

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
postpone_expiry({First, Removed, Storage}) when is_integer(element(?EXPIRY, First)) ->
    Retry = os:system_time(microsecond) + 1000 * ?RETRY_INTERVAL,
    {setelement(?EXPIRY, First, max(Retry, element(?EXPIRY, First))), Removed, Storage};
postpone_expiry(NothingExpires) ->
    NothingExpires.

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
            update(?BACKING_QUEUE_STATE, fun(Storage) -> lists:foldr(fun reject/2, Storage, Rejections) end, Server)
    end.

-spec reject({function(), list()}, term()) -> term().
reject({DeadLetter, Others}, Storage) ->
    {Removed, Sent} = apply(?STORAGE, ackfold, [DeadLetter, [], Storage | Others]),
    element(2, ?STORAGE:ack(Removed, Sent)).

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
