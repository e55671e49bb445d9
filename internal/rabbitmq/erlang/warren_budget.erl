%% warren_budget limits what Warren's code may cost a node. How much there is to look at depends on what the node's
%% clients have created, so no inspection can be trusted to stay small.
%%
%% loader.erl makes every call through call/3. A function is an inspection, and runs under the budget, unless its
%% module lists it in the attribute actions. An action changes the node, so it must not be ended halfway.
-module(warren_budget).

-export([call/3, is_disabled/1, run/1, memory_budget/0, heap_limit/0, queues/0, local_quorum_queues/0, self_test/1]).

%% An inspection may use a twentieth of the node's memory, and two inspections may run at once.
-define(MEMORY_SHARE, 20).
-define(SLOTS, [warren_inspection_1, warren_inspection_2]).
%% The number of processes that an inspection may have at once.
-define(PROCESSES, 40).
%% How long an inspection may wait for a slot, and how long it may then run, in milliseconds.
-define(TIME, 60000).
%% The time between two measurements of an inspection's memory, in milliseconds.
-define(INTERVAL, 10).
%% The number of those intervals without a new process, after which none is taken to be left.
-define(QUIET_INTERVALS, 5).

%% call returns {ok, JSON} with the function's result, or {error, Text}.
call(Module, Function, Argument) ->
    Apply = fun() ->
        is_disabled(Module) andalso error(failed_the_self_test_with_this_image),
        iolist_to_binary(rabbit_json:encode(Module:Function(Argument)))
    end,
    Actions = proplists:get_value(actions, Module:module_info(attributes), []),
    case lists:member(all, Actions) orelse lists:member({Function, 1}, Actions) of
        true -> attempt(Apply);
        false -> in_own_process(fun() -> in_slot(Apply, ?SLOTS, now_in_ms() + ?TIME) end)
    end.

%% is_disabled returns true if a module has failed the self-test, so that its answers cannot be trusted. The variable
%% is DisabledModulesVariable in package topology.
-spec is_disabled(module()) -> boolean().
is_disabled(Module) -> lists:member(atom_to_list(Module), string:lexemes(os:getenv("WARREN_DISABLED_MODULES", ""), ",")).

%% A process holds a slot by having its name, so the slot becomes free however the process ends.
in_slot(Fun, [Slot | Others], Deadline) ->
    try register(Slot, self()) of
        true -> supervise(Fun, budget())
    catch
        error:badarg -> in_slot(Fun, Others, Deadline)
    end;
in_slot(Fun, [], Deadline) ->
    timer:sleep(5 * ?INTERVAL),
    case now_in_ms() < Deadline of
        true -> in_slot(Fun, ?SLOTS, Deadline);
        false -> {error, <<"other inspections have kept the node busy">>}
    end.

%% run calls Fun under the budget, and returns {ok, Result} or {error, Text}. It is for the resident modules,
%% which must not wait for a slot.
run(Fun) -> run(Fun, budget()).

run(Fun, Budget) -> in_own_process(fun() -> supervise(Fun, Budget) end).

budget() -> #{bytes => memory_budget(), processes => ?PROCESSES, milliseconds => ?TIME}.

%% Unless the node has a memory limit, RabbitMQ reads a file here, which fails without file descriptors.
memory_budget() ->
    try
        vm_memory_monitor:get_total_memory() div ?MEMORY_SHARE
    catch
        _:_ -> (1 bsl 30) div ?MEMORY_SHARE
    end.

%% heap_limit returns the spawn option with which the VM kills a process that outgrows the budget.
heap_limit() -> heap_limit(memory_budget()).

