%% warren_doctor looks inside a node for whatever keeps its clients waiting. It only reads: it never declares,
%% publishes or consumes, so it does not renew a queue's expiry either. It works in RabbitMQ 3.10 and later.
%%
%% Each exported function is one check, which runs under its own budget (see warren_budget.erl). No check starts a
%% process or copies the state of a queue or channel. The type inspection in operate/doctor describes the results.
-module(warren_doctor).

-export([hung_processes/1, missing_processes/1, stalled_groups/1, deleted_replicas/1, limited_queues/1,
         crashed_queues/1, sizes/1, clients/1, stuck_publishers/1, starved_consumers/1, capped_consumers/1,
         redelivery_loops/1, stuck_dead_letters/1, drops_seen_for/1, broken_links/1, self_test/1]).

-series_specific([{ra, key_metrics, 1}, rabbit_shovel_status, rabbit_federation_status]).

%% How long a process may take to respond, and a Raft group to make progress, in milliseconds. A healthy node
%% never waits for this.
-define(PATIENCE, 10000).
%% This is longer than the interval at which a quorum queue updates its message counts.
-define(STARVED_FOR, 7000).
%% How long something that RabbitMQ restarts by itself may be missing.
-define(RESTART_TIME, 3000).
%% A redelivery loop has at least one redelivery per second, for this many seconds.
-define(LOOP_SECONDS, 2).
%% How long a dead-letter queue may take to confirm a message.
-define(CONFIRM_TIME, 30000).
%% The time between two looks at a suspect.
-define(INTERVAL, 500).

%%% Processes

%% hung_processes returns the servers that do not respond, whatever their purpose. An idle server is never woken.
hung_processes(_) -> hung_for(?PATIENCE).

hung_for(Patience) ->
    Ask = fun(Pid) -> gen:send_request(Pid, system, {debug, {statistics, get}}) end,
    %% A server that sys has suspended responds to sys, but to nobody else.
    Hangs = fun({Pid, Request}) -> is_suspended(Pid) orelse gen_server:wait_response(Request, 0) =:= timeout end,
    Asked = [{Pid, Ask(Pid)} || Pid <- processes(), is_suspect(Pid)],
    Hung = lasting(Hangs, Asked, Patience),
    Queues = maps:from_list([{local_process(Queue), name(Queue)} || Hung =/= [], Queue <- warren_budget:queues()]),
    [
        #{pid => text("~w", [Pid]), module => module(Pid), mailbox => Mailbox, suspended => is_suspended(Pid),
          name => text("~ts", [Name]), queue => maps:get(Pid, Queues, #{}),
          stack => [text("~w:~w", [M, F]) || {M, F, _, _} <- lists:sublist(Stack, 4)]}
     || {Pid, _} <- Hung,
        [{_, Name}, {_, Mailbox}, {_, Stack}] <-
            [process_info(Pid, [registered_name, message_queue_len, current_stacktrace])]
    ].

is_suspect(Pid) ->
    case process_info(Pid, [current_function, status, message_queue_len]) of
        [{_, {sys, suspend_loop, _}}, _, _] -> true;
        [_, {_, suspended}, _] -> is_server(module(Pid));
        [{_, Function}, _, {_, Mailbox}] ->
            %% A connection's reader can wait for its client during the handshake.
            (Mailbox > 0 orelse not is_idle(Function) andalso module(Pid) =/= rabbit_reader) andalso
                should_be_prompt(module(Pid));
        undefined -> false
    end.

is_idle({erlang, hibernate, _}) -> true;
is_idle({Module, _, _}) -> lists:member(Module, [rabbit_net, rabbit_writer, gen_event | behaviours()]);
is_idle(_) -> false.

behaviours() -> [gen_server, gen_server2, gen_statem, gen_batch_server].

%% The excluded servers do not respond while they do long jobs in the background, or wait for other machines.
should_be_prompt(Module) ->
    Background = [ra_log_segment_writer, ra_worker, rabbit_msg_store_gc, osiris_retention, osiris_replica_reader,
                  worker_pool_worker, rabbit_mgmt_db_cache, rabbit_mgmt_gc, rabbit_core_metrics_gc, background_gc,
                  tls_sender, amqp_gen_connection, rabbit_shovel_worker, rabbit_federation_exchange_link,
                  rabbit_federation_queue_link],
    is_server(Module) andalso not lists:member(Module, Background).

