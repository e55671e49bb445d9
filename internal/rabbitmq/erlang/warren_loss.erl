%% warren_loss answers the question which messages an action would discard. Each answer is a list of losses, as the
%% type Loss in package plan describes them. It works in RabbitMQ 3.10 and later.
%%
%% A question that fails is never taken to mean that nothing is lost. The queue then counts as silent.
-module(warren_loss).

-export([restart/1, stopped/1, deletion/1, self_test/1]).
%% This function is exported for warren_replicas.
-export([dead_letter_targets/1]).

%% Only the series before 4.0 have mirrored queues, and only those since 3.13 have mc and the overview of a member.
-series_specific([{amqqueue, get_sync_slave_pids, 1}, mc, {ra, member_overview, 2}]).

%% The time that a queue gets to answer, in milliseconds.
-define(CALL_TIMEOUT, 10000).
%% The consumers of a queue that is not durable keep up if no message stays in it for this many milliseconds.
-define(TURNOVER, 2000).
%% The number of messages of a queue that does not answer.
-define(UNCOUNTED, -1).

-type queue() :: amqqueue:amqqueue().
-type name() :: rabbit_amqqueue:name().
-type loss() :: #{atom() => term()}.
-type counts() :: #{atom() => integer()}.
-type route() :: {rabbit_types:r(queue | exchange), binary() | undefined}.

%%% Restarts

%% restart returns what a restart of this node would discard. The result also lists the queues that would miss any
%% message that is dead-lettered to them later, which nobody can foresee.
%%
%% If the restart is imminent, the node's durable queues first begin to store new messages as persistent. Their
%% numbers of transient messages can then only fall, however busy they are, and stay at zero until the restart.
-spec restart(#{binary() => boolean()}) -> #{losses := [loss()], deadLetterTargets := [map()]}.
restart(#{<<"imminent">> := IsImminent, <<"allNodes">> := AllNodes, <<"drains">> := Drains}) ->
    All = warren_budget:queues(),
    Local = [Queue || Queue <- shared_classic_queues(All, node()), AllNodes orelse not has_mirror(Queue)],
    _ = [warren_persist:start(amqqueue:get_pid(Queue), node())
         || IsImminent, can_persist(), Queue <- Local, amqqueue:is_durable(Queue)],
    Stored = lists:append([discarded(Queue, Counts) || {Queue, Counts} <- count_waiting(Local)]),
    Postpones = fun(Source) -> can_postpone(Source, Drains) andalso (not IsImminent orelse prepare(Source)) end,
    {Targets, Delayed} = dead_letters(All, Local, Postpones),
    #{losses => Stored ++ Delayed, deadLetterTargets => lists:map(fun id/1, Targets)}.

%% can_postpone returns true if a queue can keep its dead letters until this node is back. A queue on another node only
%% learns of the restart from a drain.
-spec can_postpone(queue(), boolean()) -> boolean().
can_postpone(Source, Drains) ->
    can_persist() andalso amqqueue:get_type(Source) =:= rabbit_classic_queue andalso amqqueue:is_durable(Source) andalso
        not has_mirror(Source) andalso (Drains orelse amqqueue:qnode(Source) =:= node()).

-spec can_persist() -> boolean().
can_persist() -> not warren_budget:is_disabled(warren_persist).

%% This fails if the queue's node is down, or cannot load the module.
-spec prepare(queue()) -> boolean().
prepare(Source) ->
    try
        warren_persist:start(amqqueue:get_pid(Source)) =:= ok
    catch
        _:_ -> false
    end.

%% stopped returns the queues of a node that restart would have to count, but that have stopped. If the node is not
%% this node, it is taken to have failed, together with all its queues.
-spec stopped(binary()) -> #{losses := [loss()]}.
stopped(Node) ->
    #{losses => [loss(Queue, stopped, #{messages => ?UNCOUNTED})
                 || Queue <- shared_classic_queues(warren_budget:queues(), binary_to_atom(Node)),
                    amqqueue:qnode(Queue) =/= node() orelse not is_process_alive(amqqueue:get_pid(Queue))]}.

