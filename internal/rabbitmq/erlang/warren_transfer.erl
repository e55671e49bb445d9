%% warren_transfer takes messages from queues and puts messages into queues, on behalf of the Go package
%% messages.
%%
%% It uses rabbit_queue_type, the interface through which RabbitMQ's own protocols and its local shovel
%% access queues of every type. Messages therefore stay in the form in which RabbitMQ stores them, whichever
%% protocol they were published with. The module makes no decisions, and only serves the requests of one TCP
%% connection.
%%
%% Each request and response consists of a JSON frame, followed by the number of binary frames given in its
%% "blobs" field. Every frame starts with its length in four bytes. Strings that may not be valid UTF-8 are
%% encoded in base64.
%%
%% RabbitMQ 3.13 and later store a message as a message container (module mc), and earlier versions as a
%% basic_message.
-module(warren_transfer).

-export([listen/1, self_test/1]).
-actions([listen/1]).
%% This function is exported for the self-test of warren_replicas.
-export([put_test_message/2]).

%% These modules and functions only exist in some series, so the self-test does not require them.
-series_specific([mc, mc_amqpl, {ra, member_overview, 2}, {rabbit_basic, delivery, 4}, {rabbit_basic, message, 3},
                  {rabbit_queue_type, cancel, 3}, {rabbit_queue_type, cancel, 5}, {rabbit_queue_type, deliver, 3},
                  {rabbit_queue_type, deliver, 4}, {rabbit_fifo, make_delayed, 1}]).

%% Milliseconds to wait for the client to connect, and for its next request.
-define(ACCEPT_TIMEOUT, 60000).
-define(REQUEST_TIMEOUT, 600000).
%% Milliseconds to wait for a confirm or any other response from a queue.
-define(QUEUE_TIMEOUT, 30000).
%% Milliseconds to wait for the next delivery. Other consumers may have received the remaining messages.
-define(DELIVERY_TIMEOUT, 3000).
%% No further messages are added to a response once it has reached this many bytes.
-define(RESPONSE_BYTES, 16777216).
%% The socket's buffer takes many messages with each system call.
-define(READ_BYTES, 65536).
%% The heap has room for the garbage of a batch. A smaller one would be collected dozens of times in each request.
-define(HEAP_WORDS, 1000000).
%% Milliseconds after which a receipt is deleted, which is 30 days.
-define(RECEIPT_LIFETIME, 2592000000).
%% Quorum queues hold a message back until its delivery time since this version of their state machine (RabbitMQ 4.4).
-define(SCHEDULING_VERSION, 9).
%% A consumer with this priority is served before the consumers of applications.
-define(TOP_PRIORITY, (1 bsl 62)).
-define(USER, <<"warren">>).

-record(basic_message, {exchange_name, routing_keys, content, id, is_persistent}).

-record(session, {
    %% The state of rabbit_queue_type.
    queues,
    %% The name of the queue that messages are taken from, and its delivery limit.
    source,
    delivery_limit = null,
    %% The messages that were taken and are not settled, as Id => {QueueName, ConsumerTag, MessageId}.
    held = #{},
    %% The held messages that the source could drop or deliver early if they were returned, as Id => Message.
    unreturnable = #{},
    %% The held messages that the client has not received yet, newest first, as {Id, Message}.
    received = [],
    %% The messages of the last batch, if their blobs only refer to them, as Id => Message.
    referenced = #{},
    %% The publishes of the current request, as SequenceNumber => pending | confirmed | rejected.
    publishes = #{},
    %% The ID that the source queue assigned to the last message.
    last_id = none
}).

%% listen starts a process that serves one connection, and returns the port and the token for that connection.
listen(_) ->
    rabbit:is_running() orelse error(rabbitmq_is_not_running),
    Options = [binary, {ip, {127, 0, 0, 1}}, {packet, 4}, {active, false}, {nodelay, true}, {buffer, ?READ_BYTES}],
    {ok, Listener} = gen_tcp:listen(0, Options),
    {ok, Port} = inet:port(Listener),
    Token = binary:encode_hex(crypto:strong_rand_bytes(16)),
    Server = spawn(fun() -> accept(Listener, Token) end),
    group_leader(whereis(init), Server),
    ok = gen_tcp:controlling_process(Listener, Server),
    #{port => Port, token => Token}.

accept(Listener, Token) ->
    case gen_tcp:accept(Listener, ?ACCEPT_TIMEOUT) of
        {ok, Socket} ->
            ok = gen_tcp:close(Listener),
            {ok, Token} = gen_tcp:recv(Socket, 0, ?ACCEPT_TIMEOUT),
            serve_in_new_process(Socket);
        {error, _} ->
            ok
    end.

