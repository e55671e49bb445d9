%% node_repair finds the parts of a running node that have stopped, and restarts them on request.
%%
%% Each node starts this module after booting. It then inspects the node every few seconds, and writes the
%% result to a file in memory, from which the node's agent reads it. The module never repairs anything by
%% itself: the agent or a deployment decides, and calls repair/1 or restart_stopped/1.
%%
%% Nothing in this module deletes or creates a replica. It works in RabbitMQ 3.10 and later.
-module(node_repair).

-export([start/1, repair/1, restart_stopped/1, diagnose/1, self_test/1]).
-actions([start/1, repair/1, restart_stopped/1]).

%% These modules and functions only exist in some series, so the self-test does not require them.
-series_specific([{rabbit_channel_tracking, channel_count_on_node, 1}]).

%% The time between two inspections, and the timeout of an inspection, in milliseconds.
-define(INTERVAL, 2000).
-define(TIMEOUT, 30000).
%% How long the names of the local replicas are cached, in seconds.
-define(CACHE_TIME, 20).
%% diagnose/1 watches the node for this many milliseconds. The node is busy if it executes more reductions
%% than this, which take about a millisecond of CPU time.
-define(SAMPLE_TIME, 1000).
-define(BUSY_REDUCTIONS, 50000).
%% A connection needs a port and about ten processes. With fewer than this number left, the node is full.
-define(RESERVE, 50).

%%% Inspecting

%% start starts writing inspections to a file. The file stays open, so that a node that has run out of file
%% descriptors can still report that.
start(Path) ->
    warren_process:start(?MODULE, fun() ->
        {ok, File} = file:open(Path, [write, raw]),
        loop(File, new_cache())
    end),
    ok.

loop(File, Cache) ->
    try
        ok = overwrite(File, rabbit_json:encode(with_timeout(fun() -> inspect(Cache) end)))
    catch
        %% RabbitMQ can stop at any moment. The agent ignores an old inspection.
        _:_ -> ok
    end,
    timer:sleep(?INTERVAL),
    loop(File, Cache).

overwrite(File, Text) ->
    {ok, 0} = file:position(File, bof),
    ok = file:write(File, Text),
    file:truncate(File).

with_timeout(F) ->
    {Pid, Ref} = spawn_monitor(fun() -> exit(try {ok, F()} catch _:Reason -> {error, Reason} end) end),
    receive
        {'DOWN', Ref, _, _, Outcome} ->
            {ok, Result} = Outcome,
            Result
    after ?TIMEOUT ->
        demonitor(Ref, [flush]),
        exit(Pid, kill),
        error(timeout)
    end.

inspect(Cache) ->
    case state() of
        running ->
            Resources = exhausted_resources(),
            #{state => running, limit => hd(Resources ++ reached_limits() ++ [<<>>]), starved => Resources =/= [],
              connections => ets:info(connection_created, size),
              problems => [public(Problem) || Problem <- problems(Cache)]};
        State ->
            #{state => State}
    end.

