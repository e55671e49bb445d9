%% warren_process keeps the processes of Warren's other modules running. An OTP supervisor would restart them
%% without a pause, and would eventually give up.
-module(warren_process).

-export([start/2, start/3, start_interceptor/1, self_test/1]).

%% The pause before a process is restarted, in milliseconds.
-define(RESTART_DELAY, 1000).
%% How often to check whether RabbitMQ has booted, in milliseconds.
-define(BOOT_INTERVAL, 200).

%% start calls Run in a process with the given name, and restarts that process unless it exits with the reason
%% shutdown. The process is not linked, so its exit cannot take another process down. It is killed, and
%% restarted, if it outgrows the memory budget.
start(Name, Run) -> start(Name, Run, Run).

%% After a restart, the process calls Rerun instead of Run.
start(Name, Run, Rerun) ->
    _ = spawn(fun() -> supervise(Name, Run, Rerun) end),
    ok.

supervise(Name, Run, Rerun) ->
    Named = fun() ->
        true = register(Name, self()),
        Run()
    end,
    {_, Ref} = spawn_opt(Named, [monitor, warren_budget:heap_limit()]),
    receive
        {'DOWN', Ref, process, _, shutdown} ->
            ok;
        {'DOWN', Ref, process, _, Reason} ->
            timer:sleep(?RESTART_DELAY),
            logger:warning("Restarting Warren's module ~ts, which has stopped: ~0tP", [Name, Reason, 12],
                #{domain => [rabbitmq]}),
            supervise(Name, Rerun, Rerun)
    end.

%% start_interceptor keeps a module registered as a channel interceptor. The registry forgets its interceptors when
%% RabbitMQ is stopped with stop_app.
-spec start_interceptor(module()) -> ok.
start_interceptor(Module) -> start(Module, fun() -> stay_registered(Module) end).

-spec stay_registered(module()) -> no_return().
stay_registered(Module) ->
    case rabbit:is_running() of
        true ->
            Ref = monitor(process, rabbit_registry),
            ok = rabbit_registry:register(channel_interceptor, atom_to_binary(Module), Module),
            receive {'DOWN', Ref, _, _, _} -> ok end;
        false ->
            ok
    end,
    timer:sleep(?BOOT_INTERVAL),
    stay_registered(Module).

-spec self_test(map()) -> true.
self_test(_) -> true = rabbit:is_running() andalso is_pid(whereis(rabbit_registry)).
