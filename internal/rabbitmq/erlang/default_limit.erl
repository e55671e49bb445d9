%% default_limit removes RabbitMQ's default delivery limit from the quorum queues that would drop a message at that
%% limit, because they have no dead-letter exchange. A limit that is stated in an argument or a policy always wins.
%%
%% RabbitMQ has no setting for this, so the module maintains three kinds of operator policies in every virtual host.
%% They only apply to quorum queues. In the order of ascending priority, they are:
%%
%% - The fallback, which matches every name and sets no limit (-1).
%% - A copy of each of the operator's own policies, with -1 added, because only one operator policy applies to a queue.
%% - Lists of the queues that have a dead-letter exchange and no stated limit, which keep RabbitMQ's default.
%%
%% All of them outrank the operator's own policies. Until the module has reacted to a change, a queue can therefore
%% have no limit when it should have the default, but a new policy never brings the default back.
%%
%% Every node runs the module, and reacts to the changes that are made through that node. The wanted policies only
%% depend on the definitions, so the nodes need no coordination.
-module(default_limit).
-behaviour(gen_event).

-export([start/1, settle/1, self_test/1]).
-export([init/1, handle_event/2, handle_call/2]).
-actions([start/1, settle/1]).

%% The series before 4.0 have no default limit, and the module does not run in them.
-series_specific([rabbit_db_rtparams, {rabbit_policy, match_all, 2}]).

%% The names of the policies begin with this text, which is DefaultLimitPolicy in package topology.
-define(PREFIX, "warren-default-limit").
-define(COMPONENT, <<"operator_policy">>).
-define(USER, <<?PREFIX>>).
-define(LIMIT, <<"delivery-limit">>).
-define(UNLIMITED, -1).
-define(RABBITMQ_DEFAULT, 20).
-define(FALLBACK_PRIORITY, 100000000).
%% RabbitMQ accepts patterns up to this size, in bytes.
-define(PATTERN_SIZE, 1024).
%% How often to check whether RabbitMQ has booted, and how often to look at all virtual hosts, in milliseconds.
-define(BOOT_INTERVAL, 200).
-define(SWEEP_INTERVAL, 30000).
%% After some work, the module rests this many times as long, so that a flood of declarations cannot keep it busy.
-define(REST_FACTOR, 4).

-type policy() :: #{pattern := binary(), priority := number(), definition := #{binary() => term()}}.
-type policies() :: #{binary() => policy()}.

-spec start(term()) -> ok.
start(_) -> warren_process:start(?MODULE, fun run/0).

%% settle returns when the policies reflect all changes that have been made through this node.
-spec settle(term()) -> ok.
settle(_) ->
    case whereis(?MODULE) =/= undefined andalso is_ready() of
        true ->
            Ref = monitor(process, ?MODULE),
            ?MODULE ! {settle, self(), Ref},
            receive
                {Ref, Failures} -> [] = Failures, ok;
                {'DOWN', Ref, _, _, Reason} -> error(Reason)
            end;
        false ->
            ok
    end.

%%% Reacting to changes

%% RabbitMQ forgets its event handlers when it is stopped with stop_app.
-spec run() -> no_return().
run() ->
    case is_ready() of
        true ->
            monitor(process, rabbit_event),
            subscribe(),
            serve(rabbit_vhost:list_names(), []);
        false ->
            timer:sleep(?BOOT_INTERVAL)
    end,
    run().

-spec subscribe() -> term().
subscribe() ->
    lists:member(?MODULE, gen_event:which_handlers(rabbit_event)) orelse gen_event:add_handler(rabbit_event, ?MODULE, []).

%% Before RabbitMQ 4.0, a limit of -1 drops a message the first time that it is returned. The feature flag can only be
%% enabled once no such node is left.
-spec is_ready() -> boolean().
is_ready() -> rabbit:is_running() andalso rabbit_feature_flags:is_enabled('rabbitmq_4.0.0', non_blocking) =:= true.

-spec serve([binary()], [{pid(), reference()}]) -> ok.
serve(VHosts, Waiting) ->
    {Microseconds, Failures} = timer:tc(fun() -> reconcile_all(VHosts) end),
    _ = [Pid ! {Ref, Failures} || {Pid, Ref} <- Waiting],
    receive
        {settle, From, Request} -> serve_changed([], [{From, Request}])
    after min(?REST_FACTOR * Microseconds div 1000, ?SWEEP_INTERVAL) ->
        await_change()
    end.

-spec await_change() -> ok.
await_change() ->
    receive
        {changed, VHost} -> serve_changed([VHost], []);
        {settle, From, Request} -> serve_changed([], [{From, Request}]);
        {'DOWN', _, _, _, _} -> ok
    after ?SWEEP_INTERVAL ->
        serve(rabbit_vhost:list_names(), [])
    end.