heap_limit(Bytes) ->
    {max_heap_size, #{size => Bytes div erlang:system_info(wordsize), kill => true, error_logger => false}}.

%% supervise runs Fun in a worker, and ends the worker and all its descendants when Fun returns or exceeds the
%% budget. It learns of the descendants by tracing them.
supervise(Fun, #{bytes := Bytes, milliseconds := Milliseconds} = Budget) ->
    process_flag(priority, high),
    Supervisor = self(),
    Work = fun() -> receive start -> Supervisor ! {finished, attempt(Fun)} end end,
    {Worker, _} = spawn_opt(Work, [monitor, heap_limit(Bytes)]),
    1 = erlang:trace(Worker, true, [procs, set_on_spawn]),
    erlang:send_after(Milliseconds, self(), expired),
    erlang:send_after(?INTERVAL, self(), measure),
    Worker ! start,
    {Outcome, Remaining} = watch([Worker], Budget),
    exit(Worker, kill),
    false = is_process_alive(Worker),
    case alive(Remaining) of
        [] -> kill(alive(spawned_until(erlang:trace_delivered(all))));
        Descendants -> kill(Descendants)
    end,
    Outcome.

watch(Processes, #{processes := Max}) when length(Processes) > Max ->
    {exceeded("~b processes", Max), Processes};
watch(Processes, #{bytes := Bytes, milliseconds := Milliseconds} = Budget) ->
    TooLarge = {exceeded("~b MiB of memory", Bytes bsr 20), Processes},
    receive
        {finished, Outcome} ->
            {Outcome, Processes};
        {'DOWN', _, process, _, killed} ->
            TooLarge;
        {'DOWN', _, process, _, Reason} ->
            {{error, describe(Reason, [])}, Processes};
        expired ->
            {exceeded("~b seconds", Milliseconds div 1000), Processes};
        measure ->
            erlang:send_after(?INTERVAL, self(), measure),
            case lists:sum([memory(Pid) || Pid <- Processes]) > Bytes of
                true -> TooLarge;
                false -> watch(Processes, Budget)
            end;
        Trace ->
            watch(follow(Trace, Processes), Budget)
    end.

follow({trace, Pid, spawned, _, _}, Processes) -> [Pid | Processes];
follow({trace, Pid, exit, _}, Processes) -> lists:delete(Pid, Processes);
follow(_, Processes) -> Processes.

%% Large binaries are stored outside a process's heap, so the heap limit does not cover them.
memory(Pid) ->
    case process_info(Pid, [memory, garbage_collection_info]) of
        [{_, Bytes}, {_, Heaps}] ->
            Words = proplists:get_value(bin_vheap_size, Heaps) + proplists:get_value(bin_old_vheap_size, Heaps),
            Bytes + Words * erlang:system_info(wordsize);
        undefined ->
            0
    end.

alive(Processes) -> [Pid || Pid <- Processes, is_process_alive(Pid)].

%% spawned_until returns the processes whose trace messages were still on their way.
spawned_until(Delivery) ->
    receive
        {trace_delivered, all, Delivery} -> [];
        {trace, Pid, spawned, _, _} -> [Pid | spawned_until(Delivery)];
        _ -> spawned_until(Delivery)
    end.

%% Processes that keep spawning can multiply faster than they are killed. With only one scheduler, this process
%% always runs before them, because of its priority. The other schedulers pause for a fraction of a second.
kill([]) ->
    ok;
kill(Known) ->
    _ = erlang:system_flag(multi_scheduling, block_normal),
    _ = [exit(Pid, kill) || Pid <- Known],
    kill_spawned(?QUIET_INTERVALS),
    erlang:system_flag(multi_scheduling, unblock_normal).

kill_spawned(0) ->
    ok;
kill_spawned(Intervals) ->
    receive
        {trace, Pid, spawned, _, _} -> exit(Pid, kill), kill_spawned(?QUIET_INTERVALS);
        _ -> kill_spawned(Intervals)
    after ?INTERVAL ->
        kill_spawned(Intervals - 1)
    end.

exceeded(Format, Limit) -> {error, text("it was stopped because it exceeded its budget of " ++ Format, [Limit])}.

attempt(Fun) ->
    try
        {ok, Fun()}
    catch
        _:Reason:Stack -> {error, describe(Reason, Stack)}
    end.

%% The process is not linked to the caller, so the budget is still enforced if the caller has gone.
in_own_process(Fun) ->
    {_, Monitor} = spawn_monitor(fun() -> exit({outcome, Fun()}) end),
    receive
        {'DOWN', Monitor, _, _, {outcome, Outcome}} -> Outcome;
        {'DOWN', Monitor, _, _, Reason} -> {error, describe(Reason, [])}
    end.

%% describe formats an exception. It limits the depth and omits arguments, because they can contain messages or
%% secrets.
describe(Reason, Stack) ->
    Where = [io_lib:format(" in ~w:~w", [M, F]) || {M, F, _, _} <- lists:sublist(Stack, 2)],
    text("~0tP~ts", [Reason, 12, Where]).

text(Format, Arguments) -> unicode:characters_to_binary(io_lib:format(Format, Arguments)).

now_in_ms() -> erlang:monotonic_time(millisecond).

%%% Staying within the budget

%% queues lists all queues, without any arguments except those for their length limit, TTL and dead-lettering. A
%% client can give a queue megabytes of arguments, so that a dozen complete records would use up the budget. Never
%% store such a record. A value that is too long for a name or a routing key is left out too.
queues() ->
    Keys = [<<"x-max-length">>, <<"x-max-length-bytes">>, <<"x-overflow">>, <<"x-message-ttl">>,
            <<"x-dead-letter-exchange">>, <<"x-dead-letter-routing-key">>, <<"x-dead-letter-strategy">>],
    Keep = fun(Arguments) ->
        [Found || Key <- Keys, {_, _, Value} = Found <- [lists:keyfind(Key, 1, Arguments)],
                  not is_binary(Value) orelse byte_size(Value) =< 255]
    end,
    [amqqueue:set_arguments(Queue, Keep(amqqueue:get_arguments(Queue)))
     || Name <- rabbit_amqqueue:list_names(), {ok, Queue} <- [rabbit_amqqueue:lookup(Name)]].

%% local_quorum_queues is like queues, for the quorum queues that have a member on this node. Since RabbitMQ 4.3,
%% the members are the keys of a map.
local_quorum_queues() ->
    [Queue || Queue <- queues(), amqqueue:get_type(Queue) =:= rabbit_quorum_queue, amqqueue:get_state(Queue) =/= crashed,
              #{nodes := Members} <- [amqqueue:get_type_state(Queue)],
              lists:member(node(), if is_map(Members) -> maps:keys(Members); true -> Members end)].

%%% Self-test

self_test(#{quorum := #{<<"name">> := Name}}) ->
    [{resource, _, queue, Name}] = [amqqueue:get_name(Queue) || Queue <- local_quorum_queues()],
    true = vm_memory_monitor:get_total_memory() > 0,
    Small = #{bytes => 1 bsl 20, processes => 3, milliseconds => 30000},
    Idle = fun() -> timer:sleep(infinity) end,
    {ok, Orphan} = run(fun() -> spawn(Idle) end, Small),
    false = is_process_alive(Orphan),
    TooLarge = exceeded("~b MiB of memory", 1),
    TooLarge = run(fun() -> length(lists:seq(1, 1 bsl 20)) end, Small),
    TooLarge = run(fun() -> Large = binary:copy(<<0>>, 1 bsl 22), timer:sleep(20000), Large end, Small),
    TooMany = exceeded("~b processes", 3),
    TooMany = run(fun() -> [spawn(Idle) || _ <- lists:seq(1, 3)], Idle() end, Small),
    TooLong = exceeded("~b seconds", 0),
    TooLong = run(Idle, Small#{milliseconds := 50}).
