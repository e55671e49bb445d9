%% warren_node answers the questions and makes the changes for which RabbitMQ has neither an HTTP endpoint nor a
%% command. Deployments depend on it. It works in every series from 3.10 on.
-module(warren_node).

-export([app_state/1, in_maintenance/1, report/1, max_message_size/1, set_address/1, forget_certificates/1,
         quorum_groups/1, streams/1, add_replica/1, remove_replica/1, transfer_leadership/1, write_missing_plugins/1,
         self_test/1]).

%% The modules and functions that only some series have. The self-test does not require them.
-series_specific([{ra, key_metrics, 1}, {rabbit_quorum_queue, add_member, 4}, {rabbit_quorum_queue, add_member, 5},
                  rabbit_prelaunch, rabbit_prelaunch_conf]).

%% Milliseconds that another node has to answer, and that adding a replica can take.
-define(CALL_TIMEOUT, 10000).
-define(ADD_TIMEOUT, 30000).
%% The number of leaders that are transferred at the same time. Each transfer is an election, during which its queue is
%% unavailable. More at once make each of them slower.
-define(CONCURRENT_TRANSFERS, 32).

%%% The node

%% app_state counts a node as booting if RabbitMQ has stopped itself, to start again when a partition ends. Up to 4.2,
%% a process of rabbit_node_monitor does that.
app_state(_) ->
    case {rabbit:is_running(), rabbit:is_booting(), whereis(rabbit_outside_app_process)} of
        {true, _, _} -> running;
        {_, false, undefined} -> stopped;
        _ -> booting
    end.

