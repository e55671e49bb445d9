%% warren_self_test checks whether Warren's modules work with the RabbitMQ version in an image. It runs on a
%% temporary node, and leaves that node unusable.
%%
%% A module passes if every function that it calls exists, except for those in its series_specific
%% attribute, and if its own self_test/1 succeeds. That function receives the names of a quorum queue, a
%% stream and a classic queue. It exercises the module on them, and matches the results against the shapes
%% that the module relies on.
-module(warren_self_test).

-export([run/1, declare/3, bind/3, send/2, publish/2, await/1]).
-actions([run/1]).

%% The timeout for the test of one module, in milliseconds. The caller limits the time for the boot.
-define(TIMEOUT, 120000).
%% The number of times that await checks its condition. Unlike time, these checks slow down with the machine.
-define(CHECKS, 1500).

%% run tests the given modules in order, and returns a verdict for each. A test that fails can leave the node in any
%% state, so the remaining modules are left out.
run(Names) ->
    ok = await_boot(),
    Began = erlang:monotonic_time(millisecond),
    Queues = maps:from_list([{Type, declare(atom_to_binary(Type), Type, [])} || Type <- [quorum, stream, classic]]),
    Verdicts = test_in_order(Names, Queues),
    {ok, Version} = application:get_key(rabbit, vsn),
    #{
        rabbitmq => list_to_binary(Version),
        otp => list_to_integer(erlang:system_info(otp_release)),
        verdicts => Verdicts,
        milliseconds => erlang:monotonic_time(millisecond) - Began
    }.

-spec test_in_order([binary()], map()) -> [map()].
test_in_order([], _) ->
    [];
test_in_order([Name | Rest], Queues) ->
    case test(binary_to_atom(Name), Queues) of
        passed -> [#{outcome => passed} | test_in_order(Rest, Queues)];
        {unusable, Reason} -> [#{outcome => unusable, reason => Reason} | test_in_order(Rest, Queues)];
        {Outcome, Reason} -> [#{outcome => Outcome, reason => Reason}]
    end.

await_boot() ->
    case rabbit:is_booted() of
        true -> ok;
        false -> timer:sleep(20), await_boot()
    end.

%% declare declares a queue, and returns its name in the form that requests use.
declare(Name, Type, Arguments) ->
    Resource = rabbit_misc:r(<<"/">>, queue, Name),
    Typed = [{<<"x-queue-type">>, longstr, atom_to_binary(Type)} | Arguments],
    {new, _} = rabbit_amqqueue:declare(Resource, true, false, Typed, none, <<"warren">>),
    #{<<"vhost">> => <<"/">>, <<"name">> => Name}.

%% bind binds a queue to an exchange.
-spec bind(binary(), binary(), #{binary() => binary()}) -> ok.
bind(Exchange, Key, #{<<"name">> := Name}) ->
    Binding = rabbit_binding:new(rabbit_misc:r(<<"/">>, exchange, Exchange), Key, rabbit_misc:r(<<"/">>, queue, Name), []),
    rabbit_binding:add(Binding, <<"warren">>).

%% send sends a transient message with the given properties to a queue, without a confirmation.
-spec send(#{binary() => binary()}, [{atom(), term()}]) -> ok.
send(#{<<"name">> := Name}, Properties) ->
    Exchange = rabbit_misc:r(<<"/">>, exchange, <<>>),
    Content = rabbit_basic:build_content(rabbit_basic:properties(Properties), <<"body">>),
    case erlang:function_exported(rabbit_queue_type, publish_at_most_once, 2) of
        true ->
            {ok, Message} = mc_amqpl:message(Exchange, Name, Content),
            rabbit_queue_type:publish_at_most_once(Exchange, Message);
        false ->
            {ok, Message} = rabbit_basic:message(Exchange, Name, Content),
            rabbit_basic:publish(rabbit_basic:delivery(false, false, Message, undefined))
    end.

%% publish sends a message to a classic queue, and waits until the queue has it.
-spec publish(#{binary() => binary()}, [{atom(), term()}]) -> ok.
publish(#{<<"name">> := Name} = Id, Properties) ->
    ok = send(Id, Properties),
    %% Unlike most calls, this one does not overtake the message.
    {ok, Queue} = rabbit_amqqueue:lookup(rabbit_misc:r(<<"/">>, queue, Name)),
    gen_server2:with_state(amqqueue:get_pid(Queue), fun(_) -> ok end).

%% await waits until a condition holds, and fails if it never does.
-spec await(fun(() -> boolean())) -> ok.
await(Condition) -> await(Condition, ?CHECKS).

-spec await(fun(() -> boolean()), non_neg_integer()) -> ok.
await(_, 0) ->
    error(an_expected_effect_has_not_occurred);
await(Condition, Checks) ->
    case Condition() of
        true -> ok;
        false -> timer:sleep(20), await(Condition, Checks - 1)
    end.

test(Module, Queues) ->
    case persistent_term:get({warren, Module}, none) of
        none ->
            {unusable, text("~w does not compile", [Module])};
        {_, Beam} ->
            case [io_lib:format("~w:~w/~b is missing", Function) || Function <- missing_functions(Beam)] of
                [] -> exercise(Module, Queues);
                Missing -> {unusable, text("~ts", [lists:join(", ", Missing)])}
            end
    end.

missing_functions(Beam) ->
    {ok, {_, [{imports, Imports}, {attributes, Attributes}]}} = beam_lib:chunks(Beam, [imports, attributes]),
    Optional = lists:append(proplists:get_all_values(series_specific, Attributes)),
    [
        [Module, Function, Arity]
     || {Module, Function, Arity} = Import <- Imports,
        not lists:member(Module, Optional),
        not lists:member(Import, Optional),
        not (code:ensure_loaded(Module) =:= {module, Module} andalso erlang:function_exported(Module, Function, Arity))
    ].

exercise(Module, Queues) ->
    {Pid, Ref} = spawn_monitor(fun() ->
        try Module:self_test(Queues) of
            _ -> exit(passed)
        catch
            _:Reason:Stack -> exit(failed("~0tP~ts", [Reason, 12, lists:map(fun where/1, lists:sublist(Stack, 2))]))
        end
    end),
    receive
        {'DOWN', Ref, _, _, passed} -> passed;
        {'DOWN', Ref, _, _, {failed, _} = Failure} -> Failure;
        {'DOWN', Ref, _, _, Other} -> failed("~0tP", [Other, 12])
    after ?TIMEOUT ->
        exit(Pid, kill),
        {timeout, text("the test of ~w ran out of time after ~b s", [Module, ?TIMEOUT div 1000])}
    end.

where({Module, Function, _, Location}) ->
    io_lib:format(" in ~w:~w (line ~b)", [Module, Function, proplists:get_value(line, Location, 0)]).

failed(Format, Arguments) -> {failed, text(Format, Arguments)}.

text(Format, Arguments) -> unicode:characters_to_binary(io_lib:format(Format, Arguments)).
