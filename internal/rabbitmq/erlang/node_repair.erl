%% node_repair finds the parts of a running node that have stopped, and repairs them on request.
%%
%% Each node starts this module after booting. It then inspects the node every few seconds, and writes the
%% result to a file in memory, from which the node's agent reads it. The module never repairs anything by
%% itself: the agent or a deployment decides, and calls repair/1 or restart_stopped/1.
%%
%% The only replicas that this module replaces are those without data. It works in RabbitMQ 3.10 and later.
-module(node_repair).

-export([start/1, repair/1, restart_stopped/1, diagnose/1, self_test/1]).
%% The other nodes call these functions.
-export([local_voters/1, local_damage/1]).
-actions([start/1, repair/1, restart_stopped/1]).

%% These modules and functions only exist in some series, so the self-test does not require them.
-series_specific([{rabbit_channel_tracking, channel_count_on_node, 1}]).

%% The time between two inspections, in milliseconds.
-define(INTERVAL, 2000).
%% A virtual host that is not running is checked this many more times, at this interval in milliseconds.
-define(RECHECKS, 20).
-define(RECHECK_INTERVAL, 50).
%% The timeout for a query of another node, in milliseconds.
-define(PEER_TIMEOUT, 2000).
%% The timeout for the start of a replica on another node, in milliseconds.
-define(RELEASE_TIMEOUT, 30000).
%% How long the names of the local replicas are cached, in seconds.
-define(CACHE_TIME, 20).
%% diagnose/1 watches the node for this many milliseconds. The node is busy if it executes more reductions
%% than this, which take about a millisecond of CPU time.
-define(SAMPLE_TIME, 1000).
-define(BUSY_REDUCTIONS, 50000).
%% A connection needs a port and about ten processes. With fewer than this number left, the node is full.
-define(RESERVE, 50).

%% A key is a list of a virtual host and a queue name.
-type key() :: [binary()].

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
        {ok, JSON} = warren_budget:run(fun() -> iolist_to_binary(rabbit_json:encode(inspect(Cache))) end),
        ok = overwrite(File, JSON)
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

inspect(Cache) ->
    case state() of
        running ->
            Resources = exhausted_resources(),
            #{state => running, limit => hd(Resources ++ reached_limits() ++ [<<>>]), starved => Resources =/= [],
              connections => ets:info(connection_created, size), peers => nodes(),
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
            {Missing, Stopped} = lists:partition(fun(Problem) -> maps:is_key(noData, Problem) end, Replicas),
            Stopped ++ stopped_stream_coordinator() ++ stopped_vhosts() ++ maintenance_flag() ++
                rebuilds(Missing)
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
            Replicas = [{Queue, Server} || Queue <- warren_budget:local_quorum_queues(),
                                           {Server, _} <- [amqqueue:get_pid(Queue)]],
            true = ets:insert(Cache, {servers, Version, [Server || {_, Server} <- Replicas]}),
            [stopped_queue_replica(Queue, Server) || {Queue, Server} <- Replicas, not is_running(Server)]
    end.

new_cache() -> ets:new(cache, [public]).

is_running(Server) -> is_pid(whereis(Server)) andalso not is_recovering(Server).

%% Ra never gives up on a replica that takes several seconds to reach a corrupted entry of its log. A recovering
%% replica is therefore reported with its process. The agent ignores it unless the process keeps changing.
is_recovering(Server) -> lists:any(fun({State, _}) -> lists:member(State, [init, recover]) end, raft_state(Server)).

%% raft_state returns a list with the state and the membership of a local replica, unless Ra does not know it. Before
%% RabbitMQ 3.13, all members are voters.
-spec raft_state(atom()) -> [{atom(), atom()}].
raft_state(Server) ->
    lists:map(fun({_, State}) -> {State, voter}; ({_, State, Membership}) -> {State, Membership} end,
              ets:lookup(ra_state, Server)).

