%% default_limit removes RabbitMQ's default delivery limit from the quorum queues that would drop a message at that
%% limit, because they have no dead-letter exchange. A limit that is stated in an argument or a policy always wins.
%%
%% RabbitMQ has no setting for this, so the module answers in its place when a quorum queue looks up its limit.
%%
%% A queue keeps its limit in its Raft state, and only looks it up again when a policy changes. Once after each boot,
%% the module therefore corrects the limits of the node's queues. Before that, it deletes the operator policies with
%% which earlier versions of Warren have set them.
-module(default_limit).

-export([install/1, start/1, self_test/1]).
%% rabbit_quorum_queue calls this function in place of RabbitMQ's own.
-export([args_policy_lookup/3]).
-actions([install/1, start/1]).

%% The series before 4.0 have no default limit, and the module does not run in them.
-series_specific([{ra, member_overview, 2}, {rabbit_feature_flags, is_enabled, 2}]).

-define(LIMIT, <<"delivery-limit">>).
-define(UNLIMITED, -1).
-define(RABBITMQ_DEFAULT, 20).
%% The names of the earlier policies begin with this text, which is DefaultLimitPolicy in package topology.
-define(EARLIER_POLICY, "warren-default-limit").
%% The pause between two attempts to correct the limits, and the timeout for a call, in milliseconds.
-define(INTERVAL, 2000).
-define(TIMEOUT, 10000).

%% install must be called before RabbitMQ boots.
-spec install(term()) -> ok.
install(_) -> warren_redirect:load(rabbit_quorum_queue, [{rabbit_queue_type_util, args_policy_lookup, 3}], ?MODULE).

-spec args_policy_lookup(binary(), fun((term(), term()) -> term()), amqqueue:amqqueue()) -> term().
args_policy_lookup(Key, Resolve, Queue) ->
    case rabbit_queue_type_util:args_policy_lookup(Key, Resolve, Queue) of
        undefined when Key =:= ?LIMIT -> default(Queue);
        Stated -> Stated
    end.

-spec default(amqqueue:amqqueue()) -> ?UNLIMITED | undefined.
default(Queue) ->
    Exchange = rabbit_queue_type_util:args_policy_lookup(<<"dead-letter-exchange">>, fun max/2, Queue),
    case Exchange =:= undefined andalso understands_unlimited() of
        true -> ?UNLIMITED;
        false -> undefined
    end.

%% Before RabbitMQ 4.0, a limit of -1 drops a message the first time that it is returned. The feature flag can only be
%% enabled once no such node is left.
-spec understands_unlimited() -> boolean().
understands_unlimited() -> rabbit_feature_flags:is_enabled('rabbitmq_4.0.0', non_blocking) =:= true.

%%% Correcting the limits

-spec start(term()) -> ok.
start(_) -> warren_process:start(?MODULE, fun run/0).

%% An attempt fails if RabbitMQ stops, or if the metadata store has no majority. It has no heap limit, because
%% RabbitMQ must not be stopped while it applies a policy.
-spec run() -> no_return().
run() ->
    {_, Ref} = spawn_monitor(fun() -> exit(try is_ready() andalso correct() catch _:_ -> false end) end),
    receive
        {'DOWN', Ref, _, _, true} -> exit(shutdown);
        {'DOWN', Ref, _, _, _} -> timer:sleep(?INTERVAL), run()
    end.

%% A node with an earlier version of Warren needs the policies, and would create them again.
-spec is_ready() -> boolean().
is_ready() ->
    rabbit:is_running() andalso understands_unlimited() andalso begin
        Members = rabbit_nodes:all(),
        Members -- [node() | nodes()] =:= [] andalso [{ok, true}] =:= lists:usort(
            erpc:multicall(Members, erlang, function_exported, [?MODULE, args_policy_lookup, 3], ?TIMEOUT))
    end.

%% correct returns true if it has found nothing left to do.
-spec correct() -> boolean().
correct() ->
    delete_earlier_policies(),
    Wrong = [Queue || Summary <- warren_budget:local_quorum_queues(),
                      {ok, Queue} <- [rabbit_amqqueue:lookup(amqqueue:get_name(Summary))], has_wrong_limit(Queue)],
    lists:foreach(fun rabbit_quorum_queue:policy_changed/1, Wrong),
    Wrong =:= [].