%% Every transfer gets a new process, because the client state for a queue goes stale when the queue is
%% redeclared. The state cannot be reset within a process, because a quorum queue would treat new publishes
%% as duplicates.
serve_in_new_process(Socket) ->
    Serve = fun() -> serve(Socket, #session{queues = rabbit_queue_type:init()}) end,
    Server = spawn_opt(Serve, [{min_heap_size, ?HEAP_WORDS}, {min_bin_vheap_size, ?HEAP_WORDS}]),
    ok = gen_tcp:controlling_process(Socket, Server).

%% serve handles requests. If the client disconnects or a request fails, it requeues the messages that it
%% holds, because RabbitMQ would otherwise count the exit of this process as a failed delivery.
serve(Socket, Session) ->
    try
        {ok, Text} = gen_tcp:recv(Socket, 0, ?REQUEST_TIMEOUT),
        #{<<"op">> := Op, <<"blobs">> := Count} = Request = rabbit_json:decode(Text),
        Blobs = [read_blob(Socket) || _ <- lists:seq(1, Count)],
        handle(Op, Request, Blobs, Session)
    of
        finished ->
            respond(Socket, #{}, []),
            serve_in_new_process(Socket);
        {Response, ResponseBlobs, Next} ->
            respond(Socket, Response, ResponseBlobs),
            serve(Socket, Next)
    catch
        _:Reason:Stack ->
            %% Arguments are left out of the stack, and the depth is limited, because they can contain messages.
            Where = [{Module, Function} || {Module, Function, _, _} <- lists:sublist(Stack, 2)],
            Cause = unicode:characters_to_binary(io_lib:format("~0tP in ~w", [Reason, 6, Where])),
            respond(Socket, #{error => Cause, unsupported => Reason =:= undef}, []),
            try give_back(Session) catch _:_ -> ok end
    end.

read_blob(Socket) ->
    {ok, Blob} = gen_tcp:recv(Socket, 0, ?REQUEST_TIMEOUT),
    Blob.

%% respond sends all frames at once, because a packet for each would cost more than moving its message. The next
%% request fails if the connection is lost.
respond(Socket, Response, Blobs) ->
    Frames = [rabbit_json:encode(Response#{blobs => length(Blobs)}) | Blobs],
    _ = inet:setopts(Socket, [{packet, raw}]),
    _ = gen_tcp:send(Socket, [[<<(iolist_size(Frame)):32>>, Frame] || Frame <- Frames]),
    _ = inet:setopts(Socket, [{packet, 4}]),
    ok.

handle(<<"describe">>, #{<<"queue">> := Name}, [], Session) ->
    case rabbit_amqqueue:lookup(queue_name(Name)) of
        {ok, Queue} ->
            try
                {#{queue => maps:merge(settings(Queue), contents(type(Queue), Queue))}, [], Session}
            catch
                _:Reason when Reason =/= undef -> {#{unavailable => true}, [], Session}
            end;
        {error, not_found} ->
            {#{}, [], Session}
    end;
handle(<<"alarms">>, _, [], Session) ->
    Alarms = [#{resource => Resource, node => Node} || {{resource_limit, Resource, Node}, _} <- rabbit_alarm:get_alarms()],
    {#{alarms => Alarms}, [], Session};
handle(<<"memory">>, _, [], Session) ->
    %% With a watermark of 0, the ratio is the atom infinity, which compares greater than every number.
    Nodes = [
        #{node => Node, use => min(Use, 1)}
     || Node <- rabbit_nodes:all_running(),
        Use <- [rpc:call(Node, vm_memory_monitor, get_memory_use, [ratio], ?QUEUE_TIMEOUT)],
        not is_tuple(Use)
    ],
    {#{nodes => Nodes}, [], Session};
handle(<<"disks">>, _, [], Session) ->
    Ask = fun(Node, Function) -> integer_or_null(rpc:call(Node, rabbit_disk_monitor, Function, [], ?QUEUE_TIMEOUT)) end,
    Disks = [
        #{node => Node, free => Ask(Node, get_disk_free), limit => Ask(Node, get_disk_free_limit)}
     || Node <- rabbit_nodes:all_running()
    ],
    {#{disks => Disks}, [], Session};
handle(<<"guarded">>, _, [], Session) ->
    %% replica_guard stores this term when it is installed.
    Answers = erpc:multicall(rabbit_nodes:all_running(), persistent_term, get, [replica_guard], ?QUEUE_TIMEOUT),
    {#{guarded => lists:all(fun({Class, _}) -> Class =:= ok end, Answers)}, [], Session};
handle(<<"take">>, #{<<"queue">> := Name, <<"count">> := Count, <<"details">> := Details} = Request, [], Session) ->
    Queue = lookup(Name),
    Taking = Session#session{source = amqqueue:get_name(Queue)},
    Filled =
        case {Session#session.received, Request} of
            {[], #{<<"scheduled">> := true}} -> take_scheduled(Queue, Count, Taking);
            {[], _} -> take(type(Queue), Queue, Count, Taking);
            _ -> Session
        end,
    {Batch, Rest} = split_batch(lists:reverse(Filled#session.received), Count, ?RESPONSE_BYTES, []),
    Referenced = maps:from_list([Entry || maps:get(<<"references">>, Request, false), Entry <- Batch]),
    Described = [describe_message(Id, Message, encode(Id, Message, Referenced), Details) || {Id, Message} <- Batch],
    Blobs = lists:append([MessageBlobs || {_, MessageBlobs} <- Described]),
    Messages = [
        case Request of
            #{<<"types">> := true} -> maps:merge(Fields, fields_for_saving(Message));
            _ -> Fields
        end
     || {{_, Message}, {Fields, _}} <- lists:zip(Batch, Described)
    ],
    {#{messages => Messages}, Blobs, Filled#session{received = lists:reverse(Rest), referenced = Referenced}};
handle(<<"rebuild">>, #{<<"messages">> := Saved}, Bodies, Session) ->
    Rebuild = fun(Fields, Body) ->
        try
            Message = rebuild(Fields, Body),
            describe_message(0, Message, term_to_binary(Message), false)
        catch
            _:_ -> invalid
        end
    end,
    case lists:splitwith(fun(Result) -> Result =/= invalid end, lists:zipwith(Rebuild, Saved, Bodies)) of
        {Valid, []} -> {#{messages => [Fields || {Fields, _} <- Valid]}, [Blob || {_, [Blob]} <- Valid], Session};
        {Valid, _} -> {#{invalid => length(Valid)}, [], Session}
    end;
handle(<<"history">>, #{<<"queue">> := Name}, [], Session) ->
    {history(lookup(Name)), [], Session};
handle(<<"receipt">>, #{<<"name">> := Name, <<"prefix">> := Prefix}, [], Session) ->
    delete_old_receipts(Prefix),
    case warren_parameter:read(Name, not_found) of
        not_found -> {#{}, [], Session};
        Record -> {#{record => Record}, [], Session}
    end;
handle(<<"store_receipt">>, Receipt, [], Session) ->
    store_receipt(Receipt),
    {#{}, [], Session};
handle(<<"acknowledge">>, #{<<"ids">> := Ids}, [], Session) ->
    {#{}, [], settle(complete, Ids, Session)};
handle(<<"finish">>, _, [], Session) ->
    rabbit_queue_type:close((give_back(Session))#session.queues),
    finished;
handle(<<"route">>, #{<<"edits">> := Edits}, Blobs, Session) ->
    Routes = [route(edit(decode(Blob, Session), Edit), Edit) || {Edit, Blob} <- lists:zip(Edits, Blobs)],
    {#{routes => Routes}, [], Session};
handle(<<"put">>, #{<<"publishes">> := Publishes} = Request, Blobs, Session) ->
    Messages = [
        {queue_name(Name), edit(decode(Blob, Session), Edit)}
     || {#{<<"queue">> := Name, <<"edit">> := Edit}, Blob} <- lists:zip(Publishes, Blobs)
    ],
    {Outcomes, Next} = put_messages(Messages, Session),
    case {Request, lists:usort(Outcomes)} of
        {#{<<"receipt">> := Receipt}, [confirmed]} -> store_receipt(Receipt);
        _ -> ok
    end,
    {#{outcomes => Outcomes}, [], Next}.

%%% Receipts, which the type Receipt in the Go package messages describes

-spec store_receipt(map()) -> ok.
store_receipt(#{<<"name">> := Name, <<"record">> := Record}) ->
    warren_parameter:write(Name, Record#{<<"at">> => os:system_time(millisecond)}).

-spec delete_old_receipts(binary()) -> ok.
delete_old_receipts(Prefix) ->
    Cutoff = os:system_time(millisecond) - ?RECEIPT_LIFETIME,
    _ = [warren_parameter:delete(Name) || {Name, #{<<"at">> := At}} <- warren_parameter:list(Prefix), At < Cutoff],
    ok.

%% history returns what the type queueHistory in the Go package messages describes. The type state of a quorum
%% queue or stream contains IDs that are generated when it is declared.
-spec history(amqqueue:amqqueue()) -> map().
history(Queue) ->
    Identity = case type(Queue) of
        quorum -> amqqueue:get_type_state(Queue);
        stream -> maps:get(name, amqqueue:get_type_state(Queue));
        _ -> amqqueue:get_pid(Queue)
    end,
    %% Each node counts for its own channels. Older releases do not have this table.
    Arguments = [queue_delivery_metrics, amqqueue:get_name(Queue)],
    Count = fun({_, _, GotWithoutAck, _, DeliveredWithoutAck, _, Acknowledged, _, _}) ->
        GotWithoutAck + DeliveredWithoutAck + Acknowledged
    end,
    Consumed = [
        Count(Row) || {ok, [Row]} <- erpc:multicall(rabbit_nodes:all_running(), ets, lookup, Arguments, ?QUEUE_TIMEOUT)
    ],
    #{incarnation => erlang:phash2(Identity), consumed => lists:sum(Consumed), now => os:system_time(millisecond)}.

%%% Queues

queue_name(#{<<"vhost">> := VHost, <<"name">> := Name}) -> rabbit_misc:r(VHost, queue, Name).

lookup(Name) ->
    {ok, Queue} = rabbit_amqqueue:lookup(queue_name(Name)),
    Queue.

type(Queue) ->
    case amqqueue:get_type(Queue) of
        rabbit_quorum_queue -> quorum;
        rabbit_stream_queue -> stream;
        rabbit_classic_queue -> classic;
        _ -> other
    end.

%% settings returns the effective settings from a queue's arguments, policy and operator policy. In both
%% classic and quorum queues, the lowest limit applies, and a dead-letter exchange in an argument overrides
%% one in a policy.
settings(Queue) ->
    Lowest = fun(Name) -> integer_or_null(rabbit_queue_type_util:args_policy_lookup(Name, fun min/2, Queue)) end,
    #{
        type => type(Queue),
        durable => amqqueue:is_durable(Queue),
        autoDelete => amqqueue:is_auto_delete(Queue),
        exclusive => rabbit_amqqueue:is_exclusive(Queue),
        maxLength => Lowest(<<"max-length">>),
        maxBytes => Lowest(<<"max-length-bytes">>),
        overflow => overflow(type(Queue), Queue),
        messageTTL => Lowest(<<"message-ttl">>),
        expires => Lowest(<<"expires">>),
        deadLetterExchange => dead_letter_setting(<<"dead-letter-exchange">>, Queue),
        deadLetterRoutingKey => dead_letter_setting(<<"dead-letter-routing-key">>, Queue)
    }.

%% If both set the overflow mode, a classic queue uses the argument, but a quorum queue uses the policy.
overflow(Type, Queue) ->
    Resolve = fun(Policy, Argument) -> case Type of quorum -> Policy; _ -> Argument end end,
    case rabbit_queue_type_util:args_policy_lookup(<<"overflow">>, Resolve, Queue) of
        undefined -> <<"drop-head">>;
        <<"reject-publish-dlx">> when Type =:= quorum -> <<"drop-head">>;
        Mode -> Mode
    end.

dead_letter_setting(Name, Queue) ->
    case rabbit_queue_type_util:args_policy_lookup(Name, fun(_Policy, Argument) -> Argument end, Queue) of
        undefined -> null;
        Value -> Value
    end.

%% contents queries the queue itself for its current contents.
contents(classic, Queue) ->
    Info = rabbit_amqqueue:info(Queue, [messages_ready, messages_unacknowledged, message_bytes, consumers]),
    #{messages_ready := Ready, messages_unacknowledged := Held, message_bytes := Bytes, consumers := Consumers} =
        maps:from_list(Info),
    is_integer(Ready) orelse error(queue_is_not_running),
    #{ready => Ready, unacknowledged => Held, bytes => Bytes, consumers => Consumers, node => amqqueue:qnode(Queue)};
contents(quorum, Queue) ->
    {Version, Overview} = quorum_overview(Queue),
    #{
        num_messages := Total, num_ready_messages := Ready, num_consumers := Consumers,
        enqueue_message_bytes := ReadyBytes, checkout_message_bytes := HeldBytes,
        config := #{delivery_limit := Limit} = Config
    } = Overview,
    #{
        schedules => Version >= ?SCHEDULING_VERSION,
        scheduled => if Version >= ?SCHEDULING_VERSION -> scheduled(Overview); true -> 0 end,
        ready => Ready, unacknowledged => Total - Ready, bytes => ReadyBytes + HeldBytes, consumers => Consumers,
        deliveryLimit => integer_or_null(Limit),
        deadLettersAtLeastOnce => maps:get(dead_letter_handler, Config, undefined) =:= at_least_once,
        delayedRetry =>
            case maps:get(delayed_retry, Config, disabled) of
                disabled -> <<>>;
                {Type, Min, Max} -> iolist_to_binary(io_lib:format("~s, ~b to ~b ms", [Type, Min, Max]))
            end
    };
contents(other, _) ->
    #{};
contents(stream, Queue) ->
    Call = fun(Module, Function, Arguments) ->
        erpc:call(amqqueue:qnode(Queue), Module, Function, Arguments, ?QUEUE_TIMEOUT)
    end,
    Directory = Call(osiris_log, directory, [maps:get(name, amqqueue:get_type_state(Queue))]),
    Segments = Call(filelib, wildcard, ["*.segment", Directory]),
    Offsets =
        case Call(osiris_log, overview, [Directory]) of
            {{First, Last}, _} -> Last - First + 1;
            _ -> 0
        end,
    #{ready => Offsets, bytes => lists:sum([Call(filelib, file_size, [filename:join(Directory, S)]) || S <- Segments])}.

%% scheduled counts the messages that wait for their delivery time. The queue does not tell them apart from those that
%% wait for a retry, so the count is 0 for as long as the next message could be one of the latter.
-spec scheduled(map()) -> non_neg_integer().
scheduled(#{num_delayed_messages := Delayed, next_delayed_at := Next, config := #{delayed_retry := Retry}}) ->
    Now = os:system_time(millisecond),
    case Retry of
        {_, _, LongestDelay} when Next =< Now + LongestDelay -> 0;
        _ -> Delayed
    end.

%% quorum_overview returns the version of a queue's state machine, and its overview.
quorum_overview(Queue) ->
    {ok, _, Leader} = ra:members(amqqueue:get_pid(Queue), ?QUEUE_TIMEOUT),
    case erlang:function_exported(ra, member_overview, 2) of
        true ->
            {ok, #{effective_machine_version := Version, machine := Overview}, _} =
                ra:member_overview(Leader, ?QUEUE_TIMEOUT),
            {Version, Overview};
        false ->
            {ok, {_, Overview}, _} = ra:local_query(Leader, fun rabbit_fifo:overview/1, ?QUEUE_TIMEOUT),
            {rabbit_fifo:version(), Overview}
    end.

integer_or_null(Value) when is_integer(Value), Value >= 0 -> Value;
integer_or_null(_) -> null.

%%% Taking messages

%% take receives up to Count messages. A classic queue is polled, because cancelling a consumer could
%% auto-delete it. Polling a quorum queue would cost a disk write for each message, so quorum queues and
%% streams get one consumer for each batch.
take(classic, Queue, Count, Session) ->
    poll(Queue, Count, ?RESPONSE_BYTES, Session);
take(Type, Queue, Count, #session{last_id = LastId} = Session) ->
    Arguments =
        case {Type, LastId} of
            {quorum, _} -> [];
            {stream, none} -> [{<<"x-stream-offset">>, longstr, <<"first">>}];
            %% The ID of a stream's message is its offset.
            {stream, Offset} -> [{<<"x-stream-offset">>, long, Offset + 1}]
        end,
    {Tag, Consuming} = consume(Queue, Arguments, Count, Session),
    receive_batch(Queue, Tag, Count, Consuming).

%% take_scheduled receives up to Count messages that are not due yet. A queue hands them out only after it has made
%% them ready. It does both in one step, and no other consumer gets them if this one comes first and has room for all.
-spec take_scheduled(amqqueue:amqqueue(), pos_integer(), #session{}) -> #session{}.
take_scheduled(Queue, Count, Session) ->
    Room = 2 * Count + 100,
    {Tag, Consuming} = consume(Queue, [{<<"x-priority">>, long, ?TOP_PRIORITY}], Room, Session),
    {_, Overview} = quorum_overview(Queue),
    Released =
        case Overview of
            #{config := #{consumer_strategy := single_active}, num_consumers := Consumers} when Consumers > 1 ->
                0;
            #{num_ready_messages := 0} ->
                Release = rabbit_fifo:make_delayed({retry, min(Count, scheduled(Overview))}),
                {ok, {ok, Number}, _} = ra:process_command(amqqueue:get_pid(Queue), Release, ?QUEUE_TIMEOUT),
                Number;
            _ ->
                0
        end,
    #session{received = Received, unreturnable = Unreturnable} = Taken = receive_batch(Queue, Tag, Released, Consuming),
    Taken#session{unreturnable = maps:merge(Unreturnable, maps:from_list(Received))}.

-spec consume(amqqueue:amqqueue(), list(), pos_integer(), #session{}) -> {binary(), #session{}}.
consume(Queue, Arguments, Prefetch, #session{queues = Queues} = Session) ->
    Tag = <<"warren-", (integer_to_binary(erlang:unique_integer([positive])))/binary>>,
    Consumer = #{
        consumer_tag => Tag, channel_pid => self(), args => Arguments, no_ack => false, exclusive_consume => false,
        mode => {simple_prefetch, Prefetch}, prefetch_count => Prefetch, limiter_pid => none, limiter_active => false,
        ok_msg => undefined, acting_user => ?USER
    },
    Limit = case type(Queue) of quorum -> maps:get(deliveryLimit, contents(quorum, Queue)); stream -> null end,
    {Tag, apply_result(rabbit_queue_type:consume(Queue, Consumer, Queues), Session#session{delivery_limit = Limit})}.

%% receive_batch waits for Count deliveries, and cancels the consumer.
-spec receive_batch(amqqueue:amqqueue(), binary(), non_neg_integer(), #session{}) -> #session{}.
receive_batch(Queue, Tag, Count, Session) ->
    IsFull = fun(#session{received = Received}) -> length(Received) >= Count end,
    {_, Filled} = await(IsFull, ?DELIVERY_TIMEOUT, Session),
    apply_result(cancel(Queue, Tag, Filled#session.queues), Filled).

poll(_, Count, Bytes, Session) when Count =:= 0; Bytes =< 0 ->
    Session;
poll(Queue, Count, Bytes, #session{queues = Queues} = Session) ->
    case rabbit_queue_type:dequeue(Queue, false, none, ?USER, Queues) of
        {ok, _, {_, _, _, _, Message} = Delivery, Next} ->
            Holding = hold(?USER, Delivery, Session#session{queues = Next}),
            poll(Queue, Count - 1, Bytes - element(2, sizes(Message)), Holding);
        {empty, Next} ->
            Session#session{queues = Next}
    end.

cancel(Queue, Tag, Queues) ->
    case erlang:function_exported(rabbit_queue_type, cancel, 3) of
        true -> rabbit_queue_type:cancel(Queue, #{consumer_tag => Tag, user => ?USER}, Queues);
        false -> rabbit_queue_type:cancel(Queue, Tag, undefined, ?USER, Queues)
    end.

hold(Tag, {_, _, MessageId, _, Message}, #session{source = Name, held = Held, received = Received} = Session) ->
    #session{delivery_limit = Limit, unreturnable = Unreturnable} = Session,
    Id = erlang:unique_integer([positive, monotonic]),
    Session#session{
        held = Held#{Id => {Name, Tag, MessageId}},
        unreturnable =
            case is_integer(Limit) andalso delivery_count(Message) >= Limit of
                true -> Unreturnable#{Id => Message};
                false -> Unreturnable
            end,
        received = [{Id, stored_form(Message)} | Received],
        last_id = MessageId
    }.

%% A stream delivers its messages in a decoded form, for which RabbitMQ cannot compute the size.
stored_form({mc, mc_amqp, _, _} = Message) -> mc:prepare(store, Message);
stored_form(Message) -> Message.

delivery_count(#basic_message{content = Content}) ->
    {Properties, _} = properties_and_body(Content),
    case rabbit_misc:table_lookup(maps:get(headers, Properties, []), <<"x-delivery-count">>) of
        {_, Count} when is_integer(Count) -> Count;
        _ -> 0
    end;
delivery_count(Message) ->
    Counts = [mc:get_annotation(Key, Message) || Key <- [delivery_count, <<"x-delivery-count">>]],
    lists:max([0 | [Count || Count <- Counts, is_integer(Count)]]).

split_batch([{_, Message} = First | Rest], Count, Bytes, Batch) when Count > 0, Bytes > 0 ->
    split_batch(Rest, Count - 1, Bytes - element(2, sizes(Message)), [First | Batch]);
split_batch(Rest, _, _, Batch) ->
    {lists:reverse(Batch), Rest}.

%% settle acknowledges held messages (complete), or returns them to their queues (requeue).
settle(Outcome, Ids, #session{held = Held} = Session) ->
    Group = fun(Id, Groups) ->
        {Name, Tag, MessageId} = maps:get(Id, Held),
        maps:update_with({Name, Tag}, fun(Others) -> [MessageId | Others] end, [MessageId], Groups)
    end,
    Settle = fun({{Name, Tag}, MessageIds}, Now) ->
        apply_result(rabbit_queue_type:settle(Name, Outcome, Tag, MessageIds, Now#session.queues), Now)
    end,
    Groups = maps:to_list(lists:foldr(Group, #{}, lists:sort(Ids))),
    %% Consumer tags end with a growing number, so this is the order in which the batches were taken.
    Ordered = lists:sort(fun({{_, A}, _}, {{_, B}, _}) -> {byte_size(A), A} =< {byte_size(B), B} end, Groups),
    Remaining = Session#session{held = maps:without(Ids, Held),
                                unreturnable = maps:without(Ids, Session#session.unreturnable)},
    lists:foldl(Settle, Remaining, Ordered).

%% give_back requeues all held messages, and waits until the queues have applied that and all
%% acknowledgements. A message that has reached the delivery limit would be dropped, and a scheduled message would
%% be ready at once, so these are replaced with copies instead.
give_back(#session{source = Source, unreturnable = Unreturnable} = Session) ->
    {Ids, Messages} = lists:unzip(lists:sort(maps:to_list(Unreturnable))),
    {Outcomes, Copied} = put_messages([{Source, edit(Message, #{})} || Message <- Messages], Session),
    Replaced = settle(complete, [Id || {Id, confirmed} <- lists:zip(Ids, Outcomes)], Copied),
    Returned = settle(requeue, maps:keys(Replaced#session.held), Replaced#session{received = []}),
    case await(fun(#session{queues = Queues}) -> pending_commands(Queues) =:= 0 end, ?QUEUE_TIMEOUT, Returned) of
        {done, #session{received = []} = Applied} ->
            await_classic_source(Source),
            Applied;
        {done, Late} -> give_back(Late);
        {timeout, _} -> error(queue_does_not_answer)
    end.

%% await_classic_source waits until a classic queue has applied the acknowledgements. They reach another
%% node through a delegate process, so the exit of this process could overtake them, and the queue would
%% then keep messages that were moved. This call takes the same path as the acknowledgements, whereas a
%% gen_server2 call would go directly.
await_classic_source(undefined) ->
    ok;
await_classic_source(Source) ->
    case rabbit_amqqueue:lookup(Source) of
        {ok, Queue} ->
            Call = {gen_server, call, [{notify_down, self()}, ?QUEUE_TIMEOUT]},
            type(Queue) =:= classic andalso delegate:invoke(amqqueue:get_pid(Queue), Call);
        {error, not_found} ->
            ok
    end.

pending_commands(Queues) ->
    Add = fun(_, Queue, Sum) -> Sum + maps:get(pending_raft_commands, rabbit_queue_type:state_info(Queue), 0) end,
    rabbit_queue_type:fold_state(Add, 0, Queues).

%%% Events of queues

%% await handles queue events until a condition holds, or until no event has arrived for Timeout
%% milliseconds.
await(Condition, Timeout, #session{queues = Queues} = Session) ->
    case Condition(Session) of
        true ->
            {done, Session};
        false ->
            receive
                {'$gen_cast', {queue_event, Name, Event}} ->
                    await(Condition, Timeout, apply_event(rabbit_queue_type:handle_event(Name, Event, Queues), Session));
                _Other ->
                    await(Condition, Timeout, Session)
            after Timeout ->
                {timeout, Session}
            end
    end.

%% apply_event ignores the deletion of a queue. Publishes to that queue stay pending, and so count as failed.
apply_event({ok, _, _} = Result, Session) -> apply_result(Result, Session);
apply_event(_, Session) -> Session.

apply_result({ok, Queues}, Session) -> Session#session{queues = Queues};
apply_result({ok, Queues, Actions}, Session) -> lists:foldl(fun apply_action/2, Session#session{queues = Queues}, Actions);
apply_result(Failure, _) -> error(Failure).

apply_action({deliver, Tag, _, Deliveries}, Session) ->
    lists:foldl(fun(Delivery, Now) -> hold(Tag, Delivery, Now) end, Session, Deliveries);
apply_action({settled, _, Numbers}, Session) -> answer(confirmed, Numbers, Session);
apply_action({rejected, _, Numbers}, Session) -> answer(rejected, Numbers, Session);
apply_action({rejected, _, _Reason, Numbers}, Session) -> answer(rejected, Numbers, Session);
apply_action(_, Session) -> Session.

answer(Outcome, Numbers, #session{publishes = Publishes} = Session) ->
    Answers = maps:from_list([{Number, Outcome} || Number <- Numbers, maps:is_key(Number, Publishes)]),
    Session#session{publishes = maps:merge(Publishes, Answers)}.

%%% Putting messages

%% put_messages publishes a list of {QueueName, Message}, and returns confirmed, rejected or pending for each.
put_messages(Messages, Session) ->
    Numbered = [{erlang:unique_integer([positive, monotonic]), Item} || Item <- Messages],
    Pending = maps:from_list([{Number, pending} || {Number, _} <- Numbered]),
    Published = lists:foldl(fun publish/2, Session#session{publishes = Pending}, Numbered),
    IsAnswered = fun(#session{publishes = Now}) -> not lists:member(pending, maps:values(Now)) end,
    {_, Answered} = await(IsAnswered, ?QUEUE_TIMEOUT, Published),
    {[maps:get(Number, Answered#session.publishes) || {Number, _} <- Numbered], Answered}.

%% publish delivers a message directly to one queue, so that no exchange can route it anywhere else.
publish({Number, {Name, Original}}, #session{queues = Queues} = Session) ->
    case rabbit_amqqueue:lookup(Name) of
        {ok, Queue} ->
            Message = without_implied_route(type(Queue), Name, Original),
            Result =
                case erlang:function_exported(rabbit_queue_type, deliver, 4) of
                    true -> rabbit_queue_type:deliver([Queue], Message, #{correlation => Number}, Queues);
                    false -> rabbit_queue_type:deliver([Queue], rabbit_basic:delivery(false, true, Message, Number), Queues)
                end,
            apply_result(Result, Session);
        {error, not_found} ->
            answer(rejected, [Number], Session)
    end.

%% A message that a stream client has published has no exchange and no routing key. RabbitMQ fills in the default
%% exchange and the stream's name whenever it reads the message, and they must not be stored as its annotations.
without_implied_route(stream, {resource, _, queue, Stream}, {mc, mc_amqp, _, #{x := <<>>, rk := [Stream]}} = Message) ->
    forget([x, rk], Message);
without_implied_route(_, _, Message) ->
    Message.

%% encode returns the blob of a message. A message that will be put on this connection need not travel to the client
%% and back, so its blob is only its ID.
-spec encode(integer(), tuple(), #{integer() => tuple()}) -> binary().
encode(Id, _, Referenced) when is_map_key(Id, Referenced) -> term_to_binary(Id);
encode(_, Message, _) -> term_to_binary(Message).

%% decode only accepts messages of known types. A blob can come from an archive, and RabbitMQ calls the
%% module that is named in it.
decode(Blob, #session{referenced = Referenced}) ->
    Decoded =
        case binary_to_term(Blob) of
            Id when is_integer(Id) -> maps:get(Id, Referenced);
            Term -> Term
        end,
    case Decoded of
        #basic_message{content = Content} = Message ->
            %% A quorum queue only sees the expiration if the properties are decoded.
            Message#basic_message{content = rabbit_binary_parser:ensure_content_decoded(Content)};
        {mc, Module, _, #{}} = Message when Module =:= mc_amqpl; Module =:= mc_amqp; Module =:= mc_mqtt ->
            Message
    end.

%% route returns the names of the queues that would receive a message that is dead-lettered by an edit.
route(Message, #{<<"deadLetter">> := #{<<"queue">> := #{<<"vhost">> := VHost} = Name}}) ->
    Found =
        case dead_letter_setting(<<"dead-letter-exchange">>, lookup(Name)) of
            null -> none;
            ExchangeName -> rabbit_exchange:lookup(rabbit_misc:r(VHost, exchange, ExchangeName))
        end,
    Routed =
        case {Found, erlang:function_exported(rabbit_queue_type, deliver, 4)} of
            {{ok, Exchange}, true} -> rabbit_exchange:route(Exchange, Message);
            {{ok, Exchange}, false} -> rabbit_exchange:route(Exchange, rabbit_basic:delivery(false, false, Message, undefined));
            _ -> []
        end,
    [Target || {resource, _, queue, Target} = Resource <- Routed, rabbit_amqqueue:lookup(Resource) =/= {error, not_found}].

%% edit applies the changes described by the type edit in the Go package messages.
edit(Message, Edit) ->
    Steps = [
        {<<"forgetDeaths">>, fun(_, Now) -> forget_deaths(Now) end},
        {<<"routingKeys">>, fun(Keys, Now) -> set_routing_keys([base64:decode(Key) || Key <- Keys], Now) end},
        {<<"ttl">>, fun set_ttl/2},
        {<<"arrivesNow">>, fun(_, Now) -> set_annotation(rts, os:system_time(millisecond), Now) end},
        {<<"deadLetter">>, fun dead_letter/2}
    ],
    Apply = fun({Key, Step}, Now) ->
        case Edit of
            #{Key := Value} -> Step(Value, Now);
            _ -> Now
        end
    end,
    lists:foldl(Apply, forget_deliveries(Message), Steps).

%% forget_deliveries removes the annotations that the source queue added for the delivery. A quorum queue
%% would keep the delivery count, so the message could already exceed the delivery limit on arrival.
forget_deliveries(Message) ->
    forget([delivery_count, acquired_count, <<"x-delivery-count">>, <<"x-acquired-count">>, <<"x-stream-offset">>], Message).

%% forget_deaths removes the dead-lettering history. RabbitMQ could otherwise conclude that the message is
%% in a dead-letter cycle, and drop it.
forget_deaths(Message) ->
    First = [<<"x-first-death-queue">>, <<"x-first-death-reason">>, <<"x-first-death-exchange">>],
    Last = [<<"x-last-death-queue">>, <<"x-last-death-reason">>, <<"x-last-death-exchange">>],
    forget([deaths, <<"x-death">> | First ++ Last], Message).

%% forget removes annotations from a message container, or the corresponding headers from a basic_message.
forget(Keys, #basic_message{} = Message) ->
    update_properties(Message, fun
        (#{headers := Headers} = Properties) ->
            Properties#{headers => [Header || {Name, _, _} = Header <- Headers, not lists:member(Name, Keys)]};
        (Properties) ->
            Properties
    end);
forget(Keys, Message) ->
    lists:foldl(fun(Key, Now) -> {_, Without} = mc:take_annotation(Key, Now), Without end, Message, Keys).

%% dead_letter changes a message in the same way as a queue does when it dead-letters the message.
dead_letter(#{<<"queue">> := #{<<"name">> := QueueName} = Name, <<"reason">> := Reason}, Message) ->
    Queue = lookup(Name),
    Dead =
        case Message of
            #basic_message{} -> Message;
            _ -> mc:set_ttl(undefined, record_death(binary_to_existing_atom(Reason), QueueName, Message))
        end,
    Routed =
        case dead_letter_setting(<<"dead-letter-routing-key">>, Queue) of
            null -> Dead;
            Key -> set_routing_keys([Key], Dead)
        end,
    case dead_letter_setting(<<"dead-letter-exchange">>, Queue) of
        null -> Routed;
        Exchange -> set_annotation(x, Exchange, Routed)
    end.

record_death(Reason, QueueName, Message) ->
    case erlang:function_exported(mc, record_death, 3) of
        true -> mc:record_death(Reason, QueueName, Message);
        false -> mc:record_death(Reason, QueueName, Message, #{})
    end.

set_routing_keys(Keys, #basic_message{} = Message) -> Message#basic_message{routing_keys = Keys};
set_routing_keys(Keys, Message) -> mc:set_annotation(rk, Keys, Message).

set_ttl(TTL, #basic_message{} = Message) ->
    update_properties(Message, fun(Properties) -> Properties#{expiration => integer_to_binary(TTL)} end);
set_ttl(TTL, Message) ->
    mc:set_ttl(TTL, Message).

set_annotation(_, _, #basic_message{} = Message) -> Message;
set_annotation(Key, Value, Message) -> mc:set_annotation(Key, Value, Message).

update_properties(#basic_message{content = Content} = Message, Update) ->
    {Properties, Body} = properties_and_body(Content),
    Message#basic_message{content = rabbit_basic:build_content(rabbit_basic:properties(maps:to_list(Update(Properties))), Body)}.

%%% Describing messages

%% describe_message returns the fields of a message for the client, and its blobs: that of the message and, if
%% all details are wanted, its body. Details is a boolean, or the names of the only headers that are wanted.
describe_message(Id, Message, Blob, Details) ->
    {MetadataSize, BodySize} = sizes(Message),
    Fields = maps:merge(annotations(Message), #{id => Id, size => BodySize, metadataSize => MetadataSize}),
    case Details of
        false ->
            {Fields, [Blob]};
        true ->
            {Properties, Body} = properties_and_body(amqp091_content(Message)),
            Headers = maps:get(headers, Properties, []),
            Shown = maps:map(fun(_, Value) -> json_value(Value) end, maps:remove(headers, Properties)),
            {Fields#{properties => Shown#{headers => json_field(table, Headers)}, death => last_death(Headers)},
             [Blob, Body]};
        Names ->
            {Properties, _} = properties_and_body(amqp091_content(Message)),
            Headers = maps:get(headers, Properties, []),
            Wanted = [Header || {Name, _, _} = Header <- Headers, lists:member(Name, Names)],
            Shown = maps:map(fun(_, Value) -> json_value(Value) end, maps:with([message_id], Properties)),
            {Fields#{properties => Shown#{headers => json_field(table, Wanted)}, death => last_death(Headers)},
             [Blob]}
    end.

%% sizes returns the sizes of a message's metadata and of its body.
sizes(#basic_message{content = Content}) -> {0, rabbit_basic:msg_size(Content)};
sizes(Message) -> mc:size(Message).

annotations(#basic_message{routing_keys = Keys}) ->
    #{protocol => mc_amqpl, hasDied => true, routingKeys => [base64:encode(Key) || Key <- Keys]};
annotations({mc, Protocol, _, _} = Message) ->
    %% A dead-lettered message arrived in its current queue at the time when it was last dead-lettered.
    Deaths =
        case mc:get_annotation(deaths, Message) of
            List when is_list(List) -> lists:map(fun({_, {death, _, _, _, #{last_time := Time}}}) -> Time end, List);
            _ -> []
        end,
    Times = [Time || Time <- [mc:get_annotation(rts, Message) | Deaths], is_integer(Time)],
    #{
        protocol => Protocol,
        hasDied => mc:get_annotation(deaths, Message) =/= undefined,
        routingKeys => [base64:encode(Key) || Key <- mc:routing_keys(Message)],
        ttl => integer_or_null(mc:ttl(Message)),
        arrived => lists:max([0 | Times]),
        deliveryTime => delivery_time(Message)
    }.

%% A quorum queue notes the time that a publisher has asked for in dt. A consumer that defers a message sets the other key.
-spec delivery_time(tuple()) -> non_neg_integer().
delivery_time(Message) ->
    Times = [mc:get_annotation(Key, Message) || Key <- [dt, <<"x-opt-delivery-time">>]],
    lists:max([0 | [min(Time, 1 bsl 46) || Time <- Times, is_integer(Time)]]).

amqp091_content(#basic_message{content = Content}) -> Content;
amqp091_content(Message) -> mc:protocol_state(mc:convert(mc_amqpl, Message)).

%% properties_and_body returns the AMQP 0-9-1 properties that are set, and the body.
properties_and_body(Content) ->
    {Record, Body} = rabbit_basic:from_content(Content),
    Names = [content_type, content_encoding, headers, delivery_mode, priority, correlation_id, reply_to, expiration,
             message_id, timestamp, type, user_id, app_id, cluster_id],
    Set = [{Name, Value} || {Name, Value} <- lists:zip(Names, tl(tuple_to_list(Record))), Value =/= undefined],
    {maps:from_list(Set), Body}.

%% last_death reads the first entry of the x-death header. It tolerates any content, because a publisher can
%% set that header.
last_death(Headers) ->
    try
        {array, [{table, Death} | _]} = rabbit_misc:table_lookup(Headers, <<"x-death">>),
        Get = fun(Key, Type, Default) ->
            case rabbit_misc:table_lookup(Death, Key) of
                {Type, Value} -> Value;
                _ -> Default
            end
        end,
        #{
            queue => base64:encode(Get(<<"queue">>, longstr, missing)),
            reason => base64:encode(Get(<<"reason">>, longstr, <<>>)),
            time => min(Get(<<"time">>, timestamp, 0), 1 bsl 36),
            routingKeys => [base64:encode(Key) || {longstr, Key} <- Get(<<"routing-keys">>, array, [])],
            expiration => base64:encode(Get(<<"original-expiration">>, longstr, <<>>))
        }
    catch
        _:_ -> null
    end.

json_field(table, Fields) -> maps:from_list([{json_value(Name), json_field(Type, Value)} || {Name, Type, Value} <- Fields]);
json_field(array, Elements) -> [json_field(Type, Value) || {Type, Value} <- Elements];
json_field(_, Value) -> json_value(Value).

json_value(Value) when is_binary(Value) ->
    case needs_base64(Value) of
        false -> Value;
        true -> <<"base64:", (base64:encode(Value))/binary>>
    end;
json_value(Value) when is_number(Value); is_boolean(Value) -> Value;
json_value(undefined) -> null;
json_value(Value) -> iolist_to_binary(io_lib:format("~w", [Value])).

-spec needs_base64(binary()) -> boolean().
needs_base64(<<"base64:", _/binary>>) -> true;
needs_base64(Bytes) -> unicode:characters_to_binary(Bytes) =/= Bytes.

%%% Saving and rebuilding messages

%% fields_for_saving returns what rebuild needs in addition to the details of a message.
-spec fields_for_saving(tuple()) -> map().
fields_for_saving(Message) ->
    {Properties, _} = properties_and_body(amqp091_content(Message)),
    Exchange =
        case Message of
            #basic_message{exchange_name = {resource, _, exchange, Name}} -> Name;
            _ -> mc:exchange(Message)
        end,
    #{exchange => json_value(Exchange), headerTypes => json_type(table, maps:get(headers, Properties, []))}.

-spec json_type(atom(), term()) -> map() | list() | atom().
json_type(table, Fields) -> maps:from_list([{json_value(Name), json_type(Type, Value)} || {Name, Type, Value} <- Fields]);
json_type(array, Elements) -> [json_type(Type, Value) || {Type, Value} <- Elements];
json_type(Type, _) -> Type.

%% rebuild returns the message that the type Saved in the Go package messages describes. It fails unless
%% RabbitMQ can encode the message for a consumer.
-spec rebuild(map(), binary()) -> tuple().
rebuild(#{<<"storedBase64">> := Stored}, _) ->
    Message = decode(base64:decode(Stored), #session{}),
    _ = properties_and_body(amqp091_content(Message)),
    Message;
rebuild(#{<<"routingKeys">> := Keys} = Saved, Body) ->
    Exchange = from_json(maps:get(<<"exchange">>, Saved, <<>>)),
    [] = [Name || Name <- [Exchange | Keys], byte_size(Name) > 255],
    Shown = maps:get(<<"properties">>, Saved, #{}),
    {table, All} = amqp_field(maps:get(<<"headerTypes">>, Saved, unknown), maps:get(<<"headers">>, Shown, #{})),
    Headers = [
        with_death_times(Header)
     || {Name, _, _} = Header <- All, Name =/= <<"x-delivery-count">>, Name =/= <<"x-acquired-count">>
    ],
    Properties = [
        {binary_to_existing_atom(Name), from_json(Value)} || {Name, Value} <- maps:to_list(Shown), Name =/= <<"headers">>
    ],
    Build = fun(Table) -> new_message(Exchange, Keys, Properties ++ [{headers, Table} || Table =/= []], Body) end,
    case Saved of
        #{<<"death">> := #{<<"republished">> := true}} -> Build(Headers);
        %% Without message containers, or with an older form of the history, the headers stay as they are.
        #{<<"death">> := _} -> try with_deaths(Build, Headers) catch _:_ -> Build(Headers) end;
        _ -> Build(Headers)
    end.

-spec new_message(binary(), [binary(), ...], [{atom(), term()}], binary()) -> tuple().
new_message(ExchangeName, [Key | _] = Keys, Properties, Body) ->
    Record = rabbit_basic:properties(Properties),
    %% Encoding silently truncates a value that is too large for its type.
    Encoded = iolist_to_binary(rabbit_framing_amqp_0_9_1:encode_properties(Record)),
    true = rabbit_framing_amqp_0_9_1:decode_properties(60, Encoded) == Record,
    {ok, _} = rabbit_basic:parse_expiration(Record),
    Content = rabbit_basic:build_content(Record, Body),
    Exchange = rabbit_misc:r(<<"/">>, exchange, ExchangeName),
    case erlang:function_exported(rabbit_queue_type, deliver, 4) of
        true ->
            {ok, Message} = mc_amqpl:message(Exchange, Key, Content),
            case Keys -- mc:routing_keys(Message) of
                [] -> set_routing_keys(Keys, Message);
                Hidden -> set_routing_keys(Keys, mc:set_annotation(bcc, Hidden, Message))
            end;
        false ->
            {ok, Message} = rabbit_basic:message(Exchange, Key, Content),
            set_routing_keys(Keys, Message)
    end.

%% with_deaths builds a message whose dead-lettering history is in its annotations, as it was before the message was
%% saved. As headers, the history would look as if a client had forged it.
-spec with_deaths(fun((list()) -> tuple()), list()) -> tuple().
with_deaths(Build, Headers) ->
    {value, {_, array, Entries}, Others} = lists:keytake(<<"x-death">>, 1, Headers),
    IsSummary = fun
        ({<<"x-first-death-", _/binary>>, longstr, _}) -> true;
        ({<<"x-last-death-", _/binary>>, longstr, _}) -> true;
        (_) -> false
    end,
    {Summary, Own} = lists:partition(IsSummary, Others),
    Message = Build(Own),
    [{_, {death, _, _, _, #{}}}] = mc:get_annotation(deaths, record_death(rejected, <<>>, Message)),
    Annotations = [{deaths, [death_record(Entry) || {table, Entry} <- Entries]} | [{K, V} || {K, _, V} <- Summary]],
    lists:foldl(fun({Key, Value}, Now) -> mc:set_annotation(Key, Value, Now) end, Message, Annotations).

-spec death_record(list()) -> {{binary(), atom()}, tuple()}.
death_record(Entry) ->
    Get = fun(Key, Type) -> {Type, Value} = rabbit_misc:table_lookup(Entry, Key), Value end,
    Time = 1000 * Get(<<"time">>, timestamp),
    TTL = [{ttl, binary_to_integer(Text)} || {<<"original-expiration">>, longstr, Text} <- Entry],
    Keys = [Key || {longstr, Key} <- Get(<<"routing-keys">>, array)],
    Annotations = maps:from_list([{first_time, Time}, {last_time, Time} | TTL]),
    {{Get(<<"queue">>, longstr), binary_to_existing_atom(Get(<<"reason">>, longstr))},
     {death, Get(<<"exchange">>, longstr), Keys, Get(<<"count">>, long), Annotations}}.

%% with_death_times restores the one type in an x-death header that cannot be inferred from its value.
-spec with_death_times(tuple()) -> tuple().
with_death_times({<<"x-death">>, array, Entries}) ->
    Field = fun({<<"time">>, long, Time}) when Time >= 0 -> {<<"time">>, timestamp, Time}; (Other) -> Other end,
    Entry = fun({table, Fields}) -> {table, lists:map(Field, Fields)}; (Other) -> Other end,
    {<<"x-death">>, array, lists:map(Entry, Entries)};
with_death_times(Header) ->
    Header.

%% amqp_field reverses json_field. If a value has no type, it gets the widest type that looks like it in JSON.
-spec amqp_field(term(), term()) -> {atom(), term()}.
amqp_field(Types, Table) when is_map(Table) ->
    TypeOf = fun(Name) -> case Types of #{Name := Type} -> Type; _ -> unknown end end,
    {table, [{from_json(Name), Type, Value}
             || {Name, Shown} <- lists:sort(maps:to_list(Table)), {Type, Value} <- [amqp_field(TypeOf(Name), Shown)]]};
amqp_field(Types, Array) when is_list(Array), is_list(Types), length(Types) =:= length(Array) ->
    {array, lists:zipwith(fun amqp_field/2, Types, Array)};
amqp_field(_, Array) when is_list(Array) ->
    {array, [amqp_field(unknown, Element) || Element <- Array]};
amqp_field(<<"decimal">>, Text) ->
    {ok, [Scale, Digits], []} = io_lib:fread("{~d,~d}", binary_to_list(Text)),
    {decimal, {Scale, Digits}};
amqp_field(_, null) -> {void, undefined};
amqp_field(Type, Value) when is_binary(Type) -> {binary_to_existing_atom(Type), from_json(Value)};
amqp_field(_, Value) when is_boolean(Value) -> {bool, Value};
amqp_field(_, Value) when is_integer(Value), Value >= 1 bsl 63 -> {timestamp, Value};
amqp_field(_, Value) when is_integer(Value) -> {long, Value};
amqp_field(_, Value) when is_float(Value) -> {double, Value};
amqp_field(_, Text) ->
    Bytes = from_json(Text),
    case unicode:characters_to_binary(Bytes) of
        Bytes -> {longstr, Bytes};
        _ -> {binary, Bytes}
    end.

%% from_json reverses json_value. In older files, a string can start with "base64:" without having been encoded.
-spec from_json(term()) -> term().
from_json(<<"base64:", Encoded/binary>> = Text) ->
    try
        Bytes = base64:decode(Encoded),
        true = needs_base64(Bytes),
        Bytes
    catch
        error:_ -> Text
    end;
from_json(Value) ->
    Value.

%%% Self-test

%% self_test passes a message through a queue of each type, and dead-letters it on the way.
self_test(#{quorum := Quorum, stream := Stream, classic := Classic}) ->
    #{<<"name">> := Target} = Classic,
    Source = warren_self_test:declare(<<"source">>, quorum, [
        {<<"x-max-length">>, long, 10}, {<<"x-delivery-limit">>, long, 5},
        {<<"x-dead-letter-exchange">>, longstr, <<>>}, {<<"x-dead-letter-routing-key">>, longstr, Target}
    ]),
    Session = fun() -> #session{queues = rabbit_queue_type:init()} end,
    Describe = fun(Name) ->
        {#{queue := Queue}, [], _} = handle(<<"describe">>, #{<<"queue">> => Name}, [], Session()),
        Queue
    end,
    {#{alarms := Alarms}, [], _} = handle(<<"alarms">>, #{}, [], Session()),
    true = is_list(Alarms),
    {#{nodes := [#{use := _}]}, [], _} = handle(<<"memory">>, #{}, [], Session()),
    {#{disks := [#{limit := DiskLimit}]}, [], _} = handle(<<"disks">>, #{}, [], Session()),
    true = is_integer(DiskLimit),
    {#{guarded := _}, [], _} = handle(<<"guarded">>, #{}, [], Session()),

    put_test_message(Source, <<"test.key">>),
    #{type := quorum, ready := 1, unacknowledged := 0, maxLength := 10, deliveryLimit := 5,
      overflow := <<"drop-head">>, deadLetterExchange := <<>>, deadLetterRoutingKey := Target} = Describe(Source),
    take_test_message(Source, <<"test.key">>, requeue),
    Blob = take_test_message(Source, <<"test.key">>, complete),
    #{ready := 0, unacknowledged := 0} = Describe(Source),

    Death = #{<<"deadLetter">> => #{<<"queue">> => Source, <<"reason">> => <<"expired">>}},
    {#{routes := [[Target]]}, [], _} = handle(<<"route">>, #{<<"edits">> => [Death]}, [Blob], Session()),
    put_test_blob(Classic, Death, Blob),
    #{type := classic, ready := 1} = Describe(Classic),
    Dead = take_test_message(Classic, Target, complete),

    {#{consumed := 0}, [], _} = handle(<<"history">>, #{<<"queue">> => Source}, [], Session()),
    Saved = #{<<"routingKeys">> => [<<"key">>], <<"properties">> => #{<<"headers">> => #{<<"tenant">> => <<"a">>}}},
    #{headerTypes := #{<<"tenant">> := longstr}} = fields_for_saving(rebuild(Saved, <<"body">>)),

    Resend = #{<<"forgetDeaths">> => true, <<"routingKeys">> => [base64:encode(<<"other.key">>)],
               <<"ttl">> => 3600000, <<"arrivesNow">> => true},
    put_test_blob(Quorum, Resend, Dead),
    take_test_message(Quorum, <<"other.key">>, complete),
    put_test_blob(Stream, #{}, Blob),
    #{type := stream, ready := 1} = Describe(Stream),
    take_test_message(Stream, <<"test.key">>, complete),
    test_receipts(),
    maps:get(schedules, Describe(Quorum)) andalso test_scheduling(Quorum, Blob, Describe).

-spec test_receipts() -> [].
test_receipts() ->
    Request = #{<<"name">> => <<"receipt.new">>, <<"prefix">> => <<"receipt.">>, <<"record">> => #{<<"done">> => []}},
    ok = warren_parameter:write(<<"receipt.old">>, #{<<"at">> => 0}),
    ok = store_receipt(Request),
    {#{record := #{<<"done">> := []}}, [], _} = handle(<<"receipt">>, Request, [], #session{}),
    [] = warren_parameter:list(<<"receipt.old">>).

%% A scheduled message that is taken and given back must still be scheduled.
-spec test_scheduling(map(), binary(), fun((map()) -> map())) -> term().
test_scheduling(Name, Blob, Describe) ->
    Time = os:system_time(millisecond) + 3600000,
    put_test_blob(Name, #{}, term_to_binary(mc:set_annotation(dt, Time, binary_to_term(Blob)))),
    Take = fun(Acknowledges) ->
        #{scheduled := 1, ready := 0} = Describe(Name),
        in_test_session(fun(Session) ->
            Request = #{<<"queue">> => Name, <<"count">> => 1, <<"details">> => false, <<"scheduled">> => true},
            {#{messages := [#{id := Id, deliveryTime := Time}]}, _, Holding} = handle(<<"take">>, Request, [], Session),
            {ok, settle(complete, [Id || Acknowledges], Holding)}
        end)
    end,
    lists:foreach(Take, [false, true]),
    #{ready := 0, unacknowledged := 0} = Describe(Name).

put_test_message(Name, RoutingKey) ->
    Exchange = rabbit_misc:r(<<"/">>, exchange, <<"amq.topic">>),
    Properties = rabbit_basic:properties([{delivery_mode, 2}, {headers, [{<<"tenant">>, longstr, <<"a">>}]}]),
    Content = rabbit_basic:build_content(Properties, <<"body">>),
    {ok, Message} =
        case erlang:function_exported(rabbit_queue_type, deliver, 4) of
            true -> mc_amqpl:message(Exchange, RoutingKey, Content);
            false -> rabbit_basic:message(Exchange, RoutingKey, Content)
        end,
    put_test_blob(Name, #{}, term_to_binary(Message)).

put_test_blob(Name, Edit, Blob) ->
    in_test_session(fun(Session) ->
        Request = #{<<"publishes">> => [#{<<"queue">> => Name, <<"edit">> => Edit}]},
        {#{outcomes := [confirmed]}, [], Next} = handle(<<"put">>, Request, [Blob], Session),
        {ok, Next}
    end).

%% take_test_message checks the next message of a queue, and returns it.
take_test_message(Name, RoutingKey, Outcome) ->
    in_test_session(fun(Session) ->
        Request = #{<<"queue">> => Name, <<"count">> => 1, <<"details">> => true},
        {#{messages := [Fields]}, [Blob, <<"body">>], Holding} = handle(<<"take">>, Request, [], Session),
        Key = base64:encode(RoutingKey),
        #{id := Id, routingKeys := [Key], properties := #{headers := #{<<"tenant">> := <<"a">>}}} = Fields,
        Acknowledged = [Id || Outcome =:= complete],
        {_, [], Next} = handle(<<"acknowledge">>, #{<<"ids">> => Acknowledged}, [], Holding),
        {Blob, Next}
    end).

%% in_test_session runs a function in a session with its own process, like a real session.
in_test_session(Function) ->
    {_, Ref} = spawn_monitor(fun() ->
        {Result, Session} = Function(#session{queues = rabbit_queue_type:init()}),
        finished = handle(<<"finish">>, #{}, [], Session),
        exit({done, Result})
    end),
    receive
        {'DOWN', Ref, _, _, {done, Result}} -> Result;
        {'DOWN', Ref, _, _, {Reason, Stack}} when is_list(Stack) -> erlang:raise(error, Reason, Stack);
        {'DOWN', Ref, _, _, Reason} -> error(Reason)
    end.
