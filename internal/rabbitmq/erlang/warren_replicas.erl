%% warren_replicas implements the parts of a backup and a restore that must run inside a node. It is loaded
%% on demand.
%%
%% A restore starts from copies of one or more nodes, taken at different times, while the other nodes are
%% missing. Raft cannot continue from that state, because a majority may be missing and two copies may list
%% different members. Each copy is therefore booted by warren_sandbox, in a sandbox without a network.
%%
%% Each queue is assigned a home node, whose replica becomes the queue's only replica. One node, called the
%% base, keeps its metadata. Every other node keeps its queues, and becomes a new member of the base's
%% Khepri cluster with an empty log. The nodes then boot together as a cluster, and the deployment adds the
%% missing replicas.
-module(warren_replicas).

-export([survey/1, keep_replicating/1, isolate/1, prepare_transfers/1, seal/1, keep_queues_alive/1,
         nodes_behind/1, dead_letter_targets/1, self_test/1]).
-actions([keep_replicating/1, isolate/1, prepare_transfers/1, seal/1, keep_queues_alive/1]).

-define(USER, <<"warren">>).
%% A time after every message's expiry, in milliseconds since 1970: the year 2100.
-define(FAR_FUTURE, 4102444800000).
-define(KHEPRI, {rabbitmq_metadata, node()}).
-define(COORDINATOR, {rabbit_stream_coordinator, node()}).
%% The timeouts for a replica to read its log and to catch up with its leader, in milliseconds.
-define(RECOVERY, 3600000).
-define(CATCH_UP, 10000).
%% The timeout for a node to catch up with the metadata store, in milliseconds. It must fit within the budget.
-define(METADATA_CATCH_UP, 30000).
%% The longest time between a backup's stop request and the drain of the node, in milliseconds.
-define(STOP_DELAY, 180000).

%% survey describes the replicas on a serving node. It waits until each replica has every message that its
%% queue had confirmed when the survey began. A replica that does not catch up in time is marked as behind.
survey(_) ->
    ok = rabbit_khepri:fence(?CATCH_UP),
    Held = [Q || Q <- durable(warren_budget:queues()), held(Q)],
    Marks = each(fun(Q) -> {Q, attempt(fun() -> committed(type(Q), Q) end)} end, Held),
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

%% keep_replicating prepares a node for being stopped and copied. A drain stops the node's quorum replicas
%% several seconds before its classic queues. A message that a classic queue dead-letters in between, such
%% as a retry, would be in neither copy. The replicas of the dead-letter targets are therefore restarted, so
%% that they stop after the classic queues.
keep_replicating(_) ->
    Targets = warren_loss:dead_letter_targets([Q || Q <- queues(), type(Q) =:= classic, held(Q)]),
    Restart = fun(Server) ->
        Ref = monitor(process, Server),
        receive
            {'DOWN', Ref, _, _, _} -> rabbit:is_running() andalso ra:restart_server(quorum_queues, Server)
        after ?STOP_DELAY -> false
        end
    end,
    _ = [spawn(fun() -> group_leader(whereis(init), self()), Restart({server(Q), node()}) end)
         || Name <- Targets, {ok, Q} <- [rabbit_amqqueue:lookup(Name)], type(Q) =:= quorum, held(Q)],
    #{}.

%% committed returns a position at or after the last confirmed message.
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

%% has returns true if the local replica has written every entry up to a position. A follower of an idle
%% queue may never learn that its last entry is committed. If that entry is from the current term, the
%% follower's log still matches the leader's.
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

%% position returns the end of the local replica's log. The replica with the higher term, and then the
%% higher index, is more up to date.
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