stopped_queue_replica(Queue, Server) ->
    {resource, VHost, queue, Name} = amqqueue:get_name(Queue),
    Problem = #{kind => 'replica-stopped', vhost => VHost, name => Name},
    %% The UID tells apart successive queues with the same name.
    ID = replica_guard:recorded_uid(Queue, atom_to_binary(Server)),
    case {whereis(Server), replica_guard:data(Queue)} of
        {undefined, {intact, UID}} ->
            Problem#{id => UID, repair => restarter(quorum_queues, Server)};
        {undefined, _} ->
            Problem#{id => ID, noData => true};
        {Pid, _} ->
            Problem#{id => <<"recovering ", ID/binary>>, process => text("~w", [Pid]),
                     obstacle => <<"it keeps crashing while it reads its log">>}
    end.

server(Queue) -> element(1, amqqueue:get_pid(Queue)).

restarter(System, Server) -> fun() -> ra:restart_server(System, {Server, node()}) end.

stopped_vhosts() ->
    [stopped_vhost(VHost) || VHost <- staying_stopped(rabbit_vhost:list_names(), ?RECHECKS)].

%% A virtual host is not running while it is being created either, and it has no UID. If a client keeps creating and
%% deleting one, successive inspections could mistake it for a stopped one, unless they watch it for a while.
staying_stopped(VHosts, Rechecks) ->
    case [V || V <- VHosts, not rabbit_vhost_sup_sup:is_vhost_alive(V), rabbit_vhost:exists(V)] of
        [_ | _] = Stopped when Rechecks > 0 ->
            timer:sleep(?RECHECK_INTERVAL),
            staying_stopped(Stopped, Rechecks - 1);
        Stopped ->
            Stopped
    end.

