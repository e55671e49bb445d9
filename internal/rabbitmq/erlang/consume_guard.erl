%% consume_guard refuses basic.consume while the queue has no majority, if the consumer asks for that with the argument
%% x-require-majority, as Warren's Go client does. The channel is closed with NOT_FOUND, as it is for a classic queue
%% whose node is down. Other consumers are not affected.
%%
%% A quorum queue without a majority stores every attempt to subscribe in its leader's log, and RabbitMQ closes the
%% connection after a while. When the majority is back, the queue passes its messages from one of these dead consumers to
%% the next, and each handover counts against the delivery limit.
%%
%% It is a channel interceptor, which is RabbitMQ's plugin interface for checking a client's requests.
-module(consume_guard).
-behaviour(rabbit_channel_interceptor).

-export([start/1, description/0, applies_to/0, init/1, intercept/3, self_test/1]).
-actions([start/1]).

-define(ARGUMENT, <<"x-require-majority">>).
%% How long to wait for the other nodes, in milliseconds. A replica counts as running unless it is known not to be, so
%% that a busy cluster refuses nobody.
-define(TIMEOUT, 100).

-spec start(term()) -> ok.
start(_) -> warren_process:start_interceptor(?MODULE).

-spec description() -> [{description, binary()}].
description() -> [{description, <<"Refuses to subscribe to a queue without a majority, on request">>}].

%% See channel_reserve for why the list is empty.
-spec applies_to() -> [].
applies_to() -> [].

-spec init(term()) -> binary().
init(Channel) -> rabbit_channel:get_vhost(Channel).

-spec intercept(tuple(), term(), binary()) -> {tuple(), term()} | rabbit_types:amqp_error().
intercept({'basic.consume', _, Queue, _, _, _, _, _, Arguments} = Method, Content, VHost) ->
    Name = rabbit_misc:r(VHost, queue, Queue),
    case lists:keymember(?ARGUMENT, 1, Arguments) andalso lacks_majority(Name) of
        true ->
            rabbit_misc:amqp_error(not_found, "~ts is unavailable without a majority of the nodes",
                                   [rabbit_misc:rs(Name)], none);
        false ->
            {Method, Content}
    end;
intercept(Method, Content, _) ->
    {Method, Content}.

%% A node in a minority cannot know that a queue is missing, because the other nodes may have declared it since.
-spec lacks_majority(rabbit_amqqueue:name()) -> boolean().
lacks_majority(Name) ->
    case rabbit_amqqueue:lookup(Name) of
        {ok, Queue} ->
            amqqueue:get_type(Queue) =:= rabbit_quorum_queue andalso
                lacks_replicas(amqqueue:get_pid(Queue), rabbit_amqqueue:get_quorum_nodes(Queue));
        _ ->
            lists:member({majority, <<"none">>}, application:get_env(rabbit, server_properties, []))
    end.

%% A connected node is not enough, because a node connects long before it has started its replicas.
-spec lacks_replicas(term(), [node()]) -> boolean().
lacks_replicas({Server, _}, [_ | _] = Members) ->
    Connected = [Node || Node <- Members, lists:member(Node, [node() | nodes()])],
    Answers = erpc:multicall(Connected, erlang, whereis, [Server], ?TIMEOUT),
    2 * length([Answer || Answer <- Answers, Answer =/= {ok, undefined}]) =< length(Members);
lacks_replicas(_, _) ->
    false.

-spec self_test(map()) -> term().
self_test(#{quorum := #{<<"name">> := Quorum}, classic := #{<<"name">> := Classic}}) ->
    Guarded = [{?ARGUMENT, bool, true}],
    [accepted, accepted, accepted] = [consume(Name, Guarded) || Name <- [Quorum, Classic, <<"missing">>]],
    {ok, Queue} = rabbit_amqqueue:lookup(rabbit_misc:r(<<"/">>, queue, Quorum)),
    true = lacks_replicas(amqqueue:get_pid(Queue), [node(), absent@nowhere]),
    true = lacks_replicas({stopped, node()}, [node()]),
    Properties = application:get_env(rabbit, server_properties, []),
    ok = application:set_env(rabbit, server_properties, [{majority, <<"none">>}]),
    Outcomes = [consume(<<"missing">>, Guarded), consume(<<"missing">>, []), consume(Classic, Guarded)],
    ok = application:set_env(rabbit, server_properties, Properties),
    [refused, accepted, accepted] = Outcomes.

-spec consume(binary(), list()) -> accepted | refused.
consume(Queue, Arguments) ->
    Method = {'basic.consume', 0, Queue, <<>>, false, false, false, false, Arguments},
    [ticket, queue, _, _, _, _, _, arguments] = rabbit_framing_amqp_0_9_1:method_fieldnames('basic.consume'),
    try rabbit_channel_interceptor:intercept_in(Method, none, [{?MODULE, <<"/">>}]) of
        {Method, none} -> accepted
    catch
        exit:{amqp_error, not_found, _, _} -> refused
    end.
