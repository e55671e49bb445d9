%% warren_replicas does the part of a backup and of a restore that only a node can do. It is loaded on demand.
%%
%% A restore begins with copies of one or more nodes, from different moments, and without the other nodes. Raft
%% can't go on from there: a majority may be missing, and two copies may have different members. So each copy is
%% booted alone, without a network. Each queue has one home, a node whose replica becomes its only one. One node,
%% the base, keeps its metadata. Every other one becomes a new member of the base's Khepri, with an empty log, and
%% keeps its queues. Together they then boot as a cluster whose queues lack replicas, which a deployment adds.
-module(warren_replicas).

-export([run/1, survey/0, isolate/0, seal/0]).

%% What the restore has decided: see assignment in sandbox.go.
-define(PLAN, "/tmp/warren-plan.json").
-define(KHEPRI, {rabbitmq_metadata, node()}).
-define(COORDINATOR, {rabbit_stream_coordinator, node()}).
%% Milliseconds for a replica to read its log, and to catch up with its leader.
-define(RECOVERY, 3600000).
-define(CATCH_UP, 10000).

%% run prints what a function returns, as a line of JSON in base64.
run(Function) ->
    io:put_chars([base64:encode(iolist_to_binary(rabbit_json:encode(?MODULE:Function()))), $\n]).

%% survey describes the replicas on a node that serves. It waits until each has what its queue had confirmed when
%% the survey began, or else calls it behind.
survey() ->
    ok = rabbit_khepri:fence(?CATCH_UP),
    Marks = each(fun(Q) -> {Q, attempt(fun() -> committed(type(Q), Q) end)} end, [Q || Q <- queues(), held(Q)]),
    Deadline = erlang:monotonic_time(millisecond) + ?CATCH_UP,
    Describe = fun({Q, Mark}) ->
        Has = fun() -> Mark =/= failed andalso attempt(fun() -> has(type(Q), Q, Mark) end) =:= true end,
        Behind = not until(Has, Deadline),
        case attempt(fun() -> maps:merge(position(type(Q), Q), contents(type(Q), Q)) end) of
            #{} = Replica -> maps:merge(name(Q), Replica#{behind => Behind});
            failed -> (name(Q))#{behind => true}
        end
    end,
    #{queues => each(Describe, Marks)}.