%% contents counts the messages that survive a restart. For a quorum queue, it also returns the index of the last log
%% entry that the count includes.
contents(quorum, Q) ->
    {ok, #{last_applied := Index, machine := #{num_messages := Messages}}, _} =
        ra:member_overview({server(Q), node()}, ?CATCH_UP),
    #{messages => Messages, countedAt => Index};
contents(stream, Q) ->
    case osiris_log:overview(stream_folder(Q)) of
        {{First, Last}, _} -> #{messages => Last - First + 1};
        _ -> #{messages => 0}
    end;
contents(classic, Q) ->
    [{messages_persistent, Messages}] = rabbit_amqqueue:info(Q, [messages_persistent]),
    true = is_integer(Messages),
    #{messages => Messages}.

%% outlook describes the settings and timers that would remove messages from a queue once it leaves the
%% sandbox. See the type replica in package backup.
outlook(quorum, Q, Horizon) ->
    %% The state machine is a pure function, so it can be evaluated for a future time.
    Ask = fun(State) ->
        Live = fun(S) ->
            #{num_ready_messages := Ready, num_delayed_messages := Delayed} = rabbit_fifo:overview(S),
            Ready + Delayed
        end,
        ExpiresBy = fun(Time) ->
            Meta = #{system_time => Time, index => 0, term => 0, machine_version => rabbit_fifo:version()},
            Live(element(1, rabbit_fifo:apply(Meta, {timeout, expire_msgs}, State))) < Live(State)
        end,
        {rabbit_fifo:overview(State), ExpiresBy(Horizon), ExpiresBy(?FAR_FUTURE)}
    end,
    {ok, {_, {Overview, Due, Expiring}}, _} = ra:local_query({server(Q), node()}, Ask, ?RECOVERY),
    #{num_messages := Messages, enqueue_message_bytes := Bytes, config := #{overflow_strategy := Overflow},
      num_discarded := Waiting, num_discard_checked_out := Sent} = Overview,
    #{due => Due, expiring => Expiring, pendingDeadLetters => Waiting + Sent, bytes => Bytes,
      overLimit => exceeds_limit(Q, Messages, Bytes), dropsHead => Overflow =:= drop_head};
outlook(classic, Q, Horizon) ->
    [{messages, Messages}, {message_bytes, Bytes}] = rabbit_amqqueue:info(Q, [messages, message_bytes]),
    Expiry = warren_sandbox:next_expiry(amqqueue:get_pid(Q)),
    Overflow = rabbit_queue_type_util:args_policy_lookup(<<"overflow">>, fun(_, Argument) -> Argument end, Q),
    #{due => Expiry =< Horizon, expiring => Expiry =/= infinity, bytes => Bytes,
      overLimit => exceeds_limit(Q, Messages, Bytes),
      dropsHead => lists:member(Overflow, [undefined, <<"drop-head">>]),
      countAtShutdown => count_at_shutdown(Q)};
outlook(stream, Q, _) ->
    Bytes = filelib:fold_files(stream_folder(Q), "", false, fun(File, Sum) -> Sum + filelib:file_size(File) end, 0),
    #{hasRetention => retention(Q) =/= [], bytes => Bytes, trackingEntries => tracking_entries(Q)}.

%% A priority queue keeps its messages in one index for each priority.
count_at_shutdown(Q) ->
    {resource, VHost, queue, Name} = amqqueue:get_name(Q),
    Names =
        case rabbit_misc:table_lookup(amqqueue:get_arguments(Q), <<"x-max-priority">>) of
            undefined -> [Name];
            _ -> [Name | [<<Name/binary, 0, Priority>> || Priority <- lists:seq(0, 255)]]
        end,
    case [N || Each <- Names, N <- [warren_sandbox:count_at_shutdown(rabbit_misc:r(VHost, queue, Each))], N =/= null] of
        [] -> null;
        Counts -> lists:sum(Counts)
    end.

%% tracking_entries counts the offsets in a stream that store a consumer's offset instead of a message. Each
%% record in an index file describes a chunk and ends with the chunk's type, which is 0 for messages.
tracking_entries(Q) ->
    Count = fun(File, Sum) ->
        {ok, <<"OSII", _Version:32, Records/binary>>} = file:read_file(File),
        Sum + length([Type || <<_:28/binary, Type>> <= Records, Type =/= 0])
    end,
    filelib:fold_files(stream_folder(Q), "[.]index$", false, Count, 0).

%% Unacknowledged messages do not count towards a limit, so a queue can exceed the limit when they are
%% requeued. An unset limit is an atom, which compares greater than every number.
exceeds_limit(Q, Messages, Bytes) ->
    Messages > limit(<<"max-length">>, Q) orelse Bytes > limit(<<"max-length-bytes">>, Q).

limit(Key, Q) -> rabbit_queue_type_util:args_policy_lookup(Key, fun min/2, Q).