%% in_maintenance also counts a node whose listeners are all suspended. If the metadata store has no majority, a drain
%% fails to mark the node, continues, and reports success (rabbit_maintenance:drain/0 in 4.3).
in_maintenance(_) ->
    is_drained() orelse [suspended] =:= lists:usort([Status || #{status := Status} <- maps:values(ranch:info())]).

is_drained() -> rabbit_maintenance:is_being_drained_local_read(node()).

report(_) ->
    #{members => length(rabbit_nodes:all()), queues => rabbit_amqqueue:count(), drained => is_drained()}.

max_message_size(_) ->
    {ok, Bytes} = application:get_env(rabbit, max_message_size),
    Bytes.

set_address(#{<<"host">> := Host, <<"address">> := Text}) ->
    {ok, Address} = inet:parse_address(binary_to_list(Text)),
    ok = inet_db:add_host(Address, [binary_to_list(Host)]),
    ok = inet_db:set_lookup([file, native]).

%% Erlang has a function to clear the certificates of client listeners only. The certificates of the distribution are
%% cached by a process that looks for changes every two minutes, and is told to look now.
forget_certificates(_) ->
    ssl:clear_pem_cache(),
    Cache = whereis(ssl_pem_cache_dist),
    _ = Cache =/= undefined andalso gen_server:call(Cache, {unconditionally_clear_pem_cache, self()}),
    ok.

%% write_missing_plugins waits for the node to boot. It then writes into a file which plugins are enabled and do not
%% run, and which authentication backends and mechanisms are configured although their plugin does not run. RabbitMQ
%% boots without either.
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

%% RabbitMQ 4.3 drops a backend without a plugin from its settings, so it is asked to read its files again.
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

%% quorum_groups queries the replicas of all quorum queues on all running nodes twice. Nodes that do not answer in time
%% are missing. A node's answer has a list for each of Ra's metrics, in the order of the queues. The result also says
%% how many messages the queues of all types have last reported.
quorum_groups(_) ->
    Queues = queues(rabbit_quorum_queue),
    Servers = [element(1, amqqueue:get_pid(Queue)) || Queue <- Queues],
    {Nodes, Query} = metrics_source(),
    Look = fun(Keys) ->
        [maps:from_list([{node, Node} | [{Key, [maps:get(Key, Metrics, '') || Metrics <- All]} || Key <- Keys]])
         || Node <- Nodes, All <- [Query(Node, [{Server, Node} || Server <- Servers])], is_list(All)]
    end,
    First = Look([commit_index, term]),
    Second = Look([commit_index, term, state, membership, last_written_index, snapshot_index]),
    Counts = [
        #{vhost => VHost, name => Name, messages => Messages}
     || Node <- Nodes,
        Table <- [rpc:call(Node, ets, tab2list, [queue_coarse_metrics], ?CALL_TIMEOUT)],
        is_list(Table),
        {{resource, VHost, queue, Name}, _, _, Messages, _} <- Table
    ],
    #{queues => [name(Queue) || Queue <- Queues], first => First, second => Second, counts => Counts}.

%% Since RabbitMQ 3.13, Ra's metrics are up to date, and can be read on a node that is still booting, which may already
%% lead queues. Before, only a replica's own process knows its state, and it does not answer while it recovers.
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

%% streams queries the replicas of all streams twice. The committed offset is from the first answers, so that a replica
%% of a busy stream is not reported as behind if it keeps up.
streams(_) ->
    {_, Before} = stream_counters(),
    {Answering, Now} = stream_counters(),
    [
        (name(Queue))#{
            node => Node,
            leads => Node =:= maps:get(leader_node, Stream, none),
            answers => lists:member(Node, Answering),
            runs => maps:is_key(Key, Now),
            offset => maps:get(offset, maps:get(Key, Now, #{}), -1),
            committed => maps:get(committed_offset, maps:get(Key, Before, #{}), -1)
        }
     || Queue <- queues(rabbit_stream_queue),
        Stream <- [amqqueue:get_type_state(Queue)],
        Node <- maps:get(nodes, Stream, []),
        Key <- [{amqqueue:get_name(Queue), Node}]
    ].

%% stream_counters returns the nodes that have answered, and the counters of their replicas by queue and node.
stream_counters() ->
    Answers = [
        {Node, Overview}
     || Node <- rabbit_nodes:all_running(),
        Overview <- [rpc:call(Node, osiris_counters, overview, [], ?CALL_TIMEOUT)],
        is_map(Overview)
    ],
    Replicas = [
        {{Queue, Node}, Counters}
     || {Node, Overview} <- Answers,
        {{Role, Queue}, Counters} <- maps:to_list(Overview),
        Role =:= osiris_writer orelse Role =:= osiris_replica
    ],
    {[Node || {Node, _} <- Answers], maps:from_list(Replicas)}.

%%% Changing replicas

add_replica(Replica) ->
    ok = try_to_add(Replica).

%% Since 3.13, a new member of a quorum queue does not vote until it has caught up.
try_to_add(#{<<"vhost">> := VHost, <<"name">> := Name, <<"node">> := Member} = Replica) ->
    Node = binary_to_atom(Member),
    case {amqqueue:get_type(lookup(Replica)), is_exported(rabbit_quorum_queue, add_member, 5)} of
        {rabbit_stream_queue, _} -> rabbit_stream_queue:add_replica(VHost, Name, Node);
        {_, true} -> rabbit_quorum_queue:add_member(VHost, Name, Node, promotable, ?ADD_TIMEOUT);
        {_, false} -> rabbit_quorum_queue:add_member(VHost, Name, Node, ?ADD_TIMEOUT)
    end.

remove_replica(Replica) ->
    ok = try_to_remove(Replica).

%% The replica of a stream is removed by the coordinator itself. Before 4.0, rabbit_stream_queue refuses to do that for
%% a node that is down, so a dead node could never leave.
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

%% transfer_leadership makes the given replicas the leaders of their quorum queues. Each transfer has a process of its
%% own, and the next one starts when one has ended. The result describes the transfers that have failed.
transfer_leadership(Replicas) ->
    [unicode:characters_to_binary(io_lib:format("~0tP", [Outcome, 12]))
     || Outcome <- run_transfers(Replicas, 0), not is_transferred(Outcome)].

run_transfers([], 0) ->
    [];
run_transfers([#{<<"node">> := To} = Replica | Rest], Running) when Running < ?CONCURRENT_TRANSFERS ->
    spawn_monitor(fun() -> exit({answer, transfer(lookup(Replica), binary_to_atom(To), 100)}) end),
    run_transfers(Rest, Running + 1);
run_transfers(Rest, Running) ->
    receive
        {'DOWN', _, process, _, Outcome} -> [Outcome | run_transfers(Rest, Running - 1)]
    after ?CALL_TIMEOUT ->
        [late]
    end.

%% While messages flow, the next leader may be missing the latest ones. The transfer is then repeated, because stopping
%% the leader instead can cause an election that nobody wins.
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

queues(Type) -> [Queue || Queue <- rabbit_amqqueue:list(), amqqueue:get_type(Queue) =:= Type].

name(Queue) ->
    {resource, VHost, queue, Name} = amqqueue:get_name(Queue),
    #{vhost => VHost, name => Name}.

lookup(#{<<"vhost">> := VHost, <<"name">> := Name}) ->
    {ok, Queue} = rabbit_amqqueue:lookup(rabbit_misc:r(VHost, queue, Name)),
    Queue.

is_exported(Module, Function, Arity) ->
    lists:member({Function, Arity}, Module:module_info(exports)).

%%% Self-test

%% A single node cannot get a second replica. So the changes are requested for the replica that exists, which RabbitMQ
%% must either accept or refuse in the usual way.
self_test(#{quorum := #{<<"name">> := QuorumName} = Quorum, stream := #{<<"name">> := StreamName} = Stream}) ->
    Self = node(),
    running = app_state(null),
    false = in_maintenance(null),
    #{members := 1, queues := Count, drained := false} = report(null),
    true = Count >= 2,
    true = max_message_size(null) > 0,
    ok = set_address(#{<<"host">> => <<"peer">>, <<"address">> => <<"192.0.2.1">>}),
    {ok, {192, 0, 2, 1}} = inet:getaddr("peer", inet),
    ok = forget_certificates(null),
    [] = missing_plugins(),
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
    {_, already_leader} = transfer(lookup(Quorum), Self, 0).