%% is_server reports whether a module's processes understand the messages of the module sys.
is_server(Module) ->
    lists:member(Module, [supervisor, gen_event, rabbit_reader, rabbit_writer]) orelse
        erlang:module_loaded(Module) andalso
            [] =/= [Name || {Key, Names} <- Module:module_info(attributes), Key =:= behaviour orelse Key =:= behavior,
                            Name <- Names, lists:member(Name, behaviours())].

%% module returns the module that implements a server. Helpers that a server spawns start in other functions.
module(Pid) ->
    case proc_lib:translate_initial_call(Pid) of
        {Module, init, 1} -> Module;
        {rabbit_reader, init, _} -> rabbit_reader;
        {Module, _, _} when Module =:= supervisor; Module =:= gen_event; Module =:= rabbit_writer -> Module;
        _ -> unknown
    end.

%% A server that was suspended while it hibernated has to be asked. That copies its state, so it is only done for
%% small supervisors and named servers that have requests waiting.
is_suspended(Pid) ->
    case {module(Pid), process_info(Pid, [current_function, registered_name, message_queue_len, memory])} of
        {_, [{_, {sys, suspend_loop, _}} | _]} ->
            true;
        {Module, [_, {_, Name}, {_, Mailbox}, {_, Bytes}]} when
            Mailbox > 0, Bytes < 1000000, Module =/= ra_server_proc, Module =:= supervisor orelse is_atom(Name)
        ->
            try sys:get_status(Pid, 200) of
                {status, _, _, [_, State | _]} -> State =:= suspended
            catch
                exit:_ -> false
            end;
        _ ->
            false
    end.

missing_processes(_) ->
    Raft = [
        maps:get(Role, Names)
     || System <- [coordination, quorum_queues],
        #{names := Names} <- [ra_system:fetch(System)],
        Role <- [wal, segment_writer, log_meta, server_sup]
    ],
    Core = [rabbit_alarm, rabbit_event, rabbit_guid, rabbit_node_monitor, rabbit_registry, osiris_server_sup],
    lasting(fun(Name) -> whereis(Name) =:= undefined end, Raft ++ Core, ?RESTART_TIME).

%%% Raft groups

