%% warren_node implements the queries and changes for which RabbitMQ has neither an HTTP endpoint nor a
%% command. Deployments depend on it. It works in RabbitMQ 3.10 and later.
-module(warren_node).

-export([app_state/1, in_maintenance/1, report/1, max_message_size/1, connect/1, set_address/1,
         forget_certificates/1, quorum_groups/1, streams/1, add_replica/1, remove_replica/1, transfer_leadership/1,
         crashed_queues/1, non_voters/1, khepri/1, write_missing_plugins/1, self_test/1]).
-actions([connect/1, set_address/1, forget_certificates/1, add_replica/1, remove_replica/1, transfer_leadership/1,
          write_missing_plugins/1]).

%% These modules and functions only exist in some series, so the self-test does not require them.
-series_specific([{ra, key_metrics, 1}, {rabbit_quorum_queue, add_member, 4}, {rabbit_quorum_queue, add_member, 5},
                  {ra, members_info, 2}, rabbit_prelaunch, rabbit_prelaunch_conf]).
%% Without this function, a stuck leadership transfer only fails, which is no reason to reject an image.
-series_specific([{ra_server_proc, ping, 2}]).

%% The timeouts for a call to another node and for adding a replica, in milliseconds.
-define(CALL_TIMEOUT, 10000).
-define(ADD_TIMEOUT, 30000).
%% The time that a replica gets to store what a majority has just committed, in milliseconds.
-define(REPLICATION_GRACE, 200).
%% The number of concurrent leadership transfers. Each transfer is an election, during which its queue is
%% unavailable. More concurrency makes each transfer slower.
-define(CONCURRENT_TRANSFERS, 32).
%% The time after which a leadership transfer counts as stuck, in milliseconds.
-define(TRANSFER_TIMEOUT, 2000).
%% The name of the Raft server that manages the replicas of all streams.
-define(STREAM_COORDINATOR, rabbit_stream_coordinator).
%% The name of the Raft server of the metadata store.
-define(KHEPRI, rabbitmq_metadata).

%%% The node

%% app_state reports a node as booting if RabbitMQ has paused itself during a partition and will restart
%% afterwards. Up to RabbitMQ 4.2, a process of rabbit_node_monitor does this.
app_state(_) ->
    case {rabbit:is_running(), rabbit:is_booting(), whereis(rabbit_outside_app_process)} of
        {true, _, _} -> running;
        {_, false, undefined} -> stopped;
        _ -> booting
    end.