%% An exclusive or auto-delete queue is meant to end with the connections of its clients.
-spec shared_classic_queues([queue()], node()) -> [queue()].
shared_classic_queues(Queues, Node) ->
    [Queue || Queue <- Queues, amqqueue:get_type(Queue) =:= rabbit_classic_queue, amqqueue:qnode(Queue) =:= Node,
              not rabbit_amqqueue:is_exclusive(Queue), not amqqueue:is_auto_delete(Queue)].

-spec has_mirror(queue()) -> boolean().
has_mirror(Queue) ->
    erlang:function_exported(amqqueue, get_sync_slave_pids, 1) andalso
        case amqqueue:get_sync_slave_pids(Queue) of
            [_ | _] -> true;
            _ -> false
        end.

%% count_waiting counts the messages of classic queues. A queue that is not durable cannot be made to keep new
%% messages, so it would never be empty while it is busy. Only the messages that stay in it for a while count.
-spec count_waiting([queue()]) -> [{queue(), counts() | stopped | silent}].
count_waiting(Queues) ->
    MayKeepUp = fun({Queue, #{messages := Messages, consumers := Consumers}}) ->
                        not amqqueue:is_durable(Queue) andalso Messages > 0 andalso Consumers > 0;
                   (_) ->
                        false
                end,
    {Busy, Others} = lists:partition(MayKeepUp, [{Queue, classic_counts(Queue)} || Queue <- Queues]),
    _ = Busy =/= [] andalso timer:sleep(?TURNOVER),
    Others ++ [{Queue, without_arrivals(Before, classic_counts(Queue))} || {Queue, Before} <- Busy].

-spec without_arrivals(counts(), counts() | stopped | silent) -> counts() | stopped | silent.
without_arrivals(#{messages := Messages, departed := Before}, #{departed := After} = Counts) ->
    Counts#{messages := max(0, Messages - (After - Before))};
without_arrivals(_, NoCounts) ->
    NoCounts.

%% discarded returns what a classic queue loses when it restarts. A queue that has stopped has nothing more to lose.
-spec discarded(queue(), counts() | stopped | silent) -> [loss()].
discarded(_, stopped) ->
    [];
discarded(Queue, silent) ->
    [loss(Queue, silent, #{messages => ?UNCOUNTED})];
discarded(Queue, #{messages := Messages, persistent := Persistent} = Counts) ->
    ByCause = case amqqueue:is_durable(Queue) of
        true -> [{transient, Messages - Persistent}, {over_limit, over_limit(Queue, Counts)}];
        false -> [{not_durable, Messages}]
    end,
    [loss(Queue, Cause, Counts#{messages := Count, expiring => has_expiring_head(Queue) =:= true})
     || {Cause, Count} <- ByCause, Count > 0].

%% When a classic queue starts, it applies its length limit before its overflow mode
%% (rabbit_amqqueue_process:process_args_policy/1). It therefore drops its oldest messages even if it is meant to
%% reject new ones. Unacknowledged messages count, because a restart requeues them. For a limit in bytes, the number
%% is that of messages of the average size.
-spec over_limit(queue(), counts()) -> non_neg_integer().
over_limit(Queue, #{persistent := Messages, persistent_bytes := Bytes}) ->
    Excess = fun(Total, Key) ->
        case limit(Key, Queue) of
            Limit when is_integer(Limit), Total > Limit -> ceil((Total - Limit) * Messages / Total);
            _ -> 0
        end
    end,
    case setting(<<"overflow">>, Queue) of
        <<"reject-publish", _/binary>> ->
            max(Excess(Messages, <<"max-length">>), Excess(Bytes, <<"max-length-bytes">>));
        _ ->
            0
    end.

%%% Deletions

%% deletion returns the contents of those of the named queues that have messages or consumers, or do not answer.
-spec deletion([#{binary() => binary()}]) -> #{losses := [loss()]}.
deletion(Ids) ->
    Names = maps:from_list([{rabbit_misc:r(VHost, queue, Name), true}
                            || #{<<"vhost">> := VHost, <<"name">> := Name} <- Ids]),
    #{losses => [Loss || Queue <- warren_budget:queues(), is_map_key(amqqueue:get_name(Queue), Names),
                         Loss <- deleted(Queue, counts(Queue))]}.

-spec deleted(queue(), counts() | stopped | silent) -> [loss()].
deleted(_, #{messages := 0, consumers := 0}) -> [];
deleted(Queue, #{} = Counts) -> [loss(Queue, deleted, Counts)];
deleted(Queue, _) -> [loss(Queue, deleted, #{messages => ?UNCOUNTED})].

%%% Counting

%% counts asks a queue itself, because RabbitMQ's statistics are several seconds old. The messages include those that
%% have been delivered but not acknowledged.
-spec counts(queue()) -> counts() | stopped | silent.
counts(Queue) ->
    try
        case amqqueue:get_type(Queue) of
            rabbit_classic_queue -> classic_counts(Queue);
            rabbit_quorum_queue -> quorum_counts(Queue);
            rabbit_stream_queue -> stream_counts(Queue)
        end
    catch
        _:_ -> silent
    end.

%% Unlike a passive declaration, this does not restart the queue's expiry timer. The queue numbers its messages as they
%% arrive, so those that it no longer contains have departed.
-spec classic_counts(queue()) -> counts() | stopped | silent.
classic_counts(Queue) ->
    Items = [messages, message_bytes, messages_persistent, message_bytes_persistent, consumers, backing_queue_status],
    try gen_server2:call(amqqueue:get_pid(Queue), {info, Items}, ?CALL_TIMEOUT) of
        {ok, [{_, Messages}, {_, Bytes}, {_, Persistent}, {_, PersistentBytes}, {_, Consumers}, {_, Status}]} ->
            #{messages => Messages, bytes => Bytes, persistent => Persistent, persistent_bytes => PersistentBytes,
              consumers => Consumers, departed => proplists:get_value(next_seq_id, Status) - Messages}
    catch
        exit:{timeout, _} -> silent;
        exit:_ -> stopped
    end.

%% A queue without a leader has stopped.
-spec quorum_counts(queue()) -> counts() | stopped.
quorum_counts(Queue) ->
    case ra:members(amqqueue:get_pid(Queue), ?CALL_TIMEOUT) of
        {ok, _, Leader} ->
            #{num_messages := Messages, num_consumers := Consumers, enqueue_message_bytes := Ready,
              checkout_message_bytes := Delivered} = quorum_overview(Leader),
            #{messages => Messages, bytes => Ready + Delivered, consumers => Consumers};
        {Failure, _} when Failure =:= error; Failure =:= timeout ->
            stopped
    end.

%% During an upgrade, a queue's state has the format of an older version of rabbit_fifo. Only Ra knows which.
-spec quorum_overview(ra:server_id()) -> map().
quorum_overview(Leader) ->
    case erlang:function_exported(ra, member_overview, 2) of
        true ->
            {ok, #{machine := Overview}, _} = ra:member_overview(Leader, ?CALL_TIMEOUT),
            Overview;
        false ->
            {ok, {_, Overview}, _} = ra:local_query(Leader, fun rabbit_fifo:overview/1, ?CALL_TIMEOUT),
            Overview
    end.

-spec stream_counts(queue()) -> counts().
stream_counts(Queue) ->
    Call = fun(Module, Function, Argument) ->
        erpc:call(amqqueue:qnode(Queue), Module, Function, [Argument], ?CALL_TIMEOUT)
    end,
    true = Call(erlang, is_process_alive, amqqueue:get_pid(Queue)),
    Directory = Call(osiris_log, directory, maps:get(name, amqqueue:get_type_state(Queue))),
    Messages = case Call(osiris_log, overview, Directory) of
        {{First, Last}, _} -> Last - First + 1;
        {empty, _} -> 0
    end,
    Consumers = lists:sum([Count || {consumers, Count} <- rabbit_amqqueue:info(Queue, [consumers]), is_integer(Count)]),
    #{messages => Messages, consumers => Consumers}.

%%% Dead-lettering

%% dead_letters returns those of the local queues that receive dead-lettered messages at most once, which means that
%% RabbitMQ drops these messages while the node is stopped. It also returns a loss for each delay queue that has
%% messages for one of them. It follows each route once, however many queues share it.
%%
%% Nothing is dropped if the target is durable, and Postpones returns true for the source.
-spec dead_letters([queue()], [queue()], fun((queue()) -> boolean())) -> {[name()], [loss()]}.
dead_letters(All, Local, Postpones) ->
    Durable = maps:from_list([{amqqueue:get_name(Queue), amqqueue:is_durable(Queue)} || Queue <- Local]),
    Sources = [{Queue, dead_letter_routes(Queue)} || Local =/= [], Queue <- All, dead_letters_at_most_once(Queue)],
    Reached = maps:from_list([{Routes, [Name || Name <- targets(Routes), is_map_key(Name, Durable)]}
                              || Routes <- lists:usort([Routes || {_, Routes} <- Sources])]),
    Exposed = fun(Source, Routes) ->
        Targets = maps:get(Routes, Reached),
        case Targets =/= [] andalso Postpones(Source) of
            true -> [Target || Target <- Targets, not maps:get(Target, Durable)];
            false -> Targets
        end
    end,
    AtRisk = [{Source, Targets} || {Source, Routes} <- Sources, [_ | _] = Targets <- [Exposed(Source, Routes)]],
    {lists:usort(lists:append([Targets || {_, Targets} <- AtRisk])),
     [Loss#{target => id(Target)} || {Source, [Target | _]} <- AtRisk, Loss <- delayed(Source, counts(Source))]}.

%% If both set the overflow mode, a quorum queue uses the policy.
-spec dead_letters_at_most_once(queue()) -> boolean().
dead_letters_at_most_once(Queue) ->
    Overflow = rabbit_queue_type_util:args_policy_lookup(<<"overflow">>, fun(Policy, _Argument) -> Policy end, Queue),
    is_binary(setting(<<"dead-letter-exchange">>, Queue)) andalso
        {amqqueue:get_type(Queue), setting(<<"dead-letter-strategy">>, Queue), Overflow} =/=
            {rabbit_quorum_queue, <<"at-least-once">>, <<"reject-publish">>}.

%% A delay queue has no consumers, and its messages are going to expire. A queue that is not running dead-letters
%% nothing.
-spec delayed(queue(), counts() | stopped | silent) -> [loss()].
delayed(Queue, #{messages := Messages, consumers := 0} = Counts) when Messages > 0 ->
    case has_expiring_head(Queue) of
        true -> [loss(Queue, delayed, Counts#{expiring => true})];
        false -> [];
        unknown -> delayed(Queue, silent)
    end;
delayed(Queue, silent) ->
    [loss(Queue, silent, #{messages => ?UNCOUNTED})];
delayed(_, _) ->
    [].

%% has_expiring_head returns true if the first message of a queue has a TTL, from the queue or of its own.
-spec has_expiring_head(queue()) -> boolean() | unknown.
has_expiring_head(Queue) ->
    try
        is_integer(limit(<<"message-ttl">>, Queue)) orelse head_has_ttl(amqqueue:get_type(Queue), Queue)
    catch
        _:_ -> unknown
    end.

%% A classic queue has a timer while its first message is going to expire.
-spec head_has_ttl(module(), queue()) -> boolean().
head_has_ttl(rabbit_classic_queue, Queue) ->
    Pid = amqqueue:get_pid(Queue),
    warren_persist:call(node(Pid), warren_record, read_queue, [Pid, [ttl_timer_ref]]) =/= [undefined];
head_has_ttl(rabbit_quorum_queue, Queue) ->
    {ok, _, Leader} = ra:members(amqqueue:get_pid(Queue), ?CALL_TIMEOUT),
    case ra:aux_command(Leader, {peek, 1}) of
        {ok, {_, Message}} -> has_ttl(Message);
        {error, no_message_at_pos} -> false
    end.

%% Before RabbitMQ 3.13, a message is a basic_message.
-spec has_ttl(tuple()) -> boolean().
has_ttl(Message) when element(1, Message) =:= basic_message ->
    {Properties, _} = rabbit_basic:from_content(warren_record:get(content, Message)),
    rabbit_basic:parse_expiration(Properties) =/= {ok, undefined};
has_ttl(Message) ->
    is_integer(mc:ttl(Message)).

%% dead_letter_targets returns the sorted names of the existing queues that the dead-lettered messages of the given
%% queues can reach.
-spec dead_letter_targets([queue()]) -> [name()].
dead_letter_targets(Queues) -> targets(lists:flatmap(fun dead_letter_routes/1, Queues)).

-spec targets([route()]) -> [name()].
targets(Routes) ->
    Seen = lists:foldl(fun follow/2, #{}, Routes),
    lists:usort([Name || {{resource, _, queue, _} = Name, _} <- maps:keys(Seen),
                         {ok, _} <- [rabbit_amqqueue:lookup(Name)]]).

%% dead_letter_routes returns where a queue sends its dead-lettered messages. A route consists of a queue or an
%% exchange, and of the routing key, which is undefined if it varies or does not matter.
-spec dead_letter_routes(queue()) -> [route()].
dead_letter_routes(Q) ->
    {resource, VHost, queue, _} = Name = amqqueue:get_name(Q),
    case {setting(<<"dead-letter-exchange">>, Q), setting(<<"dead-letter-routing-key">>, Q)} of
        {Undefined, _} when not is_binary(Undefined) ->
            [];
        {<<>>, undefined} ->
            %% The messages keep the routing keys with which they arrived.
            [{rabbit_misc:r(VHost, queue, key(B)), undefined} || B <- rabbit_binding:list_for_destination(Name)];
        {<<>>, Key} ->
            [{rabbit_misc:r(VHost, queue, Key), undefined}];
        {Exchange, Key} ->
            [{rabbit_misc:r(VHost, exchange, Exchange), Key}]
    end.

%% If the routing key is known, follow skips the bindings of direct exchanges that have a different key. If no binding
%% is left, it follows the alternate exchange.
-spec follow(route(), #{route() => true}) -> #{route() => true}.
follow({{resource, _, queue, _} = Queue, _}, Seen) ->
    Seen#{{Queue, undefined} => true};
follow(Route, Seen) when is_map_key(Route, Seen) ->
    Seen;
follow({Name, Key} = Route, Seen) ->
    Next = case rabbit_exchange:lookup(Name) of
        {ok, Exchange} -> destinations(Name, Exchange, Key);
        {error, _} -> []
    end,
    lists:foldl(fun follow/2, Seen#{Route => true}, [{Destination, Key} || Destination <- Next]).

-spec destinations(rabbit_types:r(exchange), rabbit_types:exchange(), binary() | undefined) -> [rabbit_types:r(atom())].
destinations({resource, VHost, _, _} = Name, Exchange, Key) ->
    AnyKey = Key =:= undefined orelse type(Exchange) =/= direct,
    Bound = [destination(B) || B <- rabbit_binding:list_for_source(Name), AnyKey orelse key(B) =:= Key],
    case {Bound, rabbit_policy:get_arg(<<"alternate-exchange">>, <<"alternate-exchange">>, Exchange)} of
        {[], Alternate} when is_binary(Alternate) -> [rabbit_misc:r(VHost, exchange, Alternate)];
        _ -> Bound
    end.

-spec type(rabbit_types:exchange()) -> atom().
type(Exchange) ->
    [{type, Type}] = rabbit_exchange:info(Exchange, [type]),
    Type.

-spec key(rabbit_types:binding()) -> binary().
key(Binding) ->
    [{routing_key, Key}] = rabbit_binding:info(Binding, [routing_key]),
    Key.

-spec destination(rabbit_types:binding()) -> rabbit_types:r(atom()).
destination(Binding) ->
    [{_, VHost}, {_, Kind}, {_, Name}] = rabbit_binding:info(Binding, [vhost, destination_kind, destination_name]),
    rabbit_misc:r(VHost, Kind, Name).

%%% Settings and results

-spec limit(binary(), queue()) -> integer() | undefined.
limit(Key, Queue) -> rabbit_queue_type_util:args_policy_lookup(Key, fun min/2, Queue).

-spec setting(binary(), queue()) -> term().
setting(Key, Queue) -> rabbit_queue_type_util:args_policy_lookup(Key, fun(_Policy, Argument) -> Argument end, Queue).

-spec loss(queue(), atom(), map()) -> loss().
loss(Queue, Cause, Counts) ->
    Reported = maps:with([messages, bytes, consumers, departed, expiring], Counts),
    maps:merge(id(amqqueue:get_name(Queue)), Reported#{cause => Cause}).

-spec id(name()) -> #{vhost := binary(), name := binary()}.
id({resource, VHost, queue, Name}) -> #{vhost => VHost, name => Name}.

%%% Self-test

-spec self_test(map()) -> term().
self_test(#{quorum := Quorum, stream := Stream}) ->
    Restart = fun() -> restart(#{<<"imminent">> => false, <<"allNodes">> => false, <<"drains">> => true}) end,
    Work = warren_self_test:declare(<<"work">>, classic, [
        {<<"x-max-length">>, long, 5}, {<<"x-overflow">>, longstr, <<"reject-publish">>}
    ]),
    Route = [{<<"x-dead-letter-exchange">>, longstr, <<"amq.fanout">>}],
    Delay = warren_self_test:declare(<<"delay">>, classic, Route),
    Replicated = warren_self_test:declare(<<"replicated">>, quorum, Route),
    ok = warren_self_test:bind(<<"amq.fanout">>, <<"key">>, Work),
    #{losses := [], deadLetterTargets := [#{name := <<"work">>}]} = Restart(),
    #{losses := []} = stopped(atom_to_binary(node())),
    #{losses := []} = deletion([Work, Replicated, Quorum, Stream]),

    ok = warren_self_test:publish(Work, []),
    ok = warren_self_test:publish(Delay, [{expiration, <<"600000">>}]),
    #{losses := Waiting} = Restart(),
    [{<<"delay">>, 1, true}, {<<"work">>, 1, false}] = lists:sort([
        {Name, Count, Expiring} || #{name := Name, cause := transient, messages := Count, expiring := Expiring} <- Waiting
    ]),
    #{losses := [#{cause := deleted, messages := 1, consumers := 0}]} = deletion([Work]),

    ok = warren_self_test:send(Replicated, [{expiration, <<"600000">>}]),
    warren_self_test:await(fun() -> deletion([Replicated]) =/= #{losses => []} end),
    #{losses := Losses} = Restart(),
    [#{name := <<"replicated">>, cause := delayed, messages := 1}] = [Loss || #{target := _} = Loss <- Losses],
    [{ok, _} = rabbit_amqqueue:delete(Queue, false, false, <<"warren">>)
     || #{<<"name">> := Name} <- [Work, Delay, Replicated],
        {ok, Queue} <- [rabbit_amqqueue:lookup(rabbit_misc:r(<<"/">>, queue, Name))]].
