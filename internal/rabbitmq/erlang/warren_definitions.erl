%% warren_definitions runs RabbitMQ's own validators on definitions, without declaring anything.
%%
%% RabbitMQ checks some things only while it declares an object. This module therefore only accepts the ordinary forms
%% of a definition, which have no such checks. An answer of false does not mean that a definition is invalid, only
%% that a temporary node has to declare it to find out.
-module(warren_definitions).

-export([accepts/1, self_test/1]).

-define(QUEUE_TYPES, [<<"classic">>, <<"quorum">>, <<"stream">>]).
-define(EXCHANGE_TYPES, [<<"direct">>, <<"fanout">>, <<"topic">>, <<"headers">>]).
-define(MAX_ROUTING_KEY, 255).

%% accepts takes definitions as the function question in the Go package live describes them.
-spec accepts([map()]) -> [boolean()].
accepts(Definitions) ->
    [try check(Kind, Definition) =:= ok catch _:_ -> false end || #{<<"kind">> := Kind} = Definition <- Definitions].

%% check returns ok, or else anything. It may also raise an exception.
-spec check(binary(), map()) -> term().
check(<<"vhost">>, VHost) ->
    true = lists:member(maps:get(<<"default_queue_type">>, VHost, <<"classic">>), ?QUEUE_TYPES),
    ok;
check(<<"permission">>, #{<<"configure">> := Configure, <<"write">> := Write, <<"read">> := Read}) ->
    lists:foreach(fun(Pattern) -> ok = rabbit_parameter_validation:regex(<<"pattern">>, Pattern) end,
                  [Configure, Write, Read]);
check(<<"policy">>, #{<<"pattern">> := Pattern, <<"definition">> := Definition} = Policy) ->
    Fields = [{<<"pattern">>, Pattern}, {<<"definition">>, maps:to_list(Definition)},
              {<<"priority">>, maps:get(<<"priority">>, Policy, 0)},
              {<<"apply-to">>, maps:get(<<"apply-to">>, Policy, <<"all">>)}],
    [ok] = lists:usort(lists:flatten([rabbit_policy:validate(<<"/">>, <<"policy">>, <<"policy">>, Fields, none)])),
    ok;
check(<<"exchange">>, #{<<"type">> := Type, <<"durable">> := true} = Exchange) ->
    true = lists:member(Type, ?EXCHANGE_TYPES),
    case rabbit_misc:r_arg(<<"/">>, exchange, arguments(Exchange), <<"alternate-exchange">>) of
        {error, _} = Error -> Error;
        _ -> ok
    end;
check(<<"binding">>, #{<<"type">> := Type, <<"routing_key">> := Key} = Binding)
  when byte_size(Key) =< ?MAX_ROUTING_KEY ->
    true = lists:member(Type, ?EXCHANGE_TYPES),
    {ok, Module} = rabbit_registry:lookup_module(exchange, binary_to_existing_atom(Type)),
    %% RabbitMQ's own exchange types only look at the key and the arguments.
    Module:validate_binding(undefined, rabbit_binding:new(undefined, Key, undefined, arguments(Binding)));
check(<<"queue">>, #{<<"durable">> := true, <<"auto_delete">> := false} = Queue) ->
    Arguments = arguments(Queue),
    Type = rabbit_amqqueue:get_queue_type(Arguments),
    true = lists:member(Type, [rabbit_classic_queue, rabbit_quorum_queue, rabbit_stream_queue]),
    true = rabbit_queue_type:is_enabled(Type),
    Supported = [<<"x-queue-type">> | rabbit_queue_type:arguments(queue_arguments, Type)],
    Check = fun({Name, FieldType, Value}) ->
        true = lists:member(Name, Supported),
        ok = check_argument(Name, {FieldType, Value}, Arguments)
    end,
    lists:foreach(Check, Arguments).

%% RabbitMQ has no validator for the delivery limit, and a stream has further checks for its sizes.
-spec check_argument(binary(), {atom(), term()}, list()) -> term().
check_argument(<<"x-delivery-limit">>, {long, _}, _) ->
    ok;
check_argument(<<"x-stream-", _/binary>>, _, _) ->
    unknown;
check_argument(Name, Value, Arguments) ->
    {Name, Validator} = lists:keyfind(Name, 1, rabbit_amqqueue:declare_args()),
    Validator(Value, Arguments).

-spec arguments(map()) -> list().
arguments(Definition) -> rabbit_misc:to_amqp_table(maps:get(<<"arguments">>, Definition, #{})).

-spec self_test(map()) -> term().
self_test(_) ->
    Queue = fun(Arguments) -> #{<<"durable">> => true, <<"auto_delete">> => false, <<"arguments">> => Arguments} end,
    Exchange = fun(Alternate) ->
        #{<<"type">> => <<"topic">>, <<"durable">> => true, <<"arguments">> => #{<<"alternate-exchange">> => Alternate}}
    end,
    Binding = fun(Match) ->
        #{<<"type">> => <<"headers">>, <<"routing_key">> => <<>>, <<"arguments">> => #{<<"x-match">> => Match}}
    end,
    Policy = fun(TTL) -> #{<<"pattern">> => <<"^a">>, <<"definition">> => #{<<"message-ttl">> => TTL}} end,
    Permission = fun(Read) -> #{<<"configure">> => <<>>, <<"write">> => <<".*">>, <<"read">> => Read} end,
    Pairs = [
        {<<"queue">>, Queue(#{<<"x-queue-type">> => <<"quorum">>, <<"x-expires">> => 1}), Queue(#{<<"x-expires">> => 0})},
        {<<"queue">>, Queue(#{}), Queue(#{<<"x-queue-type">> => <<"stream">>, <<"x-expires">> => 1})},
        {<<"exchange">>, Exchange(<<"other">>), Exchange(1)},
        {<<"binding">>, Binding(<<"all">>), Binding(<<"some">>)},
        {<<"policy">>, Policy(1), Policy(-1)},
        {<<"permission">>, Permission(<<"^a">>), Permission(<<"(">>)}
    ],
    [{Kind, [true, false]} = {Kind, accepts([Valid#{<<"kind">> => Kind}, Invalid#{<<"kind">> => Kind}])}
     || {Kind, Valid, Invalid} <- Pairs].