%% in_maintenance also returns true if all the node's listeners are suspended. If the metadata store has no
%% majority, a drain fails to mark the node, but continues and reports success (rabbit_maintenance:drain/0
%% in 4.3).
in_maintenance(_) ->
    is_drained() orelse [suspended] =:= lists:usort([Status || #{status := Status} <- maps:values(ranch:info())]).

is_drained() -> rabbit_maintenance:is_being_drained_local_read(node()).

report(_) ->
    #{members => length(rabbit_nodes:all()), queues => rabbit_amqqueue:count(), drained => is_drained()}.

max_message_size(_) ->
    {ok, Bytes} = application:get_env(rabbit, max_message_size),
    Bytes.

-spec connect(#{binary() => [binary()] | null}) -> ok.
connect(#{<<"peers">> := Peers}) ->
    _ = [spawn(net_kernel, connect_node, [binary_to_atom(Peer)]) || is_list(Peers), Peer <- Peers],
    ok.

set_address(#{<<"host">> := Host, <<"address">> := Text}) ->
    {ok, Address} = inet:parse_address(binary_to_list(Text)),
    ok = inet_db:add_host(Address, [binary_to_list(Host)]),
    ok = inet_db:set_lookup([file, native]).

%% Erlang's public function only clears the cached certificates of client listeners. The distribution's
%% certificates are cached by a separate process that checks for changes every two minutes, so its cache is
%% cleared directly.
forget_certificates(_) ->
    ssl:clear_pem_cache(),
    Cache = whereis(ssl_pem_cache_dist),
    _ = Cache =/= undefined andalso gen_server:call(Cache, {unconditionally_clear_pem_cache, self()}),
    ok.

%% write_missing_plugins waits for the node to boot. It then writes a file that lists the enabled plugins
%% that are not running, and the configured authentication backends and mechanisms whose plugin is not
%% running. RabbitMQ boots successfully in both cases.
write_missing_plugins(File) ->
    Temporary = <<File/binary, ".new">>,
    ok = rabbit:await_startup(node(), false, 300000),
    ok = file:write_file(Temporary, lists:join(", ", [io_lib:format("~p", [Name]) || Name <- missing_plugins()])),
    ok = file:rename(Temporary, File).

missing_plugins() ->
    Setting = fun(Key) -> application:get_env(rabbit, Key, []) end,
    {ok, [Enabled]} = file:consult(Setting(enabled_plugins_file)),
    Running = [App || {App, _, _} <- application:which_applications()],
    Backends = lists:usort(lists:flatten([
        if is_tuple(Backend) -> tuple_to_list(Backend); true -> Backend end
     || Backend <- configured_backends() ++ Setting(auth_backends)
    ])),
    Runs = fun(Backend) -> lists:member(application:get_application(Backend), [{ok, App} || App <- Running]) end,
    Mechanisms = [Name || {Name, _} <- rabbit_registry:lookup_all(auth_mechanism)],
    (Enabled -- Running) ++ [Backend || Backend <- Backends, not Runs(Backend)] ++
        (Setting(auth_mechanisms) -- Mechanisms).

%% RabbitMQ 4.3 drops a backend from its settings if the plugin is missing, so this reads the configuration
%% files again.
configured_backends() ->
    try
        #{config_files := Files, config_advanced_file := Advanced} = rabbit_prelaunch_conf:get_config_state(),
        {match, _} = re:run([Text || File <- Files, {ok, Text} <- [file:read_file(File)]], "auth_backends"),
        Context = rabbit_prelaunch:get_context(),
        Config = rabbit_prelaunch_conf:generate_config_from_cuttlefish_files(Context, Files, Advanced),
        proplists:get_value(auth_backends, proplists:get_value(rabbit, Config), [])
    catch
        _:_ -> []
    end.

%%% Observing replicas

%% khepri describes the node's member of the metadata store. It returns null if that member is not running.
-spec khepri(null) -> #{stored := integer(), commitIndex := integer()} | null.
khepri(_) ->
    case is_pid(whereis(?KHEPRI)) andalso ra:key_metrics({?KHEPRI, node()}) of
        #{commit_index := Committed, last_written_index := Written, snapshot_index := Snapshot} ->
            #{stored => max(Written, Snapshot), commitIndex => Committed};
        _ ->
            null
    end.

%% crashed_queues returns the classic queues whose process is gone although their node is running. It fails if
%% a running node does not respond.
crashed_queues(_) ->
    Queues = queues(rabbit_classic_queue),
    lists:append([crashed_on(Node, [Queue || Queue <- Queues, amqqueue:qnode(Queue) =:= Node])
                  || Node <- rabbit_nodes:all_running()]).

crashed_on(Node, Queues) ->
    Pids = [amqqueue:get_pid(Queue) || Queue <- Queues],
    Alive = erpc:call(Node, lists, map, [fun erlang:is_process_alive/1, Pids], ?CALL_TIMEOUT),
    [name(Queue) || {Queue, false} <- lists:zip(Queues, Alive)].

%% non_voters asks the given leaders of quorum queues for the members that do not vote. It skips the leaders
%% that have not responded within CALL_TIMEOUT in total.
non_voters(Leaders) ->
    Deadline = erlang:monotonic_time(millisecond) + ?CALL_TIMEOUT,
    [Leader#{<<"node">> => Node}
     || is_exported(ra, members_info, 2),
        Leader <- Leaders,
        {{_, Node}, #{voter_status := #{membership := Membership}}} <- members_info(Leader, Deadline),
        Membership =:= promotable orelse Membership =:= non_voter].

members_info(#{<<"node">> := Node} = Leader, Deadline) ->
    try
        {Name, _} = amqqueue:get_pid(lookup(Leader)),
        Timeout = max(0, Deadline - erlang:monotonic_time(millisecond)),
        {ok, Members, _} = ra:members_info({local, {Name, binary_to_atom(Node)}}, Timeout),
        maps:to_list(Members)
    catch
        _:_ -> []
    end.

%% quorum_groups queries the replicas of all quorum queues on all running nodes twice. Nodes that do not
%% respond in time are omitted. Each node's result contains one list for each of Ra's metrics, in the order
%% of the queues. The result also contains the last reported message counts of the queues of all types.
quorum_groups(_) ->
    Queues = queues(rabbit_quorum_queue),
    Servers = [element(1, amqqueue:get_pid(Queue)) || Queue <- Queues],
    {Nodes, Query} = metrics_source(),
    Look = fun(Keys) ->
        [maps:from_list([{node, Node} | [{Key, [maps:get(Key, Metrics, '') || Metrics <- All]} || Key <- Keys]])
         || Node <- Nodes, All <- [Query(Node, [{Server, Node} || Server <- Servers])], is_list(All)]
    end,
    First = Look([commit_index, term]),
    timer:sleep(?REPLICATION_GRACE),
    Second = Look([commit_index, term, state, membership, last_written_index, snapshot_index]),
    Counts = [
        #{vhost => VHost, name => Name, messages => Messages}
     || Node <- Nodes,
        Table <- [rpc:call(Node, ets, tab2list, [queue_coarse_metrics], ?CALL_TIMEOUT)],
        is_list(Table),
        {{resource, VHost, queue, Name}, _, _, Messages, _} <- Table
    ],
    #{queues => [name(Queue) || Queue <- Queues], first => First, second => Second, counts => Counts}.

%% Since RabbitMQ 3.13, Ra's metrics are current, and can be read on a node that is still booting but may
%% already lead queues. In earlier versions, the state has to be requested from the replica's own process,
%% which does not respond while it is recovering.
metrics_source() ->
    case is_exported(ra, key_metrics, 1) of
        true ->
            Query = fun(Node, Members) -> rpc:call(Node, lists, map, [fun ra:key_metrics/1, Members], ?CALL_TIMEOUT) end,
            {[node() | nodes()], Query};
        false ->
            {rabbit_nodes:all_running(), fun(_, Members) -> lists:map(fun metrics_of_process/1, Members) end}
    end.

metrics_of_process(Server) ->
    try
        {status, _, _, [_, _, _, _, Status]} = sys:get_status(Server),
        #{commit_index := Commit, log := #{last_index := Last} = Log} = proplists:get_value(ra_server_state, Status),
        #{state => proplists:get_value(raft_state, Status), membership => voter, commit_index => Commit,
          last_written_index => Last, snapshot_index => maps:get(snapshot_index, Log, '')}
    catch
        exit:{noproc, _} -> #{state => noproc};
        _:_ -> #{state => unknown}
    end.

%% streams queries the replicas of all streams twice. The committed offset is taken from the first query, so
%% that a replica that keeps up with a busy stream is not reported as lagging.
streams(_) ->
    Before = stream_replicas(rabbit_nodes:all_running()),
    timer:sleep(?REPLICATION_GRACE),
    Now = stream_replicas(maps:keys(Before)),
    [
        (name(Queue))#{
            node => Node,
            leads => Node =:= maps:get(leader_node, Stream, none),
            answers => maps:is_key(Node, Now),
            runs => Counters =/= #{},
            offset => maps:get(offset, Counters, -1),
            committed => maps:get(committed_offset, stream_counters(Queue, maps:get(Node, Before, none)), -1)
        }
     || Queue <- queues(rabbit_stream_queue),
        Stream <- [amqqueue:get_type_state(Queue)],
        Node <- maps:get(nodes, Stream, []),
        Counters <- [stream_counters(Queue, maps:get(Node, Now, none))]
    ].

%% stream_replicas returns the roles of the running replicas, and all counters, for each node that responds. The
%% counters alone would mislead, because a replica that is killed leaves them behind.
stream_replicas(Nodes) ->
    maps:from_list([
        {Node, {maps:from_list([{iolist_to_binary(Name), Role} || {Name, _, _, [Role]} <- Children]), Counters}}
     || Node <- Nodes,
        Children <- [rpc:call(Node, supervisor, which_children, [osiris_server_sup], ?CALL_TIMEOUT)],
        is_list(Children),
        Counters <- [rpc:call(Node, osiris_counters, overview, [], ?CALL_TIMEOUT)],
        is_map(Counters)
    ]).

%% stream_counters returns the counters of a stream's replica on one node, or an empty map if it is not running.
stream_counters(Queue, {Roles, Counters}) ->
    #{name := Name} = amqqueue:get_type_state(Queue),
    Role = maps:get(iolist_to_binary(Name), Roles, none),
    maps:get({Role, amqqueue:get_name(Queue)}, Counters, #{});
stream_counters(_, none) ->
    #{}.

%%% Changing replicas

add_replica(Replica) ->
    ok = try_to_add(Replica).

%% Since 3.13, a new member of a quorum queue does not vote until it has caught up.
try_to_add(#{<<"vhost">> := VHost, <<"name">> := Name, <<"node">> := Member} = Replica) ->
    Node = binary_to_atom(Member),
    case {amqqueue:get_type(lookup(Replica)), is_exported(rabbit_quorum_queue, add_member, 5)} of
        {rabbit_stream_queue, _} ->
            ok = join_stream_coordinator(Node, erlang:monotonic_time(millisecond) + ?ADD_TIMEOUT),
            rabbit_stream_queue:add_replica(VHost, Name, Node);
        {_, true} ->
            rabbit_quorum_queue:add_member(VHost, Name, Node, promotable, ?ADD_TIMEOUT);
        {_, false} ->
            rabbit_quorum_queue:add_member(VHost, Name, Node, ?ADD_TIMEOUT)
    end.

%% join_stream_coordinator returns once a node has a member of the stream coordinator, which elects the leaders of
%% streams. Otherwise a stream could have all its replicas, and still become unavailable when a single node stops.
%%
%% The coordinator only looks for new nodes every 30 s, so it is asked to look now. RabbitMQ 3.10 keeps a forgotten
%% node as a member until then. If the node returns earlier without its data, its member is never started, so it has
%% to be removed first.
join_stream_coordinator(Node, Deadline) ->
    Member = {?STREAM_COORDINATOR, Node},
    Servers = [{?STREAM_COORDINATOR, Running} || Running <- rabbit_nodes:all_running()],
    {ok, Members, Leader} = ra:members(Servers, ?CALL_TIMEOUT),
    HasData = is_binary(erpc:call(Node, ra_directory, uid_of, [coordination, ?STREAM_COORDINATOR], ?CALL_TIMEOUT)),
    IsLate = erlang:monotonic_time(millisecond) > Deadline,
    case lists:member(Member, Members) of
        true when HasData ->
            ok;
        _ when IsLate ->
            {error, {not_added_to_stream_coordinator, Node}};
        true ->
            %% Unlike ra:remove_member, this waits for the commit, before which no member can be added.
            ok = ra:leave_and_terminate(coordination, Leader, Member, ?CALL_TIMEOUT),
            join_stream_coordinator(Node, Deadline);
        false ->
            ok = ra:cast_aux_command(Leader, maybe_resize_coordinator_cluster),
            timer:sleep(?REPLICATION_GRACE),
            join_stream_coordinator(Node, Deadline)
    end.

remove_replica(Replica) ->
    ok = try_to_remove(Replica).

%% A stream's replica is removed by calling the coordinator directly. Before 4.0, rabbit_stream_queue
%% refuses to remove a replica from a node that is down, so a dead node could never leave the cluster.
try_to_remove(#{<<"vhost">> := VHost, <<"name">> := Name, <<"node">> := Member} = Replica) ->
    Queue = lookup(Replica),
    case amqqueue:get_type(Queue) of
        rabbit_stream_queue ->
            #{name := Stream} = amqqueue:get_type_state(Queue),
            {ok, Reply, _} = rabbit_stream_coordinator:delete_replica(Stream, binary_to_atom(Member)),
            Reply;
        _ ->
            rabbit_quorum_queue:delete_member(VHost, Name, binary_to_atom(Member))
    end.

%% transfer_leadership makes the given replicas the leaders of their quorum queues. Each transfer runs in
%% its own process, and a new one starts whenever another has finished. The result describes the transfers
%% that failed.
transfer_leadership(Replicas) ->
    [unicode:characters_to_binary(io_lib:format("~0tP", [Outcome, 12]))
     || Outcome <- run_transfers(Replicas, 0), not is_transferred(Outcome)].

run_transfers([], 0) ->
    [];
run_transfers([#{<<"node">> := To} = Replica | Rest], Running) when Running < ?CONCURRENT_TRANSFERS ->
    spawn_monitor(fun() -> exit({answer, guarded_transfer(lookup(Replica), binary_to_atom(To))}) end),
    run_transfers(Rest, Running + 1);
run_transfers(Rest, Running) ->
    receive
        {'DOWN', _, process, _, Outcome} -> [Outcome | run_transfers(Rest, Running - 1)]
    after ?CALL_TIMEOUT ->
        [late]
    end.

%% Ra does not check that the target of a transfer is running. The leader stops accepting commands, and waits
%% for the target's election for 30 seconds (the state await_condition of ra_server). guarded_transfer
%% therefore checks the target first. If the target stops after that, it makes the leader call the election.
guarded_transfer(Queue, To) ->
    {ok, _, {Name, _} = Leader} = ra:members(amqqueue:get_pid(Queue)),
    case is_pid(rpc:call(To, erlang, whereis, [Name], ?TRANSFER_TIMEOUT)) of
        true ->
            {_, Monitor} = spawn_monitor(fun() -> exit(transfer(Queue, To, 100)) end),
            await_transfer(Monitor, Leader);
        false ->
            {error, target_not_running}
    end.

%% RabbitMQ's transfer does not return before the queue has a leader again.
await_transfer(Monitor, Leader) ->
    receive
        {'DOWN', Monitor, process, _, Answer} -> Answer
    after ?TRANSFER_TIMEOUT ->
        _ = ra_server_proc:ping(Leader, ?TRANSFER_TIMEOUT) =:= {pong, await_condition} andalso
            ra:trigger_election(Leader),
        await_transfer(Monitor, Leader)
    end.

%% While messages are flowing, the target may be missing the latest entries. The transfer is then retried,
%% because stopping the leader instead can cause an election without a winner.
transfer(Queue, To, Attempts) ->
    case rabbit_quorum_queue:transfer_leadership(Queue, To) of
        {_, not_up_to_date} when Attempts > 0 ->
            timer:sleep(10),
            transfer(Queue, To, Attempts - 1);
        Answer ->
            Answer
    end.

is_transferred({answer, {ok, _}}) -> true;
is_transferred({answer, {migrated, _}}) -> true;
is_transferred(_) -> false.

queues(Type) -> [Queue || Queue <- warren_budget:queues(), amqqueue:get_type(Queue) =:= Type].

name(Queue) ->
    {resource, VHost, queue, Name} = amqqueue:get_name(Queue),
    #{vhost => VHost, name => Name}.

lookup(#{<<"vhost">> := VHost, <<"name">> := Name}) ->
    {ok, Queue} = rabbit_amqqueue:lookup(rabbit_misc:r(VHost, queue, Name)),
    Queue.

is_exported(Module, Function, Arity) ->
    lists:member({Function, Arity}, Module:module_info(exports)).

%%% Self-test

%% A queue on a single node cannot get a second replica. The self-test therefore requests changes to the
%% existing replica, which RabbitMQ must either accept or reject with an ordinary error.
self_test(#{quorum := #{<<"name">> := QuorumName} = Quorum, stream := #{<<"name">> := StreamName} = Stream}) ->
    Self = node(),
    running = app_state(null),
    false = in_maintenance(null),
    #{members := 1, queues := Count, drained := false} = report(null),
    true = Count >= 2,
    true = max_message_size(null) > 0,
    ok = set_address(#{<<"host">> => <<"peer">>, <<"address">> => <<"192.0.2.1">>}),
    {ok, {192, 0, 2, 1}} = inet:getaddr("peer", inet),
    ok = connect(#{<<"peers">> => [atom_to_binary(Self)]}),
    ok = forget_certificates(null),
    ok = application:set_env(rabbit, auth_mechanisms, ['PLAIN', absent]),
    [absent] = [Name || Name <- missing_plugins(), lists:member(Name, ['PLAIN', absent, rabbit_auth_backend_internal])],
    [] = crashed_queues(null),
    true = is_map(khepri(null)) =:= is_pid(whereis(?KHEPRI)),
    #{queues := [#{name := QuorumName}], first := [#{commit_index := [First]}], second := [Second]} =
        quorum_groups(null),
    #{node := Self, state := [leader], membership := [voter], last_written_index := [Last]} = Second,
    true = is_integer(First) andalso is_integer(Last),
    [#{name := StreamName, node := Self, leads := true, answers := true, runs := true}] = streams(null),
    Replica = fun(Name) -> Name#{<<"node">> => atom_to_binary(Self)} end,
    IsAnswer = fun(ok) -> true; ({error, _}) -> true; (_) -> false end,
    true = IsAnswer(try_to_add(Replica(Quorum))),
    {error, last_node} = try_to_remove(Replica(Quorum)),
    true = IsAnswer(try_to_add(Replica(Stream))),
    true = IsAnswer(try_to_remove(Stream#{<<"node">> => <<"rabbit@absent">>})),
    [] = non_voters([Replica(Quorum)]),
    {_, already_leader} = guarded_transfer(lookup(Quorum), Self).