%% A request to settle covers all virtual hosts, because the event of a change may still be on its way.
-spec serve_changed([binary()], [{pid(), reference()}]) -> ok.
serve_changed(VHosts, Waiting) ->
    receive
        {changed, VHost} -> serve_changed([VHost | VHosts], Waiting)
    after 0 ->
        case Waiting of
            [] -> serve(lists:usort(VHosts), []);
            _ -> serve(rabbit_vhost:list_names(), Waiting)
        end
    end.

-spec changed(binary()) -> term().
changed(VHost) -> [Server ! {changed, VHost} || Server <- [whereis(?MODULE)], is_pid(Server)].

-spec init([]) -> {ok, []}.
init([]) -> {ok, []}.

%% A new virtual host does not wait for its turn, because its queues have the default limit until then.
-spec handle_event(tuple(), []) -> {ok, []}.
handle_event({event, vhost_created, Properties, _, _}, []) ->
    _ = spawn(fun() -> reconcile_in_worker(proplists:get_value(name, Properties), []) end),
    {ok, []};
handle_event({event, queue_created, Properties, _, _}, []) ->
    _ = [changed(VHost) || proplists:get_value(type, Properties) =:= rabbit_quorum_queue,
                           {name, {resource, VHost, queue, _}} <- Properties],
    {ok, []};
handle_event({event, Type, Properties, _, _}, [])
  when Type =:= policy_set; Type =:= policy_cleared; Type =:= operator_policy_cleared ->
    _ = [changed(VHost) || proplists:get_value(user_who_performed_action, Properties) =/= ?USER,
                           {vhost, VHost} <- Properties],
    {ok, []};
handle_event(_, []) ->
    {ok, []}.

-spec handle_call(term(), []) -> {ok, ok, []}.
handle_call(_, []) -> {ok, ok, []}.

%%% Changing the policies

