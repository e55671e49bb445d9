%% warren_self_test checks whether Warren's modules work with the RabbitMQ version in an image. It runs on a
%% temporary node, and leaves that node unusable.
%%
%% A module passes if every function that it calls exists, except for those in its series_specific
%% attribute, and if its own self_test/1 succeeds. That function receives the names of a quorum queue, a
%% stream and a classic queue. It exercises the module on them, and matches the results against the shapes
%% that the module relies on.
-module(warren_self_test).

-export([run/1, declare/3, send/2, publish/2, await/1]).
-actions([run/1]).

%% The timeouts for the boot and for the test of one module, in milliseconds.
-define(BOOT_TIMEOUT, 300000).
-define(TIMEOUT, 120000).

%% run tests the given modules in order. The result contains the reason for each module that failed.
run(Names) ->
    ok = await_boot(?BOOT_TIMEOUT),
    Began = erlang:monotonic_time(millisecond),
    Queues = maps:from_list([{Type, declare(atom_to_binary(Type), Type, [])} || Type <- [quorum, stream, classic]]),
    Failures = [{Name, Reason} || Name <- Names, {failed, Reason} <- [test(binary_to_atom(Name), Queues)]],
    {ok, Version} = application:get_key(rabbit, vsn),
    #{
        rabbitmq => list_to_binary(Version),
        otp => list_to_integer(erlang:system_info(otp_release)),
        failures => maps:from_list(Failures),
        milliseconds => erlang:monotonic_time(millisecond) - Began
    }.

await_boot(Remaining) ->
    case rabbit:is_booted() of
        true -> ok;
        false when Remaining > 0 -> timer:sleep(20), await_boot(Remaining - 20);
        false -> error(rabbitmq_has_not_booted)
    end.

%% declare declares a queue, and returns its name in the form that requests use.
declare(Name, Type, Arguments) ->
    Resource = rabbit_misc:r(<<"/">>, queue, Name),
    Typed = [{<<"x-queue-type">>, longstr, atom_to_binary(Type)} | Arguments],
    {new, _} = rabbit_amqqueue:declare(Resource, true, false, Typed, none, <<"warren">>),
    #{<<"vhost">> => <<"/">>, <<"name">> => Name}.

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

%% await waits until a condition holds. The timeout of the module's test limits the wait.
-spec await(fun(() -> boolean())) -> ok.
await(Condition) ->
    case Condition() of
        true -> ok;
        false -> timer:sleep(20), await(Condition)
    end.

test(Module, Queues) ->
    case persistent_term:get({warren, Module}, none) of
        none ->
            failed("~w does not compile", [Module]);
        {_, Beam} ->
            case missing_functions(Beam) of
                [] -> exercise(Module, Queues);
                Missing -> failed("~ts", [lists:join(", ", [io_lib:format("~w:~w/~b is missing", F) || F <- Missing])])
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
        failed("the test of ~w did not finish within ~b s", [Module, ?TIMEOUT div 1000])
    end.

where({Module, Function, _, Location}) ->
    io_lib:format(" in ~w:~w (line ~b)", [Module, Function, proplists:get_value(line, Location, 0)]).

failed(Format, Arguments) ->
    {failed, unicode:characters_to_binary(io_lib:format(Format, Arguments))}.