%% A drain suspends the listeners before it stops any replica, and a revive resumes them after it has started
%% the replicas. The maintenance flag is less reliable, because it cannot be changed without a majority.
state() ->
    case {rabbit:is_running(), rabbit:is_booting()} of
        {true, _} ->
            case lists:member(suspended, [Status || #{status := Status} <- maps:values(ranch:info())]) of
                true -> drained;
                false -> running
            end;
        {false, true} -> booting;
        {false, false} -> stopped
    end.

%% problems returns the problems of the lowest layer that has any. The layers above it cannot be queried.
problems(Cache) ->
    first_not_empty([
        fun stopped_raft_systems/0,
        fun stopped_metadata_store/0,
        fun() ->
            Replicas = stopped_queue_replicas(Cache),
            Replicas ++ stopped_stream_coordinator() ++ stopped_vhosts(Replicas) ++ maintenance_flag()
        end
    ]).

first_not_empty([]) ->
    [];
first_not_empty([Find | Rest]) ->
    case Find() of
        [] -> first_not_empty(Rest);
        Found -> Found
    end.

%% A problem has either the function that repairs it, or an obstacle. A stopped Raft system needs neither,
%% because the agent restarts the node.
public(Problem) -> maps:remove(repair, Problem).

stopped_raft_systems() ->
    case node_pulse:stopped_raft_systems() of
        [] ->
            [];
        [System | _] = Systems ->
            Problem = #{kind => 'raft-system-stopped', id => <<>>, onlyMetadata => Systems =:= [coordination]},
            case lists:any(fun is_restarting_raft/1, processes()) of
                true -> [Problem#{name => System, restarting => true, obstacle => <<"RabbitMQ is restarting it">>}];
                false -> [Problem#{name => System}]
            end
    end.

%% A supervisor waits in its own module while a child stops, and in proc_lib while a child starts. Reading a long
%% write-ahead log can take minutes.
is_restarting_raft(Pid) ->
    case process_info(Pid, current_function) of
        {_, {Current, _, _}} when Current =:= supervisor; Current =:= proc_lib ->
            {_, Module, _} = proc_lib:translate_initial_call(Pid),
            lists:member(Module, [ra_systems_sup, ra_system_sup, ra_log_sup, ra_log_wal_sup]);
        _ ->
            false
    end.

stopped_metadata_store() ->
    [Problem || Problem <- stopped_coordination_replica(rabbitmq_metadata), rabbit_feature_flags:is_enabled(khepri_db)].

stopped_stream_coordinator() -> stopped_coordination_replica(rabbit_stream_coordinator).

stopped_coordination_replica(Server) ->
    [#{kind => 'replica-stopped', id => UID, name => Server, repair => restarter(coordination, Server)}
     || whereis(Server) =:= undefined, UID <- [ra_directory:uid_of(coordination, Server)], is_binary(UID)].

%% Listing a thousand queues for every inspection would add several percent to the CPU usage of an idle node. They
%% are only listed if their number has changed, a known replica is not running, or the cache has expired.
stopped_queue_replicas(Cache) ->
    Version = {rabbit_amqqueue:count(), erlang:monotonic_time(second) div ?CACHE_TIME},
    case [lists:all(fun is_running/1, Known) || {_, V, Known} <- ets:lookup(Cache, servers), V =:= Version] of
        [true] ->
            [];
        _ ->
            Replicas = [{Queue, Server} || Queue <- rabbit_amqqueue:list_local_quorum_queues(),
                                           {Server, _} <- [amqqueue:get_pid(Queue)]],
            true = ets:insert(Cache, {servers, Version, [Server || {_, Server} <- Replicas]}),
            [stopped_queue_replica(Queue, Server) || {Queue, Server} <- Replicas, not is_running(Server)]
    end.

new_cache() -> ets:new(cache, [public]).

is_running(Server) -> is_pid(whereis(Server)) andalso not is_recovering(Server).

%% Ra never gives up on a replica that takes several seconds to reach a corrupted entry of its log. A recovering
%% replica is therefore reported with its process. The agent ignores it unless the process keeps changing.
is_recovering(Server) ->
    lists:any(fun(Row) -> lists:member(element(2, Row), [init, recover]) end, ets:lookup(ra_state, Server)).

stopped_queue_replica(Queue, Server) ->
    {resource, VHost, queue, Name} = amqqueue:get_name(Queue),
    Problem = #{kind => 'replica-stopped', id => atom_to_binary(Server), vhost => VHost, name => Name},
    UID = ra_directory:uid_of(quorum_queues, Server),
    case {whereis(Server), is_current(UID, amqqueue:get_type_state(Queue))} of
        {undefined, true} -> Problem#{id := UID, repair => restarter(quorum_queues, Server)};
        {undefined, false} -> Problem#{noData => true, obstacle => <<"the node has no data for this replica">>};
        {Pid, _} -> Problem#{process => text("~w", [Pid]), obstacle => <<"it keeps crashing while it reads its log">>}
    end.

%% is_current returns false if there is no local data, or if it belongs to an earlier queue with the same
%% name. Only RabbitMQ 4.3 and later record the UIDs of a queue's replicas.
is_current(undefined, _) -> false;
is_current(UID, #{nodes := #{} = UIDs}) -> maps:get(node(), UIDs, none) =:= UID;
is_current(_, _) -> true.

restarter(System, Server) -> fun() -> ra:restart_server(System, {Server, node()}) end.

stopped_vhosts(StoppedReplicas) ->
    [stopped_vhost(VHost, StoppedReplicas)
     || VHost <- rabbit_vhost:list_names(), not rabbit_vhost_sup_sup:is_vhost_alive(VHost)].

%% When a virtual host starts, RabbitMQ replaces each replica that has no data with an empty voter, which could
%% help to elect a leader that lacks confirmed messages.
stopped_vhost(VHost, StoppedReplicas) ->
    Problem = #{kind => 'vhost-stopped', id => VHost, vhost => VHost},
    WithoutData = [Name || #{vhost := V, name := Name, noData := true} <- StoppedReplicas, V =:= VHost],
    case {rabbit_vhost_sup_sup:get_vhost_sup(VHost), WithoutData} of
        {{ok, _}, _} -> Problem#{obstacle => <<"RabbitMQ is restarting it">>};
        {_, [Name | _]} -> Problem#{obstacle => <<"the replica of queue ", Name/binary, " must be rebuilt first">>};
        {_, []} -> Problem#{repair => fun() -> rabbit_vhost_sup_sup:start_vhost(VHost) end}
    end.

%% A boot clears the flag, but ignores a failure to do so. A drain sets the flag before it suspends the listeners.
maintenance_flag() ->
    [#{kind => 'stale-maintenance-flag', id => <<>>, repair => fun rabbit_maintenance:unmark_as_being_drained/0}
     || rabbit_maintenance:is_being_drained_local_read(node()),
        not lists:any(fun(Pid) -> has_frame(rabbit_maintenance, drain, stack(Pid)) end, processes())].

%% reached_limits names the settings that make this node refuse new clients. An unset limit is the atom
%% infinity, which compares greater than every number.
reached_limits() ->
    Listeners = [L || #{protocol := rabbit_connection_sup} = L <- maps:values(ranch:info())],
    Connections = lists:max([0 | [Count || #{active_connections := Count} <- Listeners]]),
    ChannelMax = application:get_env(rabbit, channel_max_per_node, infinity),
    Checks = [
        {<<"connection_max">>, Connections >= application:get_env(rabbit, connection_max, infinity)},
        {<<"ranch_connection_max">>, lists:any(fun is_listener_full/1, Listeners)},
        {<<"channel_max_per_node">>,
         is_integer(ChannelMax) andalso rabbit_channel_tracking:channel_count_on_node(node()) >= ChannelMax}
    ],
    [Name || {Name, true} <- Checks].

%% exhausted_resources names the resources without which neither a client can connect nor a repair succeed.
exhausted_resources() ->
    Checks = [
        {<<"Erlang processes">>, erlang:system_info(process_count) + ?RESERVE > erlang:system_info(process_limit)},
        {<<"Erlang ports">>, erlang:system_info(port_count) + ?RESERVE > erlang:system_info(port_limit)},
        {<<"file descriptors">>, is_out_of_descriptors()}
    ],
    [Name || {Name, true} <- Checks].

%% Ranch's limit applies to each of a listener's connection supervisors.
is_listener_full(#{active_connections := Count, max_connections := Max, transport_options := Options}) ->
    is_integer(Max) andalso Count >= Max * maps:get(num_conns_sups, Options, 1).

is_out_of_descriptors() ->
    case file:open("/dev/null", [read, raw]) of
        {ok, File} ->
            ok = file:close(File),
            false;
        {error, Reason} ->
            Reason =:= emfile orelse Reason =:= enfile
    end.

%%% Repairing

%% repair repairs the problems with the given kinds and IDs, if they still exist. It returns the problems
%% that it could not repair, each with an error.
repair(Requested) ->
    Keys = [{binary_to_atom(Kind), ID} || #{<<"kind">> := Kind, <<"id">> := ID} <- Requested],
    repair_if(fun(#{kind := Kind, id := ID}) -> lists:member({Kind, ID}, Keys) end).

%% restart_stopped is like repair, for all stopped replicas and virtual hosts.
restart_stopped(_) ->
    repair_if(fun(#{kind := Kind}) -> Kind =/= 'stale-maintenance-flag' end).

%% The state is checked again before each repair, because a drain can begin at any time.
repair_if(IsSelected) ->
    [(public(Problem))#{error => Error}
     || state() =:= running,
        Problem <- problems(new_cache()),
        IsSelected(Problem),
        not maps:is_key(process, Problem),
        state() =:= running,
        {error, Error} <- [attempt(Problem)]].

attempt(#{repair := Repair}) ->
    case try Repair() catch _:Reason -> Reason end of
        ok -> ok;
        true -> ok;
        {ok, _} -> ok;
        {error, {already_started, _}} -> ok;
        Failure -> {error, text("~0tP", [without_binaries(Failure), 25])}
    end;
attempt(Problem) ->
    {error, maps:get(obstacle, Problem, <<"the node must be restarted">>)}.

%% The reason for a crash can contain messages.
without_binaries(Term) when is_bitstring(Term); is_map(Term) -> '_';
without_binaries(Term) when is_tuple(Term) -> list_to_tuple(without_binaries(tuple_to_list(Term)));
without_binaries([Head | Tail]) -> [without_binaries(Head) | without_binaries(Tail)];
without_binaries(Term) -> Term.

%%% Diagnosing

%% diagnose describes what the node is doing. It also works while RabbitMQ is booting. The boot is standing still
%% if the node is not busy, and if the waiting processes and the Raft index stay the same.
diagnose(_) ->
    Before = reductions(),
    timer:sleep(?SAMPLE_TIME),
    After = reductions(),
    Executed = lists:sum([Count - maps:get(Pid, Before, 0) || {Pid, Count} <- maps:to_list(After)]),
    Stacks = [{Pid, stack(Pid)} || Pid <- maps:keys(After)],
    UsesDisk = lists:any(fun({_, Stack}) -> waits_for_disk(Stack) end, Stacks),
    Waiting = lists:usort([Stack || {Pid, Stack} <- Stacks, is_part_of_boot(Pid, Stack)]),
    %% Replicas keep following their leaders while the boot waits for Erlang's name server. That is no progress.
    {InGlobal, Others} = lists:partition(fun waits_for_global/1, Waiting),
    #{
        booting => rabbit:is_booting(),
        busy => InGlobal =:= [] andalso (Executed > ?BUSY_REDUCTIONS orelse UsesDisk),
        waiting => [describe(Stack) || Stack <- lists:sublist(InGlobal ++ Others, 10)],
        raftIndex => if InGlobal =:= [] -> raft_index(); true -> 0 end,
        peers => lists:sort(nodes()),
        memory => erlang:memory(total)
    }.

%% The processes of command-line tools are omitted. Their group leader is on the tool's own node.
reductions() ->
    maps:from_list([
        {Pid, Count}
     || Pid <- processes(),
        [{_, Count}, {_, Leader}] <- [process_info(Pid, [reductions, group_leader])],
        node(Leader) =:= node()
    ]).

%% A process is part of the boot if it is starting an application or a server, or is running a boot step. The
%% processes that only wait for the end of the boot are omitted.
is_part_of_boot(_, [{rabbit, _, _, _}]) ->
    false;
is_part_of_boot(Pid, Stack) ->
    RunsBootStep = lists:keymember(rabbit, 1, Stack) andalso not has_frame(timer, tc, Stack),
    StartsApplication = process_info(Pid, initial_call) =:= {initial_call, {application_master, start_it, 4}}
        andalso not has_frame(application_master, loop_it, Stack),
    RunsBootStep orelse StartsApplication orelse lists:keymember(init_it, 2, Stack) orelse
        lists:keymember(rabbit_ff_controller, 1, Stack).

%% Erlang has a permanent helper process in the same module as its file operations.
waits_for_disk([{prim_file, Function, _, _} | _]) -> Function =/= helper_loop;
waits_for_disk(_) -> false.

%% global:sync/0 ends with a tail call, so only its caller is on the stack.
waits_for_global(Stack) ->
    lists:keymember(global, 1, Stack) orelse has_frame(rabbit_node_monitor, global_sync, Stack).

%% raft_index returns a number that changes whenever a replica starts, or writes or applies an entry.
raft_index() ->
    try
        lists:sum([1 + maps:get(Key, Counters, 0)
                   || Counters <- maps:values(ra_counters:overview()), Key <- [last_applied, write_ops]])
    catch
        _:_ -> 0 % Ra has not started yet.
    end.

stack(Pid) ->
    case process_info(Pid, current_stacktrace) of
        {_, Stack} -> Stack;
        undefined -> []
    end.

has_frame(Module, Function, Stack) -> lists:member({Module, Function}, [{M, F} || {M, F, _, _} <- Stack]).

describe(Stack) -> text("~ts", [lists:join(" < ", [io_lib:format("~w:~w", [M, F]) || {M, F, _, _} <- Stack])]).

text(Format, Arguments) -> unicode:characters_to_binary(io_lib:format(Format, Arguments)).

%%% Self-test

self_test(#{quorum := #{<<"vhost">> := VHost, <<"name">> := Name}}) ->
    #{state := running, limit := <<>>, problems := []} = inspect(new_cache()),
    {ok, Queue} = rabbit_amqqueue:lookup(rabbit_misc:r(VHost, queue, Name)),
    Server = amqqueue:get_pid(Queue),
    ok = ra:stop_server(quorum_queues, Server),
    true = rabbit_maintenance:mark_as_being_drained(),
    #{problems := [#{kind := 'replica-stopped', name := Name}, #{kind := 'stale-maintenance-flag'}] = Problems} =
        inspect(new_cache()),
    [] = repair(rabbit_json:decode(iolist_to_binary(rabbit_json:encode(Problems)))),
    ok = ra:trigger_election(Server),
    {ok, _, Server} = ra:members(Server, ?TIMEOUT),
    #{problems := []} = inspect(new_cache()),
    true = raft_index() > 0.