%% The policies outrank each other and those of the operator. If the lowest goes first, each queue changes only once.
-spec delete_earlier_policies() -> ok.
delete_earlier_policies() ->
    Earlier = [{Priority, VHost, Name}
               || Policy <- rabbit_policy:list_op(),
                  #{vhost := VHost, name := <<?EARLIER_POLICY, _/binary>> = Name, priority := Priority} <-
                      [maps:from_list(Policy)]],
    lists:foreach(fun({_, VHost, Name}) -> rabbit_policy:delete_op(VHost, Name, <<"warren">>) end, lists:sort(Earlier)).

%% A replica that is stopped is left to the other nodes.
-spec has_wrong_limit(amqqueue:amqqueue()) -> boolean().
has_wrong_limit(Queue) ->
    {Server, _} = amqqueue:get_pid(Queue),
    is_pid(whereis(Server)) andalso raft_limit(Server) =/= wanted_limit(Queue).

-spec raft_limit(atom()) -> integer().
raft_limit(Server) ->
    {ok, #{machine := #{config := #{delivery_limit := Limit}}}, _} = ra:member_overview({Server, node()}, ?TIMEOUT),
    if is_integer(Limit) -> max(Limit, ?UNLIMITED); true -> ?UNLIMITED end.

%% Of two limits, the lower applies, and a negative number is no limit.
-spec wanted_limit(amqqueue:amqqueue()) -> integer().
wanted_limit(Queue) ->
    Resolve = fun(A, B) when A < 0; B < 0 -> max(A, B); (A, B) -> min(A, B) end,
    case args_policy_lookup(?LIMIT, Resolve, Queue) of
        Limit when is_integer(Limit) -> max(Limit, ?UNLIMITED);
        _ -> ?RABBITMQ_DEFAULT
    end.

%%% Self-test

-spec self_test(map()) -> term().
self_test(_) ->
    {ok, Version} = application:get_key(rabbit, vsn),
    lists:prefix("3.", Version) orelse test_limits().

%% The stack's own settings can give every queue a limit or a dead-letter exchange, with an operator policy.
-spec test_limits() -> term().
test_limits() ->
    _ = [ok = rabbit_policy:delete_op(<<"/">>, proplists:get_value(name, Policy), <<"warren">>)
         || Policy <- rabbit_policy:list_op(<<"/">>)],
    Declare = fun(Name, Arguments) ->
        _ = warren_self_test:declare(Name, quorum, Arguments),
        {ok, Queue} = rabbit_amqqueue:lookup(rabbit_misc:r(<<"/">>, queue, Name)),
        Queue
    end,
    Earlier = Declare(<<"earlier">>, []),
    ok = install(null),
    Queues = [Earlier, Declare(<<"plain">>, []), Declare(<<"stated">>, [{<<"x-delivery-limit">>, long, 5}]),
              Declare(<<"routed">>, [{<<"x-dead-letter-exchange">>, longstr, <<"amq.fanout">>}])],
    Limits = fun() -> [raft_limit(Server) || Queue <- Queues, {Server, _} <- [amqqueue:get_pid(Queue)]] end,
    warren_self_test:await(fun() -> tl(Limits()) =:= [?UNLIMITED, 5, ?RABBITMQ_DEFAULT] end),

    ok = rabbit_policy:set_op(<<"/">>, <<?EARLIER_POLICY>>, <<"^routed$">>, [{?LIMIT, ?UNLIMITED}], 0, <<"queues">>,
                              <<"warren">>),
    true = is_ready(),
    warren_self_test:await(fun correct/0),
    [?UNLIMITED, ?UNLIMITED, 5, ?RABBITMQ_DEFAULT] = Limits(),
    [] = rabbit_policy:list_op(),
    [{ok, _} = rabbit_amqqueue:delete(Queue, false, false, <<"warren">>) || Queue <- Queues].
