%% warren_persist makes a durable classic queue keep its messages through a restart of its node that is about to
%% happen. A busy queue is never empty, so the restart would otherwise discard the confirmed messages that happen to be
%% in it. For a while, the queue therefore stores new messages as persistent, and dead-letters none during a shutdown.
%%
%% A classic queue calls its storage through a module whose name is in its state. This module takes that place, and
%% passes every call on. It works in RabbitMQ 3.10 and later.
-module(warren_persist).

-export([start/1, self_test/1]).
%% These functions run in the process of a queue.
-export([insert/1, remove/1, '$handle_undefined_function'/2]).

-series_specific([mc]).

-define(STORAGE, rabbit_priority_queue).
%% How long the module stays in a queue after the last call of start, in milliseconds. This covers the slowest stop.
-define(DURATION, 600000).
%% The position of the queue's state in that of gen_server2, and of the storage module in the queue's state.
-define(QUEUE_STATE, 4).
-define(BACKING_QUEUE, 5).

%% start does not wait for the queue, which handles the request before any later call from the same process.
-spec start(pid()) -> ok.
start(Queue) ->
    Queue ! change_state(fun ?MODULE:insert/1),
    ok.

%% This is the request of sys:replace_state, whose reply would copy the queue's whole state. It is sent to nobody.
-spec change_state(fun((tuple()) -> tuple())) -> tuple().
change_state(Fun) -> {system, {undefined, make_ref()}, {replace_state, Fun}}.

-spec insert(tuple()) -> tuple().
insert(Server) ->
    Previous = put(?MODULE, erlang:send_after(?DURATION, self(), change_state(fun ?MODULE:remove/1))),
    _ = is_reference(Previous) andalso erlang:cancel_timer(Previous),
    replace(?STORAGE, ?MODULE, Server).

-spec remove(tuple()) -> tuple().
remove(Server) ->
    erase(?MODULE),
    replace(?MODULE, ?STORAGE, Server).

%% A queue with another storage module, such as a mirrored queue, is left as it is.
-spec replace(module(), module(), tuple()) -> tuple().
replace(Old, New, Server) ->
    case element(?QUEUE_STATE, Server) of
        State when element(?BACKING_QUEUE, State) =:= Old ->
            setelement(?QUEUE_STATE, Server, setelement(?BACKING_QUEUE, State, New));
        _ ->
            Server
    end.

%% Erlang calls this function in place of those that the module does not have. Their arguments differ between series.
-spec '$handle_undefined_function'(atom(), list()) -> term().
'$handle_undefined_function'(Function, [Message | Others]) when Function =:= publish; Function =:= publish_delivered ->
    apply(?STORAGE, Function, [persistent(Message) | Others]);
'$handle_undefined_function'(fetchwhile, [HasExpired, DeadLetter | Others]) ->
    apply(?STORAGE, fetchwhile, [HasExpired, unless_stopping(DeadLetter) | Others]);
'$handle_undefined_function'(ackfold, [DeadLetter | Others]) ->
    apply(?STORAGE, ackfold, [unless_stopping(DeadLetter) | Others]);
'$handle_undefined_function'(Function, Arguments) ->
    apply(?STORAGE, Function, Arguments).

%% During a shutdown, the target of an expired or rejected message may have stopped already. DeadLetter sends a message
%% there, and adds it to those that the queue removes. A message that it skips is in the queue again after the restart.
-spec unless_stopping(fun((tuple(), term(), list()) -> list())) -> fun((tuple(), term(), list()) -> list()).
unless_stopping(DeadLetter) ->
    fun(Message, Tag, Removed) ->
        case init:get_status() of
            {stopping, _} -> Removed;
            _ -> DeadLetter(Message, Tag, Removed)
        end
    end.

%% Before RabbitMQ 3.13, a message is a record whose last field is is_persistent. Since then, the annotation d means
%% durable.
-spec persistent(tuple()) -> tuple().
persistent({basic_message, _, _, _, _, _} = Message) -> setelement(6, Message, true);
persistent(Message) -> mc:set_annotation(d, true, Message).

%%% Self-test

-spec self_test(map()) -> term().
self_test(_) ->
    Id = warren_self_test:declare(<<"persisting">>, classic, []),
    {ok, Queue} = rabbit_amqqueue:lookup(rabbit_misc:r(<<"/">>, queue, <<"persisting">>)),
    ok = start(amqqueue:get_pid(Queue)),
    ok = warren_self_test:publish(Id, []),
    amqqueue:get_pid(Queue) ! change_state(fun ?MODULE:remove/1),
    ok = warren_self_test:publish(Id, []),
    [{messages, 2}, {messages_persistent, 1}] = rabbit_amqqueue:info(Queue, [messages, messages_persistent]),
    {ok, 2} = rabbit_amqqueue:delete(Queue, false, false, <<"warren">>).