-spec reconcile_all([binary()]) -> [term()].
reconcile_all(VHosts) ->
    Add = fun({resource, VHost, _, _} = Name, Found) -> Found#{VHost => [Name | maps:get(VHost, Found, [])]} end,
    Names = lists:foldl(Add, #{}, rabbit_amqqueue:list_names()),
    lists:append([reconcile_in_worker(VHost, maps:get(VHost, Names, [])) || VHost <- VHosts]).

%% The worker has no heap limit, because RabbitMQ must not be stopped while it applies a policy. The result lists the
%% failure, if there is one. The next sweep then tries again.
-spec reconcile_in_worker(binary(), [rabbit_amqqueue:name()]) -> [term()].
reconcile_in_worker(VHost, Names) ->
    {_, Ref} = spawn_monitor(fun() -> exit(try reconcile(VHost, Names) catch _:Reason -> {failed, Reason} end) end),
    receive
        {'DOWN', Ref, _, _, ok} ->
            [];
        {'DOWN', Ref, _, _, Failure} ->
            Failures = [Failure || rabbit:is_running(), rabbit_vhost:exists(VHost)],
            _ = [logger:warning("Warren could not update the default delivery limit in vhost '~ts': ~0tP",
                                [VHost, Failure, 12], #{domain => [rabbitmq]}) || _ <- Failures],
            Failures
    end.

%% RabbitMQ's own functions would match every queue against every policy after each single change. Storing all
%% policies first is much faster, and moves each queue straight from its old policy to its new one.
-spec reconcile(binary(), [rabbit_amqqueue:name()]) -> ok.
reconcile(VHost, Names) ->
    {ok, {Found, Wanted, HasStaleQueue}} = warren_budget:run(fun() -> observe(VHost, Names) end),
    _ = [rabbit_db_rtparams:set(VHost, ?COMPONENT, Name, parameter(Policy))
         || {Name, Policy} <- maps:to_list(Wanted), maps:get(Name, Found, none) =/= Policy],
    _ = [rabbit_db_rtparams:delete(VHost, ?COMPONENT, Name) || Name <- maps:keys(Found), not is_map_key(Name, Wanted)],
    _ = [rabbit_policy:notify(VHost, ?COMPONENT, <<?PREFIX>>, parameter(fallback()), ?USER)
         || Found =/= Wanted orelse HasStaleQueue],
    %% Another node may have made the same change, and have seen newer definitions.
    _ = [changed(VHost) || Found =/= Wanted],
    ok.

-spec parameter(policy()) -> [{binary(), term()}].
parameter(#{pattern := Pattern, priority := Priority, definition := Definition}) ->
    [{<<"pattern">>, Pattern}, {<<"definition">>, maps:to_list(Definition)}, {<<"priority">>, Priority},
     {<<"apply-to">>, <<"quorum_queues">>}].

%%% Deciding on the policies

%% observe returns the policies that the module has in a virtual host, those that it should have, and whether a queue
%% has the wrong limit. RabbitMQ overlooks a queue that is being declared while it applies a policy.
-spec observe(binary(), [rabbit_amqqueue:name()]) -> {policies(), policies(), boolean()}.
observe(VHost, Names) ->
    {Found, Others} = lists:partition(fun(Policy) -> string:prefix(name(Policy), ?PREFIX) =/= nomatch end,
                                      rabbit_policy:list_op(VHost)),
    Operators = [Policy || Policy <- Others, lists:member(proplists:get_value('apply-to', Policy),
                                                          [<<"all">>, <<"queues">>, <<"quorum_queues">>])],
    Queues = [Summary || Name <- Names, {ok, Queue} <- [rabbit_amqqueue:lookup(Name)],
                         amqqueue:get_type(Queue) =:= rabbit_quorum_queue,
                         Summary <- without_stated_limit(Queue, Operators)],
    Lists = [lists_for(Operator, [Name || {Name, O, ?RABBITMQ_DEFAULT, _} <- Queues, O =:= Operator])
             || Operator <- [undefined | Operators]],
    Wanted = lists:append([[unlimited(Operator) || Operator <- [undefined | Operators]] | Lists]),
    {maps:from_list([{name(Policy), policy(Policy)} || Policy <- Found]), maps:from_list(Wanted),
     lists:any(fun({_, _, WantedLimit, Limit}) -> Limit =/= WantedLimit end, Queues)}.

%% The result is empty for a queue with a stated limit. Otherwise it has the queue's name, the operator's policy for
%% the queue, the limit that it should have, and the limit that it has.
-spec without_stated_limit(amqqueue:amqqueue(), [list()]) -> [{binary(), list() | undefined, integer(), term()}].
without_stated_limit(Queue, Operators) ->
    {resource, _, _, Name} = amqqueue:get_name(Queue),
    Operator = hd(rabbit_policy:match_all(Queue, Operators) ++ [undefined]),
    Stated = amqqueue:set_operator_policy(Queue, Operator),
    case {setting(?LIMIT, Stated), setting(<<"dead-letter-exchange">>, Stated)} of
        {undefined, undefined} -> [{Name, Operator, ?UNLIMITED, setting(?LIMIT, Queue)}];
        {undefined, _} -> [{Name, Operator, ?RABBITMQ_DEFAULT, setting(?LIMIT, Queue)}];
        _ -> []
    end.

-spec setting(binary(), amqqueue:amqqueue()) -> term().
setting(Key, Queue) -> rabbit_queue_type_util:args_policy_lookup(Key, fun(_Policy, Argument) -> Argument end, Queue).

-spec fallback() -> policy().
fallback() -> #{pattern => <<".*">>, priority => ?FALLBACK_PRIORITY, definition => #{?LIMIT => ?UNLIMITED}}.

%% unlimited returns the copy of an operator's policy, or the fallback. The copies keep the order of the originals,
%% and leave a priority free above each of them for its lists.
-spec unlimited(list() | undefined) -> {binary(), policy()}.
unlimited(undefined) ->
    {<<?PREFIX>>, fallback()};
unlimited(Operator) ->
    #{priority := Priority, definition := Definition} = Policy = policy(Operator),
    {<<?PREFIX, " for ", (name(Operator))/binary>>,
     Policy#{priority := ?FALLBACK_PRIORITY + 2 * max(1, ?FALLBACK_PRIORITY div 2 + Priority),
             definition := maps:merge(#{?LIMIT => ?UNLIMITED}, Definition)}}.

%% lists_for returns the policies that give the named queues the default limit, and the settings of Operator.
-spec lists_for(list() | undefined, [binary()]) -> [{binary(), policy()}].
lists_for(Operator, Names) ->
    {<<?PREFIX, For/binary>>, #{priority := Priority, definition := Definition}} = unlimited(Operator),
    [{<<?PREFIX, "-", (binary:encode_hex(binary:part(erlang:md5(Pattern), 0, 8)))/binary, For/binary>>,
      #{pattern => Pattern, priority => Priority + 1, definition => Definition#{?LIMIT := ?RABBITMQ_DEFAULT}}}
     || Pattern <- patterns(lists:sort(Names))].

-spec name(list()) -> binary().
name(Policy) -> proplists:get_value(name, Policy).

-spec policy(list()) -> policy().
policy(Policy) ->
    Fields = maps:with([pattern, priority, definition], maps:from_list(Policy)),
    maps:update_with(definition, fun rabbit_data_coercion:to_map/1, Fields).

%%% Patterns

%% patterns returns regular expressions that together match exactly the given sorted names. A list that is too long is
%% divided by the first byte in which its names differ, so that another name usually changes only one pattern.
-spec patterns([binary()]) -> [binary()].
patterns([]) ->
    [];
patterns(Names) ->
    case iolist_to_binary(["^", alternatives(Names), "\\z"]) of
        Pattern when byte_size(Pattern) =< ?PATTERN_SIZE; length(Names) =:= 1 ->
            [Pattern];
        _ ->
            Common = binary:longest_common_prefix(Names),
            Middle = floor((byte_at(hd(Names), Common) + byte_at(lists:last(Names), Common)) / 2),
            {Lower, Upper} = lists:splitwith(fun(Name) -> byte_at(Name, Common) =< Middle end, Names),
            patterns(Lower) ++ patterns(Upper)
    end.

%% RabbitMQ compiles every pattern for every queue, so the names share their prefixes to keep the patterns short.
-spec alternatives([binary()]) -> iolist().
alternatives([Name]) ->
    literal(Name);
alternatives([First | _] = Names) ->
    Common = binary:longest_common_prefix(Names),
    Branches = by_first_byte([Rest || <<_:Common/binary, Rest/binary>> <- Names]),
    [literal(binary:part(First, 0, Common)), "(?:", lists:join("|", lists:map(fun alternatives/1, Branches)), ")"].

-spec by_first_byte([binary()]) -> [[binary()]].
by_first_byte([]) ->
    [];
by_first_byte([First | _] = Names) ->
    {Same, Others} = lists:splitwith(fun(Name) -> byte_at(Name, 0) =:= byte_at(First, 0) end, Names),
    [Same | by_first_byte(Others)].

%% The end of a name counts as -1, because a shorter name sorts first.
-spec byte_at(binary(), non_neg_integer()) -> integer().
byte_at(Name, Position) when Position < byte_size(Name) -> binary:at(Name, Position);
byte_at(_, _) -> -1.

%% RabbitMQ matches bytes, not characters. The result is plain ASCII, even for a part of a character.
-spec literal(binary()) -> iolist().
literal(Text) ->
    [case {Byte >= $\s andalso Byte =< $~, lists:member(Byte, "\\^$.|?*+()[]{}")} of
         {true, false} -> Byte;
         {true, true} -> [$\\, Byte];
         {false, _} -> io_lib:format("\\x~2.16.0b", [Byte])
     end || <<Byte>> <= Text].

%%% Self-test

-spec self_test(map()) -> term().
self_test(#{quorum := #{<<"name">> := Plain}}) ->
    Names = lists:sort([<<"q">>, <<"q.", 255>> | [<<"q.", (integer_to_binary(N * N))/binary>> || N <- lists:seq(1, 300)]]),
    [_, _ | _] = Patterns = patterns(Names),
    Names = [Name || Name <- [<<"q.2">>, <<"qx1">>, <<"q\n">> | Names], Pattern <- Patterns,
                     re:run(Name, Pattern) =/= nomatch],
    {ok, Version} = application:get_key(rabbit, vsn),
    lists:prefix("3.", Version) orelse test_policies(Plain).

-spec test_policies(binary()) -> term().
test_policies(Plain) ->
    true = is_ready(),
    Lookup = fun(Name) -> {ok, Queue} = rabbit_amqqueue:lookup(rabbit_misc:r(<<"/">>, queue, Name)), Queue end,
    Limit = fun(Name) -> proplists:get_value(?LIMIT, rabbit_policy:effective_definition(Lookup(Name))) end,
    true = register(?MODULE, self()),
    ok = subscribe(),
    _ = warren_self_test:declare(<<"routed">>, quorum, [{<<"x-dead-letter-exchange">>, longstr, <<"amq.fanout">>}]),
    receive {changed, <<"/">>} -> ok end,
    ok = rabbit_policy:set_op(<<"/">>, <<"cap">>, <<".*">>, [{<<"max-length">>, 1000}], 0, <<"queues">>, <<"test">>),
    receive {changed, <<"/">>} -> ok end,
    [] = reconcile_all([<<"/">>]),
    {?UNLIMITED, ?RABBITMQ_DEFAULT} = {Limit(Plain), Limit(<<"routed">>)},
    1000 = setting(<<"max-length">>, Lookup(Plain)),
    {Same, Same, false} = observe(<<"/">>, rabbit_amqqueue:list_names()),
    ok = gen_event:delete_handler(rabbit_event, ?MODULE, []),
    {ok, _} = rabbit_amqqueue:delete(Lookup(<<"routed">>), false, false, ?USER),
    [ok = rabbit_policy:delete_op(<<"/">>, name(Policy), ?USER) || Policy <- rabbit_policy:list_op(<<"/">>)].