%% stalled_groups returns the groups whose leader is on this node and applies none of its pending entries. It also
%% returns the metadata store and the stream coordinator if this node cannot reach their leader.
stalled_groups(_) ->
    Shared = [Name || Name <- [rabbitmq_metadata, rabbit_stream_coordinator], whereis(Name) =/= undefined],
    HasNoLeader = fun(Name) -> element(1, ra:members({Name, node()}, ?PATIENCE)) =/= ok end,
    Leaderless = lasting(HasNoLeader, Shared, ?PATIENCE),
    Groups = [{Name, #{name => Name}} || Name <- Shared -- Leaderless] ++
        [{server(Queue), #{queue => name(Queue)}} || Queue <- list(rabbit_quorum_queue)],
    Busy = [{Name, Applied, Group} || {Name, Group} <- Groups, Applied <- [pending(Name)], Applied =/= none],
    Stalled = lasting(fun({Name, Applied, _}) -> pending(Name) =:= Applied end, Busy, ?PATIENCE),
    [#{name => Name} || Name <- Leaderless] ++ [Group || {_, _, Group} <- Stalled].

%% pending returns the last applied index of a local leader that has further entries to apply, or else none.
pending(Name) ->
    case erlang:function_exported(ra, key_metrics, 1) andalso ra:key_metrics({Name, node()}) of
        #{state := leader, last_index := Last, last_applied := Applied} when Last > Applied -> Applied;
        _ -> none
    end.

%% deleted_replicas returns the quorum queues of which this node has neither a registered replica nor any files.
deleted_replicas(_) ->
    Registered = maps:from_list(ra_directory:list_registered(quorum_queues)),
    #{data_dir := Root} = ra_system:fetch(quorum_queues),
    {ok, Entries} = file:list_dir(Root),
    Others = [filename:join(Root, Entry) || Entry <- Entries -- [binary_to_list(U) || U <- maps:values(Registered)]],
    Owners = [owner(Directory) || Directory <- Others, filelib:is_dir(Directory)],
    [name(Queue)
     || not lists:member(unknown, Owners), Queue <- list(rabbit_quorum_queue),
        not maps:is_key(server(Queue), Registered), not lists:member(server(Queue), Owners)].

owner(Directory) ->
    case file:consult(filename:join(Directory, "config")) of
        {ok, [#{id := {Name, _}}]} -> Name;
        _ -> unknown
    end.

%%% Queues

%% limited_queues returns the last statistics of the queues that this node leads, and that reject messages when they
%% are full.
limited_queues(_) ->
    [
        (name(Queue))#{
            ready => Ready, readyBytes => metric(Queue, message_bytes_ready),
            deadLettered => metric(Queue, messages_dlx),
            maxLength => limit(Queue, <<"max-length">>), maxBytes => limit(Queue, <<"max-length-bytes">>)
        }
     || Queue <- warren_budget:queues(), {Ready, _} <- counts(Queue), rejects_when_full(Queue)
    ].

%% counts returns a list with a queue's ready and unacknowledged messages. The list is empty unless this node leads
%% the queue and has its statistics.
counts(Queue) ->
    [{Ready, Unacknowledged}
     || leader_node(Queue) =:= node(),
        {_, Ready, Unacknowledged, _, _} <- ets:lookup(queue_coarse_metrics, amqqueue:get_name(Queue)),
        is_integer(Ready), is_integer(Unacknowledged)].

metric(Queue, Key) ->
    lists:sum([Value || {_, Metrics, _} <- ets:lookup(queue_metrics, amqqueue:get_name(Queue)),
                        {_, Value} <- [lists:keyfind(Key, 1, Metrics)], is_integer(Value)]).

%% In a quorum queue, the policy has precedence, and reject-publish-dlx has the effect of drop-head.
rejects_when_full(Queue) ->
    Mode = fun(Choose) -> rabbit_queue_type_util:args_policy_lookup(<<"overflow">>, Choose, Queue) end,
    case amqqueue:get_type(Queue) of
        rabbit_quorum_queue ->
            Mode(fun(Policy, _) -> Policy end) =:= <<"reject-publish">>;
        rabbit_classic_queue ->
            lists:member(Mode(fun(_, Argument) -> Argument end), [<<"reject-publish">>, <<"reject-publish-dlx">>]);
        _ ->
            false
    end.

limit(Queue, Key) ->
    case rabbit_queue_type_util:args_policy_lookup(Key, fun min/2, Queue) of
        Limit when is_integer(Limit) -> Limit;
        _ -> -1
    end.

%% stuck_dead_letters returns the quorum queues that this node leads, and whose messages wait for a dead-letter
%% target. Each such queue has a worker that forwards a few messages at a time, and is only asked if it has any.
-spec stuck_dead_letters(term()) -> [map()].
stuck_dead_letters(_) ->
    Now = os:system_time(millisecond),
    [
        (name(Queue))#{messages => Waiting, targets => blocking_targets(Stuck)}
     || Queue <- list(rabbit_quorum_queue), leader_node(Queue) =:= node(),
        Waiting <- [metric(Queue, messages_dlx)], Waiting > 0,
        [_ | _] = Stuck <- [[Pending || Pending <- pending_dead_letters(Queue), is_stuck(Pending, Now)]]
    ].

%% The worker monitors its queue's leader. Its status omits the messages themselves. Either can stop at any moment.
-spec pending_dead_letters(amqqueue:amqqueue()) -> [map()].
pending_dead_letters(Queue) ->
    Name = amqqueue:get_name(Queue),
    try
        [
            Pending
         || Leader <- [local_process(Queue)], is_pid(Leader),
            {_, Monitors} <- [process_info(Leader, monitored_by)],
            Pid <- lists:usort(Monitors), is_pid(Pid), node(Pid) =:= node(), module(Pid) =:= rabbit_fifo_dlx_worker,
            {status, _, _, [_, _, _, _, Sections]} <- [sys:get_status(Pid, ?PATIENCE)],
            {data, [{"State", #{queue_ref := Source, pendings := Pendings}}]} <- Sections, Source =:= Name,
            Pending <- maps:values(Pendings)
        ]
    catch
        exit:{Reason, _} when Reason =/= timeout -> []
    end.

%% A message that no queue is about to confirm has no route, or has been refused.
-spec is_stuck(map(), integer()) -> boolean().
is_stuck(#{unsettled := Unsettled, consumed_at := Since}, Now) -> Unsettled =:= [] orelse Now - Since > ?CONFIRM_TIME.

%% blocking_targets returns no targets if any message has no route.
-spec blocking_targets([map()]) -> [binary()].
blocking_targets(Stuck) ->
    Targets = [Unsettled ++ Rejected || #{unsettled := Unsettled, rejected := Rejected} <- Stuck],
    lists:usort([Name || not lists:member([], Targets), {resource, _, queue, Name} <- lists:append(Targets)]).

%% drops_seen_for returns the seconds since it was first called with this count of dropped messages. Like RabbitMQ's
%% counter, its note is in the node's memory.
-spec drops_seen_for(non_neg_integer()) -> non_neg_integer().
drops_seen_for(Count) ->
    Now = erlang:monotonic_time(second),
    case application:get_env(?MODULE, drops) of
        {ok, {Count, Since}} -> Now - Since;
        _ -> ok = application:set_env(?MODULE, drops, {Count, Now}), 0
    end.

%% A classic queue whose process was killed can still be listed as running.
crashed_queues(_) ->
    Local = [Queue || Queue <- list(rabbit_classic_queue), not is_pid(amqqueue:get_exclusive_owner(Queue)),
                      is_pid(local_process(Queue))],
    %% A queue that has been deleted or restarted since it was listed no longer has the same process.
    HasCrashed = fun(Queue) ->
        Pid = local_process(Queue),
        not is_process_alive(Pid) andalso [Pid] =:= [local_process(Current) || Current <- reread(Queue)]
    end,
    [name(Queue) || Queue <- lasting(HasCrashed, Local, ?RESTART_TIME)].

sizes(_) ->
    [(name(Queue))#{memory => memory(Queue), disk => disk(amqqueue:get_type(Queue), Queue)}
     || Queue <- warren_budget:queues()].

memory(Queue) ->
    lists:sum([Bytes + metric(Queue, message_bytes_ram)
               || Pid <- [local_process(Queue)], is_pid(Pid), {_, Bytes} <- [process_info(Pid, memory)]]).

disk(rabbit_quorum_queue, Queue) ->
    lists:sum([directory_size(ra_env:server_data_dir(quorum_queues, UID))
               || UID <- [ra_directory:uid_of(quorum_queues, server(Queue))], is_binary(UID)]);
disk(rabbit_stream_queue, Queue) ->
    {ok, Root} = application:get_env(osiris, data_dir),
    directory_size(filename:join(Root, maps:get(name, amqqueue:get_type_state(Queue))));
disk(_, Queue) ->
    metric(Queue, message_bytes).

directory_size(Directory) ->
    filelib:fold_files(unicode:characters_to_list(Directory), "", true, fun(F, Sum) -> Sum + filelib:file_size(F) end, 0).

%%% Clients

%% clients counts the node's connections, their channels and the blocked connections, for each user.
clients(_) ->
    Count = fun({Pid, Created}, Users) ->
        User = proplists:get_value(user, Created, <<>>),
        Metrics = lists:append([Found || {_, Found} <- ets:lookup(connection_metrics, Pid)]),
        Channels = lists:sum([N || {channels, N} <- Metrics, is_integer(N)]),
        Blocked = length([blocked || {state, blocked} <- Metrics]),
        {AllConnections, AllChannels, AllBlocked} = maps:get(User, Users, {0, 0, 0}),
        Users#{User => {AllConnections + 1, AllChannels + Channels, AllBlocked + Blocked}}
    end,
    [#{user => User, connections => Connections, channels => Channels, blocked => Blocked}
     || {User, {Connections, Channels, Blocked}} <- maps:to_list(ets:foldl(Count, #{}, connection_created))].

%% stuck_publishers returns the connections that flow control keeps blocked. A connection that is only slowed down
%% is unblocked several times a second, which changes the time at which it was last blocked.
stuck_publishers(_) ->
    Blocked = [{Pid, At} || Pid <- rabbit_networking:local_connections(), At <- blocked_at(Pid)],
    [#{user => User, name => Name, connection => text("~w", [Pid])}
     || {Pid, _} <- lasting(fun({Pid, At}) -> blocked_at(Pid) =:= [At] end, Blocked, ?STARVED_FOR),
        [{_, User}, {_, Name}] <- [rabbit_reader:info(Pid, [user, name])]].

blocked_at(Connection) ->
    [proplists:get_value(credit_blocked_at, Dictionary)
     || {_, Dictionary} <- [process_info(Connection, dictionary)],
        proplists:get_value(credit_blocked, Dictionary, []) =/= []].

%% starved_consumers returns the consumers of the queues that have ready messages, but hand out none. A queue is only
%% asked if its statistics look that way.
starved_consumers(_) ->
    LooksStarved = fun(Queue) ->
        [] =/= [Ready || {Ready, 0} <- counts(Queue), Ready > 0] andalso metric(Queue, consumers) > 0
    end,
    Queues = list(rabbit_classic_queue) ++ list(rabbit_quorum_queue),
    Suspects = [{Queue, idle_consumers(Queue)} || Queue <- Queues, LooksStarved(Queue)],
    IsStarved = fun({Queue, Idle}) -> Idle =/= [] andalso LooksStarved(Queue) andalso idle_consumers(Queue) =:= Idle end,
    lists:append([Idle || {_, Idle} <- lasting(IsStarved, Suspects, ?STARVED_FOR)]).

%% A queue or a channel can be deleted at any moment.
idle_consumers(Queue) ->
    try
        consumers_if_all_idle(Queue)
    catch
        exit:_ -> [];
        error:{erpc, _} -> []
    end.

%% Only a consumer that uses AMQP 0-9-1 with acknowledgements is known to have room if it holds nothing. With classic
%% queues, a prefetch limit can apply to the whole channel.
consumers_if_all_idle(Queue) ->
    Consumers = rabbit_amqqueue:consumers(Queue),
    Idle = [
        (name(Queue))#{user => User, channel => Name, connection => text("~w", [Connection])}
     || Consumers =/= [],
        [{_, Ready}, {_, 0}] <- [rabbit_amqqueue:info(Queue, [messages_ready, messages_unacknowledged])], Ready > 0,
        {Channel, _, true, _, _, _, _, _} <- Consumers,
        {rabbit_channel, _, _} <- [erpc:call(node(Channel), proc_lib, translate_initial_call, [Channel])],
        [{_, User}, {_, Name}, {_, Connection}, {_, Held}] <-
            [erpc:call(node(Channel), rabbit_channel, info, [Channel, [user, name, connection, messages_unacknowledged]])],
        Held =:= 0 orelse amqqueue:get_type(Queue) =:= rabbit_quorum_queue
    ],
    [Consumer || length(Idle) =:= length(Consumers), Consumer <- Idle].

%% capped_consumers returns this node's consumers that hold as many messages as the default prefetch limit allows, and
%% have never acknowledged one. Such a consumer may be waiting for a larger batch, which it will never get.
-spec capped_consumers(term()) -> [map()].
capped_consumers(_) ->
    {ok, {_, Cap}} = application:get_env(rabbit, default_consumer_prefetch),
    %% The columns are those of deliveries/0. The fourth counts the deliveries that need an acknowledgement.
    Pattern = fun(Key) -> {Key, '_', '_', Cap, '_', '_', 0, '_', '_'} end,
    IsCapped = fun({Channel, _} = Key) ->
        is_process_alive(Channel) andalso ets:match(channel_queue_metrics, Pattern(Key)) =/= []
    end,
    Suspects = lists:append(ets:match(channel_queue_metrics, Pattern('$1'))),
    [#{vhost => VHost, name => Name, user => proplists:get_value(user, Created),
       channel => proplists:get_value(name, Created), messages => Cap}
     || Cap > 0, {Channel, {resource, VHost, queue, Name}} <- lasting(IsCapped, Suspects, ?STARVED_FOR),
        {_, Created} <- ets:lookup(channel_created, Channel)].

%% redelivery_loops returns the queues whose consumers on this node keep receiving messages again, and acknowledge
%% none.
redelivery_loops(_) ->
    Before = maps:filter(fun(_, {Redelivered, _}) -> Redelivered > 0 end, deliveries()),
    _ = map_size(Before) > 0 andalso timer:sleep(?LOOP_SECONDS * 1000),
    [#{vhost => VHost, name => Name}
     || {{resource, VHost, queue, Name} = Queue, {Redelivered, Acknowledged}} <- maps:to_list(deliveries()),
        #{Queue := {RedeliveredBefore, AcknowledgedBefore}} <- [Before],
        Redelivered - RedeliveredBefore >= ?LOOP_SECONDS, Acknowledged =:= AcknowledgedBefore].

%% deliveries returns the redeliveries and acknowledgements of each queue, summed over this node's channels.
deliveries() ->
    Add = fun({{_Channel, Queue}, _, _, _, _, Redelivered, Acknowledged, _, _}, Queues) ->
        {AllRedelivered, AllAcknowledged} = maps:get(Queue, Queues, {0, 0}),
        Queues#{Queue => {AllRedelivered + Redelivered, AllAcknowledged + Acknowledged}}
    end,
    ets:foldl(Add, #{}, channel_queue_metrics).

%% broken_links returns up to 20 shovels and federation links. It omits the reasons, which can contain passwords.
broken_links(_) ->
    lasting(fun(Link) -> lists:member(Link, stopped_links()) end, lists:sublist(stopped_links(), 20), ?RESTART_TIME).

stopped_links() ->
    Shovels = [
        text("shovel ~ts", [case Name of {_VHost, Dynamic} -> Dynamic; Static -> Static end])
     || whereis(rabbit_shovel_status) =/= undefined,
        Shovel <- rabbit_shovel_status:status(), {Name, false} <- [shovel_status(tuple_to_list(Shovel))]
    ],
    Links = [
        text("federation upstream ~ts", [proplists:get_value(upstream, Link)])
     || whereis(rabbit_federation_status) =/= undefined,
        Link <- rabbit_federation_status:status(), proplists:get_value(status, Link) =/= running
    ],
    lists:usort(Shovels ++ Links).

%% shovel_status returns a shovel's name, and whether it runs. What follows its state depends on the release.
-spec shovel_status(list()) -> {term(), boolean()}.
shovel_status([Name, Type, State | _]) when Type =:= static; Type =:= dynamic ->
    {Name, is_tuple(State) andalso element(1, State) =:= running}.

%%% Helpers

%% lasting returns the elements for which Holds is true whenever it is checked during a period. It returns as soon as
%% no element is left, so a healthy node is not watched for long.
lasting(Holds, Elements, Milliseconds) ->
    lasting_until(Holds, Elements, erlang:monotonic_time(millisecond) + Milliseconds).

lasting_until(Holds, Elements, Deadline) ->
    Remaining = lists:filter(Holds, Elements),
    Time = Deadline - erlang:monotonic_time(millisecond),
    case Remaining =/= [] andalso Time > 0 of
        true -> timer:sleep(min(Time, ?INTERVAL)), lasting_until(Holds, Remaining, Deadline);
        false -> Remaining
    end.

reread(Queue) -> [Current || {ok, Current} <- [rabbit_amqqueue:lookup(amqqueue:get_name(Queue))]].

list(Type) -> [Queue || Queue <- warren_budget:queues(), amqqueue:get_type(Queue) =:= Type].

server(Queue) ->
    case amqqueue:get_pid(Queue) of
        {Name, _} -> Name;
        _ -> undefined
    end.

local_process(Queue) ->
    case amqqueue:get_pid(Queue) of
        {Name, _} -> whereis(Name);
        Pid when node(Pid) =:= node() -> Pid;
        _ -> undefined
    end.

leader_node(Queue) ->
    case amqqueue:get_pid(Queue) of
        {_, Node} -> Node;
        Pid when is_pid(Pid) -> node(Pid);
        _ -> undefined
    end.

name(Queue) ->
    {resource, VHost, queue, Name} = amqqueue:get_name(Queue),
    #{vhost => VHost, name => Name}.

text(Format, Arguments) -> unicode:characters_to_binary(io_lib:format(Format, Arguments)).

%%% Self-test

self_test(#{classic := #{<<"vhost">> := VHost, <<"name">> := Name}}) ->
    Checks = [hung_processes, missing_processes, stalled_groups, deleted_replicas, limited_queues, crashed_queues,
              clients, stuck_publishers, starved_consumers, capped_consumers, redelivery_loops, stuck_dead_letters,
              broken_links],
    [] = [{Check, Answer} || Check <- Checks, Answer <- [warren_budget:call(?MODULE, Check, null)],
                             Answer =/= {ok, <<"[]">>}],
    [_ | _] = [Size || #{disk := Disk, memory := Memory} = Size <- sizes(null), Disk > 0, Memory > 0],
    {ok, Queue} = rabbit_amqqueue:lookup(rabbit_misc:r(VHost, queue, Name)),
    Pid = local_process(Queue),
    true = erlang:suspend_process(Pid),
    Hung = hung_for(50),
    true = erlang:resume_process(Pid),
    [_] = [Process || #{queue := #{name := Found}} = Process <- Hung, Found =:= Name].