stopped_vhost(VHost) ->
    Problem = #{kind => 'vhost-stopped', id => VHost, vhost => VHost},
    case rabbit_vhost_sup_sup:get_vhost_sup(VHost) of
        {ok, _} -> Problem#{obstacle => <<"RabbitMQ is restarting it">>};
        _ -> Problem#{repair => fun() -> rabbit_vhost_sup_sup:start_vhost(VHost) end}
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
    Keys = maps:from_list([{{binary_to_atom(Kind), ID}, true} || #{<<"kind">> := Kind, <<"id">> := ID} <- Requested]),
    repair_if(fun(#{kind := Kind, id := ID}) -> maps:is_key({Kind, ID}, Keys) end).

%% restart_stopped is like repair, for all stopped replicas and virtual hosts. It does not rebuild replicas.
restart_stopped(_) ->
    repair_if(fun(#{kind := Kind} = Problem) ->
        Kind =/= 'stale-maintenance-flag' andalso not maps:is_key(rebuild, Problem)
    end).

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

%%% Rebuilding

%% A replica has no data if its queue was declared while the node was unreachable, or if its files are gone.
%% Simply starting it would add a voter that has forgotten what it has confirmed. It is therefore removed from
%% its queue, and added again as a new member.

%% rebuilds returns the problems of the given replicas without data, and of the rebuilds that were interrupted.
rebuilds(Missing) ->
    Known = maps:from_list([{[VHost, Name], Problem} || #{vhost := VHost, name := Name} = Problem <- Missing]),
    Interrupted = maps:from_list([
        {Key, #{kind => 'replica-stopped', id => <<VHost/binary, "/", Name/binary>>, vhost => VHost, name => Name}}
     || [VHost, Name] = Key <- unfinished_rebuilds()
    ]),
    Problems = maps:to_list(maps:merge(Interrupted, Known)),
    Voters = voters([server(Queue) || {Key, _} <- Problems, Queue <- quorum_queue(Key)]),
    HasAlarm = Problems =/= [] andalso rabbit_alarm:get_alarms() =/= [],
    BeyondRepair = beyond_repair([Key || {Key, _} <- Problems]),
    [
        case BeyondRepair of
            #{Key := _} -> Problem#{rebuild => true, repair => fun() -> start_remains(Key) end, postponed => <<>>};
            #{} -> Problem#{rebuild => true, repair => fun() -> rebuild(Key) end,
                            postponed => postponement(Key, Voters, HasAlarm)}
        end
     || {Key, Problem} <- Problems
    ].

%% beyond_repair finds the queues whose replica has been held back on this node, and whose other members all report
%% that they have lost data too. There is nothing to wait for. A crash during the deletion of a queue can leave it
%% in this state. The result maps each such queue to the damage on each of its members.
-spec beyond_repair([key()]) -> #{key() => [{node(), truncated | missing}]}.
beyond_repair(Keys) ->
    Held = [{Key, Queue} || Key <- Keys, Queue <- quorum_queue(Key), replica_guard:is_held(server(Queue))],
    Nodes = [Node || Held =/= [], Node <- [node() | nodes()]],
    Answers = lists:zip(Nodes, erpc:multicall(Nodes, ?MODULE, local_damage, [[K || {K, _} <- Held]], ?PEER_TIMEOUT)),
    maps:from_list([
        {Key, Damaged}
     || {Key, Queue} <- Held,
        Members <- [rabbit_amqqueue:get_quorum_nodes(Queue)],
        Damaged <- [[{Node, Damage} || {Node, {ok, #{Key := Damage}}} <- Answers, lists:member(Node, Members)]],
        length(Damaged) =:= length(Members)
    ]).

%% local_damage maps those of the given queues whose replica on this node is stopped and has lost data to the damage.
-spec local_damage([key()]) -> #{key() => truncated | missing}.
local_damage(Keys) ->
    maps:from_list([{Key, Damage} || state() =:= running, Key <- Keys, Queue <- quorum_queue(Key),
                                     Damage <- [damage(Queue)], Damage =/= none]).

-spec damage(amqqueue:amqqueue()) -> truncated | missing | none.
damage(Queue) ->
    case whereis(server(Queue)) =:= undefined andalso replica_guard:data(Queue) of
        truncated -> truncated;
        missing -> missing;
        _ -> none
    end.

%% start_remains starts a queue that is beyond repair. Replicas that still have a part of the log start without
%% the empty replicas, which could outvote them.
-spec start_remains(key()) -> ok.
start_remains(Key) ->
    Damaged = maps:get(Key, beyond_repair([Key]), []),
    Nodes =
        case [Node || {Node, truncated} <- Damaged] of
            [] -> [Node || {Node, missing} <- Damaged];
            Truncated -> Truncated
        end,
    _ = [{ok, ok} = Answer || Queue <- quorum_queue(Key),
                              Answer <- erpc:multicall(Nodes, replica_guard, release, [Queue], ?RELEASE_TIMEOUT)],
    _ = [ra:trigger_election({server(Queue), Node}) || Queue <- quorum_queue(Key), Node <- lists:sublist(Nodes, 1)],
    ok.

%% quorum_queue returns a list with the queue, or an empty list if there is no such quorum queue.
quorum_queue([VHost, Name]) ->
    [Queue || {ok, Queue} <- [rabbit_amqqueue:lookup(rabbit_misc:r(VHost, queue, Name))],
              amqqueue:get_type(Queue) =:= rabbit_quorum_queue].

%% postponement returns the reason why a replica cannot be rebuilt at present, or an empty text.
postponement(Key, Voters, HasAlarm) ->
    case [leader_with_majority(Queue, Voters) || Queue <- quorum_queue(Key)] of
        [none] -> <<"the node has no data for this replica, and the queue has no leader with a majority">>;
        [_] when HasAlarm -> <<"the node has no data for this replica, and copying it could prolong an alarm">>;
        _ -> <<>>
    end.

%% leader_with_majority returns a queue's leader if the other nodes have it, and a majority of its members.
leader_with_majority(Queue, Voters) ->
    Server = server(Queue),
    Members = lists:usort([node() | rabbit_amqqueue:get_quorum_nodes(Queue)]),
    States = [{Node, State} || {Node, #{Server := State}} <- Voters, lists:member(Node, Members)],
    case [Node || {Node, leader} <- States] of
        [Leader] when 2 * length(States) > length(Members) -> {Server, Leader};
        _ -> none
    end.

%% voters returns the result of local_voters/1 for each other node that responds.
voters([]) ->
    [];
voters(Servers) ->
    Nodes = nodes(),
    Answers = erpc:multicall(Nodes, ?MODULE, local_voters, [Servers], ?PEER_TIMEOUT),
    [{Node, States} || {Node, {ok, States}} <- lists:zip(Nodes, Answers)].

%% local_voters maps those of the given replicas that are working voters on this node to their Raft state.
local_voters(Servers) ->
    maps:from_list([
        {Server, State}
     || Server <- Servers,
        is_pid(whereis(Server)),
        {State, voter} <- raft_state(Server),
        State =:= leader orelse State =:= follower
    ]).

%% rebuild observes the replica again, because a deployment may have repaired or removed it in the meantime.
rebuild(Key) ->
    IsInterrupted = lists:member(Key, unfinished_rebuilds()),
    _ = [ok = replace_replica(Key, Queue) || Queue <- quorum_queue(Key), needs_replica(Queue, IsInterrupted)],
    record_unfinished_rebuilds(unfinished_rebuilds() -- [Key]).

needs_replica(Queue, IsInterrupted) ->
    case is_member(Queue) of
        true -> damage(Queue) =/= none;
        false -> IsInterrupted
    end.

is_member(Queue) -> lists:member(node(), rabbit_amqqueue:get_quorum_nodes(Queue)).

replace_replica([VHost, Name] = Key, Queue) ->
    Server = server(Queue),
    Leader = leader_with_majority(Queue, voters([Server])),
    _ = Leader =/= none orelse error(no_leader_with_majority),
    %% The node's metadata can be outdated, for example just after its replica has been removed on purpose.
    {ok, Members, _} = ra:members(Leader, ?PEER_TIMEOUT),
    _ = lists:member({Server, node()}, Members) =:= is_member(Queue) orelse error(membership_is_changing),

    ok = record_unfinished_rebuilds(lists:usort([Key | unfinished_rebuilds()])),
    Replica = #{<<"vhost">> => VHost, <<"name">> => Name, <<"node">> => atom_to_binary(node())},
    ok = warren_node:remove_replica(Replica),
    %% An interrupted addition can leave a process behind that has never become a member.
    _ = is_pid(whereis(Server)) andalso ra:force_delete_server(quorum_queues, {Server, node()}),
    ok = warren_node:add_replica(Replica),
    _ = is_pid(whereis(Server)) orelse error(replica_not_started),
    ok.

%% The unfinished rebuilds are a part of the cluster's record of lost replicas (see lost.go), so a deployment
%% finishes them too. Each is a list of a virtual host and a queue name.
unfinished_rebuilds() -> warren_parameter:read(record_name(), []).

record_unfinished_rebuilds([]) -> warren_parameter:delete(record_name());
record_unfinished_rebuilds(Keys) -> warren_parameter:write(record_name(), Keys).

record_name() -> <<"warren_lost_replicas.agent.", (atom_to_binary(node()))/binary>>.

%%% Diagnosing

%% diagnose describes what the node is doing. It also works while RabbitMQ is booting. The boot is standing still
%% if the node is not busy, and if the waiting processes and the Raft index stay the same.
diagnose(_) ->
    Before = reductions(),
    timer:sleep(?SAMPLE_TIME),
    After = reductions(),
    Executed = maps:fold(fun(Pid, Count, Sum) -> Sum + Count - maps:get(Pid, Before, 0) end, 0, After),
    %% Clients can create any number of processes, so only the stacks of interest are kept.
    Pids = maps:keys(After),
    UsesDisk = lists:any(fun(Pid) -> waits_for_disk(stack(Pid)) end, Pids),
    Waiting = lists:usort([Stack || Pid <- Pids, Stack <- [stack(Pid)], is_part_of_boot(Pid, Stack)]),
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
    {ok, _, Server} = ra:members(Server, 30000),
    #{problems := []} = inspect(new_cache()),
    [leader] = maps:values(local_voters([server(Queue)])),
    ok = record_unfinished_rebuilds([[VHost, <<"deleted">>]]),
    #{problems := [#{name := <<"deleted">>, rebuild := true, postponed := <<>>}]} = inspect(new_cache()),
    ok = rebuild([VHost, <<"deleted">>]),
    [] = unfinished_rebuilds(),
    true = raft_index() > 0.