%% committed is at least the position of the last confirmed message.
committed(quorum, Q) ->
    Metrics = [attempt(fun() -> ra:key_metrics({server(Q), Node}, ?CATCH_UP) end) || Node <- members(Q)],
    true = lists:member(leader, [State || #{state := State} <- Metrics]),
    {lists:max([Term || #{term := Term} <- Metrics]), lists:max([Index || #{commit_index := Index} <- Metrics])};
committed(stream, Q) ->
    Key = {osiris_writer, amqqueue:get_name(Q)},
    #{offset := Last} = erpc:call(amqqueue:qnode(Q), osiris_counters, counters, [Key, [offset]], ?CATCH_UP),
    Last;
committed(classic, _) ->
    0.

%% has tells whether the local replica has written all up to a position. A follower of an idle queue may never hear
%% that its last entry is committed. If that is of the current term, its log is the leader's all the same.
has(quorum, Q, {Term, Index}) ->
    {ok, #{commit_index := Committed, log := #{last_written_index_term := {Written, WrittenTerm}}}, _} =
        ra:member_overview({server(Q), node()}, ?CATCH_UP),
    Written >= Index andalso (Committed >= Index orelse WrittenTerm >= Term);
has(stream, Q, Offset) ->
    #{offset := Last} = stream_counters(Q),
    Last >= Offset;
has(classic, _, _) ->
    true.

stream_counters(Q) ->
    All = [osiris_counters:counters({Role, amqqueue:get_name(Q)}, [offset]) || Role <- [osiris_writer, osiris_replica]],
    hd([Counters || #{} = Counters <- All]).

%% position is where the local replica's log ends. The greater term, and then the greater index, has more.
position(quorum, Q) ->
    log_end({server(Q), node()});
position(stream, Q) ->
    case osiris_log:overview(stream_folder(Q)) of
        {{_, Last}, [_ | _] = Epochs} -> #{term => element(1, lists:max(Epochs)), index => Last + 1};
        _ -> #{term => 0, index => 0}
    end;
position(classic, _) ->
    #{term => 0, index => 0}.

log_end(Server) ->
    {ok, #{log := #{last_term := Term, last_index := Index}}, _} = ra:member_overview(Server, ?RECOVERY),
    #{term => Term, index => Index}.

%% contents counts the messages that outlive a restart. They are draining if they may be fewer a moment later.
contents(quorum, Q) ->
    Query = fun(F) ->
        {ok, {_, Answer}, _} = ra:local_query({server(Q), node()}, {rabbit_fifo, F, []}, ?CATCH_UP),
        Answer
    end,
    #{messages => Query(query_messages_total), draining => Query(query_consumer_count) > 0 orelse expires(Q)};
contents(stream, Q) ->
    case osiris_log:overview(stream_folder(Q)) of
        {{First, Last}, _} -> #{messages => Last - First + 1, draining => expires(Q)};
        _ -> #{messages => 0}
    end;
contents(classic, Q) ->
    #{messages_persistent := Messages, consumers := Consumers} =
        maps:from_list(rabbit_amqqueue:info(Q, [messages_persistent, consumers])),
    true = is_integer(Messages),
    #{messages => Messages, draining => Consumers > 0 orelse expires(Q)}.

expires(Q) ->
    Has = fun(Key) ->
        lists:keymember(<<"x-", Key/binary>>, 1, amqqueue:get_arguments(Q)) orelse
            rabbit_policy:get(Key, Q) =/= undefined
    end,
    lists:any(Has, [<<"message-ttl">>, <<"expires">>, <<"max-age">>, <<"max-length-bytes">>]).

%% isolate lets a copy go on alone, and describes its queues. Positions are those that the copy had.
isolate() ->
    true = until(fun() -> is_map(attempt(fun() -> log_end(?KHEPRI) end)) end, infinity),
    Metadata = log_end(?KHEPRI),
    shrink(?KHEPRI),
    true = until(fun rabbit:is_booted/0, infinity),
    #{<<"base">> := Base, <<"homes">> := Listed} = plan(),
    Homes = maps:from_list([
        {rabbit_misc:r(VHost, queue, Name), binary_to_atom(Home)}
     || #{<<"vhost">> := VHost, <<"name">> := Name, <<"node">> := Home} <- Listed
    ]),
    %% A queue without a home was declared later, or is lost. The base keeps it, with what it has of it.
    HomeOf = fun(Q) ->
        Home = maps:get(amqqueue:get_name(Q), Homes, none),
        case lists:member(Home, members(Q)) of
            true -> Home;
            false -> binary_to_atom(Base)
        end
    end,
    %% The old coordinator waits for members that never come back. A new one is told of each stream.
    _ = ra:force_delete_server(coordination, ?COORDINATOR),
    %% It adds one node with each tick, by default 30 s. Until then, that node has no streams for consumers.
    ok = application:set_env(rabbit, stream_tick_interval, 3000),
    Settle = fun(Q) ->
        Type = type(Q),
        Described = (name(Q))#{members => members(Q), home => HomeOf(Q)},
        case HomeOf(Q) =:= node() andalso held(Q) of
            true ->
                Position = position(Type, Q),
                keep(Type, Q),
                maps:merge(Described#{held => true}, maps:merge(Position, contents(Type, Q)));
            false ->
                give_up(Type, Q, HomeOf(Q)),
                Described
        end
    end,
    Queues = queues(),
    _ = [sync_coordinator() || lists:member(stream, [type(Q) || Q <- Queues])],
    Settled = each(Settle, Queues),
    Expired = [N || #{messages_dead_lettered_expired_total := N} <- maps:values(rabbit_global_counters:overview())],
    #{metadata => Metadata, queues => Settled, expired => lists:sum(Expired)}.

%% keep makes the local replica of a queue its only one.
keep(quorum, Q) ->
    Server = {server(Q), node()},
    shrink(Server),
    %% What consumers on other nodes had goes back into the queue. The answer comes when the whole log is applied.
    {ok, _, _} = ra:process_command(Server, rabbit_fifo:make_purge_nodes(members(Q) -- [node()]), ?RECOVERY),
    record(Q, node());
keep(stream, Q) ->
    coordinate(Q, node()),
    true = until(fun() -> attempt(fun() -> stream_counters(Q) end) =/= failed end, in(?RECOVERY));
keep(classic, _) ->
    ok.

%% give_up deletes the local replica of a queue, if there is one, and records the queue's home. If that is this
%% node, the queue is empty from the next boot on.
give_up(quorum, Q, Home) ->
    _ = ra:force_delete_server(quorum_queues, {server(Q), node()}),
    record(Q, Home);
give_up(stream, Q, Home) ->
    _ = file:del_dir_r(stream_folder(Q)),
    coordinate(Q, Home);
give_up(classic, Q, Home) when Home =:= node() ->
    Self = self(),
    update(Q, fun(Now) -> amqqueue:set_state(amqqueue:set_pid(Now, Self), stopped) end);
give_up(classic, _, _) ->
    ok.

shrink(Server) ->
    Force = fun() -> attempt(fun() -> ra_server_proc:force_shrink_members_to_current_member(Server) end) =:= ok end,
    true = until(Force, in(?RECOVERY)),
    {ok, [Server], Server} = ra:members(Server, ?RECOVERY).

%% record makes the metadata say that a quorum queue has one replica. A node deletes one with another UID at boot.
record(Q, Home) ->
    update(Q, fun(Now) ->
        #{nodes := Nodes} = State = amqqueue:get_type_state(Now),
        Only =
            case Nodes of
                #{Home := UID} -> #{Home => UID};
                #{} -> #{Home => ra:new_uid(atom_to_binary(server(Q)))};
                _ -> [Home]
            end,
        amqqueue:set_pid(amqqueue:set_type_state(Now, State#{nodes => Only}), {server(Q), Home})
    end).

%% coordinate tells the coordinator of a stream with one replica. It begins with the first epoch, and elects again
%% until it has reached that of the log.
coordinate(Q, Home) ->
    #{name := ID} = State = amqqueue:get_type_state(Q),
    Only = State#{nodes => [Home], leader_node => Home, replica_nodes => []},
    update(Q, fun(Now) -> amqqueue:set_type_state(Now, Only) end),
    Command = {new_stream, ID, #{leader_node => Home, queue => amqqueue:set_type_state(Q, Only)}},
    ok = ra:pipeline_command(?COORDINATOR, Command, no_correlation, normal),
    sync_coordinator().

%% sync_coordinator starts the coordinator, and waits until it has applied what it was sent: no stream has that ID.
sync_coordinator() ->
    {ok, ok, _} = rabbit_stream_coordinator:process_command({delete_stream, "", #{}}).

update(Q, Change) ->
    _ = rabbit_amqqueue:update(amqqueue:get_name(Q), Change),
    ok.

%% seal prepares an isolated copy for the other copies, and stops RabbitMQ. The new members of Khepri can't vote
%% before they have the base's log, so that they never elect one of their own.
seal() ->
    #{<<"base">> := BaseName, <<"others">> := Others, <<"parameters">> := Parameters} = plan(),
    Member = fun(Node) ->
        #{id => {rabbitmq_metadata, binary_to_atom(Node)}, membership => promotable,
          uid => <<"RESTORED", (binary:encode_hex(erlang:md5(Node)))/binary>>}
    end,
    case atom_to_binary(node()) of
        BaseName ->
            [ok = rabbit_runtime_parameters:set_global(Name, Value, <<"warren">>) || Name := Value <- Parameters],
            Add = fun(Node) -> fun() -> element(1, ra:add_member(?KHEPRI, Member(Node))) =:= ok end end,
            [true = until(Add(Node), in(?CATCH_UP)) || Node <- Others],
            ok = rabbit:stop();
        Self ->
            System = ra_system:fetch(coordination),
            Folder = ra_env:server_data_dir(coordination, ra_directory:uid_of(coordination, rabbitmq_metadata)),
            {ok, Old} = ra_log:read_config(Folder),
            ok = rabbit:stop(),
            {ok, _} = application:ensure_all_started(ra),
            _ = ra_system:start(System),
            _ = [ra:force_delete_server(coordination, Server) || Server <- [?COORDINATOR, ?KHEPRI]],
            #{uid := UID} = New = Member(Self),
            %% With an empty tree the node would take itself for new, and delete its queues to join the cluster.
            #{machine := {module, Machine, Settings}} = Old,
            Root = {put, [rabbitmq], khepri_payload:none(), #{}},
            ok = ra:start_server(coordination, maps:merge(Old, New#{
                machine => {module, Machine, Settings#{commands => [Root]}},
                log_init_args => (maps:get(log_init_args, Old))#{uid => UID},
                initial_members => [{rabbitmq_metadata, binary_to_atom(BaseName)}, ?KHEPRI]
            })),
            {ok, {_, true}, _} = ra:local_query(?KHEPRI, fun has_tree/1, ?CATCH_UP),
            ok = ra_system:stop(coordination)
    end,
    #{}.

has_tree(State) ->
    {ok, Found} = khepri_tree:find_matching_nodes(khepri_machine:get_tree(State), [rabbitmq], #{}),
    map_size(Found) > 0.

plan() ->
    {ok, Text} = file:read_file(?PLAN),
    rabbit_json:decode(Text).

queues() -> [Q || Q <- rabbit_amqqueue:list(), amqqueue:is_durable(Q), not rabbit_amqqueue:is_exclusive(Q)].

name(Q) ->
    {resource, VHost, queue, Name} = amqqueue:get_name(Q),
    #{vhost => VHost, name => Name, type => type(Q)}.

type(Q) ->
    case amqqueue:get_type(Q) of
        rabbit_quorum_queue -> quorum;
        rabbit_stream_queue -> stream;
        _ -> classic
    end.

members(Q) ->
    case amqqueue:get_type_state(Q) of
        #{nodes := #{} = Nodes} -> maps:keys(Nodes);
        #{nodes := Nodes} -> Nodes;
        _ -> [amqqueue:qnode(Q)]
    end.

held(Q) -> lists:member(node(), members(Q)).

server(Q) -> element(1, amqqueue:get_pid(Q)).

stream_folder(Q) -> osiris_log:directory(maps:get(name, amqqueue:get_type_state(Q))).

%% each is lists:map by 32 processes, in any order. It fails if one of them does.
each(F, List) ->
    Numbered = lists:enumerate(List),
    Share = fun(I) -> fun() -> exit({done, [F(X) || {N, X} <- Numbered, N rem 32 =:= I]}) end end,
    lists:append([
        receive
            {'DOWN', Ref, _, _, {done, Results}} -> Results;
            {'DOWN', Ref, _, _, Reason} -> exit(Reason)
        end
     || {_, Ref} <- [spawn_monitor(Share(I)) || I <- lists:seq(0, 31)]
    ]).

attempt(F) ->
    try F() catch _:_ -> failed end.

in(Milliseconds) -> erlang:monotonic_time(millisecond) + Milliseconds.

%% until tells whether a condition has held by a deadline.
until(Holds, Deadline) ->
    Holds() orelse (in(0) < Deadline andalso timer:sleep(50) =:= ok andalso until(Holds, Deadline)).