retention(Q) -> maps:get(retention, rabbit_stream_queue:update_stream_conf(Q, #{})).

%% declaration returns the data that keep_queues_alive needs to redeclare a classic queue, if the queue
%% would expire before the horizon. Its expiry timer starts when the node starts, and cannot be renewed
%% until the node has booted.
declaration(classic, Q, Horizon) ->
    case limit(<<"expires">>, Q) < Horizon - os:system_time(millisecond) of
        true ->
            Bindings = [B || B <- rabbit_binding:list_for_destination(amqqueue:get_name(Q)), not is_default(B)],
            Exchanges = [X || B <- Bindings, {ok, X} <- [rabbit_exchange:lookup(source(B))]],
            encode({Q, Exchanges, Bindings});
        false ->
            <<>>
    end;
declaration(_, _, _) ->
    <<>>.

%% isolate makes a copy of a node independent of the other nodes, and describes its queues. The reported log
%% positions are those from before this change.
isolate(#{<<"base">> := Base, <<"homes">> := Listed, <<"horizon">> := Horizon}) ->
    true = until(fun() -> is_map(attempt(fun() -> log_end(?KHEPRI) end)) end, infinity),
    Metadata = log_end(?KHEPRI),
    shrink(?KHEPRI),
    true = until(fun rabbit:is_booted/0, infinity),
    Homes = maps:from_list([
        {rabbit_misc:r(VHost, queue, Name), binary_to_atom(Home)}
     || #{<<"vhost">> := VHost, <<"name">> := Name, <<"node">> := Home} <- Listed
    ]),
    %% A queue without a home node was declared later or is lost. The base keeps it, with whatever data it
    %% has.
    HomeOf = fun(Q) ->
        Home = maps:get(amqqueue:get_name(Q), Homes, none),
        case lists:member(Home, members(Q)) of
            true -> Home;
            false -> binary_to_atom(Base)
        end
    end,
    %% The old stream coordinator would wait for members that never come back. It is replaced, and each
    %% stream is registered with the new one. Any other group beside the metadata store describes connections.
    _ = [ra:force_delete_server(coordination, {Name, node()})
         || {Name, _} <- ra_directory:list_registered(coordination), {Name, node()} =/= ?KHEPRI],
    %% The coordinator adds one node per tick, by default every 30 s. Until a node is added, its consumers
    %% cannot use streams.
    ok = application:set_env(rabbit, stream_tick_interval, 3000),
    Settle = fun(Q) ->
        Type = type(Q),
        Described = (name(Q))#{members => members(Q), home => HomeOf(Q),
                             declaration => declaration(Type, Q, Horizon)},
        case HomeOf(Q) =:= node() andalso held(Q) of
            true ->
                Position = position(Type, Q),
                keep(Type, Q),
                lists:foldl(fun maps:merge/2, Described#{held => true},
                            [Position, contents(Type, Q), outlook(Type, Q, Horizon)]);
            false ->
                give_up(Type, Q, HomeOf(Q)),
                Described
        end
    end,
    Queues = queues(),
    _ = [sync_coordinator() || lists:member(stream, [type(Q) || Q <- Queues])],
    Settled = each(Settle, Queues),
    %% Count the messages dropped at the delivery limit. If a node was not stopped cleanly, its consumers
    %% fail before keep/2 has lifted that limit.
    Dropped = [
        N
     || Labels := #{messages_dead_lettered_delivery_limit_total := N} <- rabbit_global_counters:overview(),
        lists:member({dead_letter_strategy, disabled}, if is_map(Labels) -> maps:to_list(Labels); true -> Labels end)
    ],
    #{metadata => Metadata, queues => Settled, dropped => lists:sum(Dropped)}.

%% keep makes the local replica the queue's only replica.
keep(quorum, Q) ->
    Server = {server(Q), node()},
    shrink(Server),
    record(Q, node()),
    await_current_version(Server),
    %% The next two calls lift the queue's limits, which warren_sandbox hides. The first returns once the
    %% whole log has been applied.
    command(Q, rabbit_fifo:make_garbage_collection()),
    apply_settings(Q),
    %% Requeue the messages that were held by consumers on other nodes.
    {ok, {_, Clients}, _} = ra:local_query(Server, {rabbit_fifo, query_processes, []}, ?RECOVERY),
    command(Q, rabbit_fifo:make_purge_nodes(lists:usort(members(Q) ++ [node(P) || P <- Clients]) -- [node()])),
    DeadLetters = warren_sandbox:take_dead_letters(amqqueue:get_name(Q)),
    lists:foreach(fun(Message) -> command(Q, rabbit_fifo:make_enqueue(undefined, undefined, Message)) end, DeadLetters);
keep(stream, Q) ->
    coordinate(Q, node()),
    true = until(fun() -> attempt(fun() -> stream_counters(Q) end) =/= failed end, in(?RECOVERY));
keep(classic, _) ->
    ok.

%% The data can be from an older series. A queue converts its state once all its members run the newer one.
-spec await_current_version(ra:server_id()) -> true.
await_current_version(Server) ->
    IsCurrent = fun() ->
        {ok, #{effective_machine_version := Version}, _} = ra:member_overview(Server, ?RECOVERY),
        Version =:= rabbit_fifo:version()
    end,
    true = until(IsCurrent, in(?RECOVERY)).

command(Q, Command) ->
    {ok, _, _} = ra:process_command({server(Q), node()}, Command, ?RECOVERY),
    ok.

apply_settings(Q) ->
    ok = rabbit_quorum_queue:policy_changed(amqqueue:set_pid(Q, {server(Q), node()})).

%% give_up deletes the local replica of a queue, if there is one, and records the queue's home node. If the
%% home is this node, the queue is empty after the next boot.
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

%% record changes a quorum queue's metadata so that it has a single replica, on Home. A booting node deletes
%% any replica whose UID does not match.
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

%% coordinate registers a stream with a single replica with the coordinator. The coordinator starts at the
%% first epoch, and repeats the election until it reaches the epoch of the log.
coordinate(Q, Home) ->
    #{name := ID} = State = amqqueue:get_type_state(Q),
    Only = State#{nodes => [Home], leader_node => Home, replica_nodes => []},
    update(Q, fun(Now) -> amqqueue:set_type_state(Now, Only) end),
    Command = {new_stream, ID, #{leader_node => Home, queue => amqqueue:set_type_state(Q, Only)}},
    ok = ra:pipeline_command(?COORDINATOR, Command, no_correlation, normal),
    sync_coordinator().

%% sync_coordinator starts the coordinator, and waits until it has applied all earlier commands. It does so
%% by deleting a stream ID that does not exist.
sync_coordinator() ->
    {ok, ok, _} = rabbit_stream_coordinator:process_command({delete_stream, "", #{}}).

update(Q, Change) ->
    _ = rabbit_amqqueue:update(amqqueue:get_name(Q), Change),
    ok.

%% prepare_transfers releases the messages that are waiting for a delayed retry in the given queues. For
%% each transfer that names a holding queue, it declares that queue on this node. It returns the records of
%% the holding queues, which the base needs.
prepare_transfers(Transfers) ->
    Prepare = fun(Transfer) ->
        Q = lookup(Transfer),
        _ = [command(Q, rabbit_fifo:make_delayed({retry, all})) || type(Q) =:= quorum],
        [encode(declare_holding_queue(resource(Holding))) || #{<<"holding">> := Holding} <- [Transfer]]
    end,
    lists:flatmap(Prepare, Transfers).

%% A holding queue is a quorum queue, because a quorum queue also keeps transient messages. It is in a
%% separate virtual host, where no policy or limit applies. Its clock is frozen in the far future, so
%% per-message TTLs do not expire in it.
declare_holding_queue({resource, VHost, queue, _} = Name) ->
    ensure_vhost(VHost),
    Arguments = [{<<"x-queue-type">>, longstr, <<"quorum">>}, {<<"x-delivery-limit">>, long, -1},
                 {<<"x-quorum-initial-group-size">>, long, 1},
                 {<<"x-queue-leader-locator">>, longstr, <<"client-local">>}],
    {new, Q} = rabbit_amqqueue:declare(Name, true, false, Arguments, none, ?USER),
    warren_sandbox:set_clock(whereis(server(Q)), ?FAR_FUTURE),
    {ok, Stored} = rabbit_amqqueue:lookup(Name),
    Stored.

ensure_vhost(VHost) ->
    _ = [ok = rabbit_vhost:add(VHost, ?USER) || not rabbit_vhost:exists(VHost)],
    ok.

%% seal prepares an isolated copy to join the other copies, and stops RabbitMQ. It returns the remaining
%% contents of the queues.
seal(Request) ->
    #{<<"base">> := Base, <<"horizon">> := Horizon, <<"queues">> := Local} = Request,
    warren_sandbox:enforce_limits(),
    Left = each(fun(Name) -> Q = lookup(Name), maps:merge(name(Q), seal_queue(type(Q), Q, Horizon)) end, Local),
    case atom_to_binary(node()) of
        Base ->
            seal_base(Request),
            ok = rabbit:stop();
        Self ->
            become_new_member(Self, Base)
    end,
    #{queues => Left}.

seal_queue(quorum, Q, Horizon) ->
    apply_settings(Q),
    %% None of the remaining messages expires before the horizon. The queue is marked as used at that time,
    %% so that it does not expire either.
    warren_sandbox:set_clock(whereis(server(Q)), Horizon),
    renew(quorum, Q),
    contents(quorum, Q);
seal_queue(stream, Q, _) ->
    #{messages := Before} = contents(stream, Q),
    _ = osiris_log:evaluate_retention(stream_folder(Q), retention(Q)),
    #{messages := After} = contents(stream, Q),
    #{messages => After, truncated => Before - After};
seal_queue(classic, Q, Horizon) ->
    %% Since RabbitMQ 4.3.7, a stopping queue stores the time from which it counts as unused.
    warren_sandbox:set_clock(amqqueue:get_pid(Q), Horizon),
    contents(classic, Q).

add_holding_queue(Record) ->
    Q = decode(Record),
    ensure_vhost(amqqueue:get_vhost(Q)),
    ok = rabbit_db_queue:set(Q).

%% seal_base completes the metadata, and adds the other nodes to Khepri.
seal_base(#{<<"holdingQueues">> := Holding, <<"remove">> := Remove, <<"others">> := Others,
            <<"parameters">> := Parameters}) ->
    lists:foreach(fun add_holding_queue/1, Holding),
    [ok = rabbit_amqqueue:internal_delete(lookup(Name), ?USER) || Name <- Remove],
    maps:foreach(fun warren_parameter:write/2, Parameters),
    Add = fun(Node) -> fun() -> element(1, ra:add_member(?KHEPRI, new_member(Node))) =:= ok end end,
    [true = until(Add(Node), in(?CATCH_UP)) || Node <- Others].

%% The new members of Khepri cannot vote until they have the base's log, so they never elect their own
%% leader.
new_member(Node) ->
    #{id => {rabbitmq_metadata, binary_to_atom(Node)}, membership => promotable,
      uid => <<"RESTORED", (binary:encode_hex(erlang:md5(Node)))/binary>>}.

%% become_new_member stops RabbitMQ, and replaces the node's Khepri log with an empty one.
become_new_member(Self, Base) ->
    System = ra_system:fetch(coordination),
    Directory = ra_env:server_data_dir(coordination, ra_directory:uid_of(coordination, rabbitmq_metadata)),
    {ok, Old} = ra_log:read_config(Directory),
    ok = rabbit:stop(),
    {ok, _} = application:ensure_all_started(ra),
    _ = ra_system:start(System),
    _ = [ra:force_delete_server(coordination, Server) || Server <- [?COORDINATOR, ?KHEPRI]],
    #{uid := UID} = New = new_member(Self),
    %% With an empty tree, the node would consider itself new, and delete its queues in order to join the
    %% cluster.
    #{machine := {module, Machine, Settings}} = Old,
    Root = {put, [rabbitmq], khepri_payload:none(), #{}},
    ok = ra:start_server(coordination, maps:merge(Old, New#{
        machine => {module, Machine, Settings#{commands => [Root]}},
        log_init_args => (maps:get(log_init_args, Old))#{uid => UID},
        initial_members => [{rabbitmq_metadata, binary_to_atom(Base)}, ?KHEPRI]
    })),
    {ok, {_, true}, _} = ra:local_query(?KHEPRI, fun has_tree/1, ?CATCH_UP),
    ok = ra_system:stop(coordination).

has_tree(State) ->
    {ok, Found} = khepri_tree:find_matching_nodes(khepri_machine:get_tree(State), [rabbitmq], #{}),
    map_size(Found) > 0.

%% keep_queues_alive runs in the restored cluster. It redeclares the queues that seal has removed, and then
%% prevents them and the other listed queues from expiring for as long as File exists. A message's TTL
%% restarts when the message is put back, so its queue's expiry timer must restart too. It returns the number
%% of queues that would otherwise expire.
keep_queues_alive(Request) ->
    #{<<"declarations">> := Declarations, <<"queues">> := Names, <<"file">> := File} = Request,
    Redeclared = [keep_alive(redeclare(decode(Declaration)), File) || Declaration <- Declarations],
    Existing = [keep_alive(Q, File) || Name <- Names, {ok, Q} <- [rabbit_amqqueue:lookup(resource(Name))]],
    length([Process || Process <- Redeclared ++ Existing, is_pid(Process)]).

redeclare({Old, Exchanges, Bindings}) ->
    Name = amqqueue:get_name(Old),
    Arguments = rabbit_misc:set_table_value(amqqueue:get_arguments(Old), <<"x-queue-type">>, longstr, <<"classic">>),
    {Outcome, Q} = rabbit_amqqueue:declare(Name, true, amqqueue:is_auto_delete(Old), Arguments, none, ?USER,
                                           {ignore_location, amqqueue:qnode(Old)}),
    true = lists:member(Outcome, [new, existing]),
    %% An auto-delete exchange may have been deleted together with its last binding.
    lists:foreach(fun redeclare_exchange/1, Exchanges),
    _ = [ok = rabbit_binding:add(Binding, ?USER) || Binding <- Bindings],
    Q.

-spec redeclare_exchange(rabbit_types:exchange()) -> term().
redeclare_exchange(Exchange) ->
    Settings = rabbit_exchange:info(Exchange, [name, type, durable, auto_delete, internal, arguments]),
    [Name, Type, Durable, AutoDelete, Internal, Arguments] = [Value || {_, Value} <- Settings],
    {ok, _} = rabbit_exchange:declare(Name, Type, Durable, AutoDelete, Internal, Arguments, ?USER).

keep_alive(Q, File) ->
    Loop = fun Loop(Interval) ->
        Wanted = filelib:is_file(File),
        %% Look the queue up each time, because its leader or process may have changed.
        attempt(fun() ->
            {ok, Current} = rabbit_amqqueue:lookup(amqqueue:get_name(Q)),
            renew(type(Current), Current)
        end),
        Wanted andalso timer:sleep(Interval) =:= ok andalso Loop(Interval)
    end,
    case limit(<<"expires">>, Q) of
        undefined -> ok;
        Expires -> spawn(fun() -> Loop(min(max(Expires div 4, 50), 2000)) end)
    end.

%% renew marks a queue as recently used. Declaring a quorum queue does not have that effect, but a client
%% losing its connection does.
renew(quorum, Q) ->
    {ok, _, _} = ra:process_command(amqqueue:get_pid(Q), {down, self(), noconnection}, ?CATCH_UP),
    ok;
renew(classic, Q) ->
    {ok, _, _} = rabbit_amqqueue:stat(Q),
    ok.

%% nodes_behind waits until every running node has applied all earlier changes of queues, bindings and policies.
%% It returns the nodes that have not done so in time.
nodes_behind(_) ->
    Nodes = rabbit_nodes:list_running(),
    Answers = erpc:multicall(Nodes, rabbit_khepri, fence, [?METADATA_CATCH_UP], ?METADATA_CATCH_UP),
    [Node || {Node, Answer} <- lists:zip(Nodes, Answers), Answer =/= {ok, ok}].

%% dead_letter_targets returns, for each given queue, the names of the queues that its dead-lettered
%% messages can reach.
dead_letter_targets(Names) ->
    [[N || {resource, _, queue, N} = Target <- warren_loss:dead_letter_targets([lookup(Name)]),
           Target =/= resource(Name)]
     || Name <- Names].

source(Binding) ->
    [{_, VHost}, {_, Name}] = rabbit_binding:info(Binding, [vhost, source_name]),
    rabbit_misc:r(VHost, exchange, Name).

is_default(Binding) -> rabbit_binding:info(Binding, [source_name]) =:= [{source_name, <<>>}].

encode(Term) -> base64:encode(term_to_binary(Term)).

decode(Text) -> binary_to_term(base64:decode(Text)).

resource(#{<<"vhost">> := VHost, <<"name">> := Name}) -> rabbit_misc:r(VHost, queue, Name).

lookup(Name) ->
    {ok, Q} = rabbit_amqqueue:lookup(resource(Name)),
    Q.

queues() -> durable(rabbit_amqqueue:list()).

durable(Queues) -> [Q || Q <- Queues, amqqueue:is_durable(Q), not rabbit_amqqueue:is_exclusive(Q)].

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

%% each is like lists:map, but uses 32 processes and does not preserve the order. It fails if any of the
%% processes fails.
each(F, List) ->
    Numbered = lists:enumerate(List),
    Share = fun(I) ->
        Own = [X || {N, X} <- Numbered, N rem 32 =:= I],
        fun() -> exit({done, lists:map(F, Own)}) end
    end,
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

%% until waits for a condition, and returns whether it became true before the deadline.
until(Holds, Deadline) ->
    Holds() orelse (in(0) < Deadline andalso timer:sleep(50) =:= ok andalso until(Holds, Deadline)).

%% self_test takes the node through the steps of a backup and of a restore, first as the base and then as another node.
%% It stops RabbitMQ.
self_test(#{quorum := #{<<"name">> := TargetName} = Target, classic := Removed} = Queues) ->
    _ = warren_sandbox:self_test(Queues),
    Stream = warren_self_test:declare(<<"stream-copy">>, stream, []),
    Delay = [{<<"x-message-ttl">>, long, 1}, {<<"x-expires">>, long, 1000},
             {<<"x-dead-letter-exchange">>, longstr, <<"amq.direct">>}],
    Quorum = warren_self_test:declare(<<"quorum-delay">>, quorum, Delay),
    Classic = warren_self_test:declare(<<"classic-delay">>, classic, Delay),
    ok = warren_self_test:bind(<<"amq.direct">>, <<"key">>, Target),
    ok = warren_self_test:bind(<<"amq.topic">>, <<"key">>, Classic),
    [warren_transfer:put_test_message(Name, <<"key">>) || Name <- [Quorum, Classic, Stream]],
    Find = fun(#{<<"name">> := Name}, #{queues := All}) -> hd([Q || #{name := N} = Q <- All, N =:= Name]) end,

    Surveyed = survey(null),
    [#{messages := 1, behind := false} = Find(Name, Surveyed) || Name <- [Quorum, Classic, Stream]],
    [] = nodes_behind(null),
    [[TargetName]] = dead_letter_targets([Classic]),
    #{} = keep_replicating(null),
    Server = {server(lookup(Target)), node()},
    ok = ra:stop_server(quorum_queues, Server),
    true = until(fun() -> is_tuple(attempt(fun() -> {ok, _, _} = ra:members(Server, 100) end)) end, in(?CATCH_UP)),

    Self = atom_to_binary(node()),
    Horizon = os:system_time(millisecond) + 60000,
    Isolated = isolate(#{<<"base">> => Self, <<"homes">> => [], <<"horizon">> => Horizon}),
    #{metadata := #{term := _, index := _}, dropped := 0} = Isolated,
    #{held := true, messages := 1, due := true, pendingDeadLetters := 0} = Find(Quorum, Isolated),
    #{held := true, messages := 1, due := true, declaration := Declaration} = Find(Classic, Isolated),
    #{held := true, messages := 1, trackingEntries := 0} = Find(Stream, Isolated),

    Holding = prepare_transfers([Quorum#{<<"holding">> => #{<<"vhost">> => <<"holding">>, <<"name">> => <<"held">>}}]),
    seal_base(#{<<"holdingQueues">> => Holding, <<"remove">> => [Removed], <<"others">> => [<<"rabbit@absent">>],
                <<"parameters">> => #{<<"warren-self-test">> => []}}),
    {ok, _} = rabbit_amqqueue:delete(lookup(Classic), false, false, ?USER),
    keep_queues_alive(#{<<"declarations">> => [Declaration], <<"queues">> => [], <<"file">> => <<"/absent">>}),
    [_, _] = rabbit_binding:list_for_destination(resource(Classic)),

    Sealed = seal(#{<<"base">> => <<"rabbit@absent">>, <<"horizon">> => Horizon, <<"queues">> => [Target, Stream]}),
    #{messages := 1, truncated := 0} = Find(Stream, Sealed).
