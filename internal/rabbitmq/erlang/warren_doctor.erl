%% warren_doctor looks inside a node for whatever keeps its clients waiting. It only reads: it never declares,
%% publishes or consumes, so it does not renew a queue's expiry either. It works in RabbitMQ 3.10 and later.
%% The type inspection in operate/doctor describes the result.
-module(warren_doctor).

-export([inspect/1, self_test/1]).

-series_specific([{ra, key_metrics, 1}, rabbit_shovel_status, rabbit_federation_status,
                  rabbit_db_binding, rabbit_db_topic_exchange]).

%% How long a process may take to respond, and a Raft group to make progress, in milliseconds. A healthy node
%% never waits for this.
-define(PATIENCE, 10000).
%% A consumer is suspicious if it has held a message for HELD_FOR, and then settles nothing for WATCH_FOR.
-define(HELD_FOR, 30000).
-define(WATCH_FOR, 5000).
%% This is longer than the interval at which a quorum queue updates its message counts.
-define(STARVED_FOR, 7000).

%% inspect runs its checks concurrently. A check that fails or hangs is listed under errors, and does not affect
%% the others. Measuring the queues reads their directories, so it is only done on request.
inspect(#{<<"sizes">> := WithSizes}) ->
    Checks = [
        {processes, fun() -> hung_processes(?PATIENCE) end},
        {missing, fun() -> persisting(fun missing_processes/0, 1000) end},
        {groups, fun stalled_groups/0},
        {queues, fun queues/0},
        {crashed, fun() -> persisting(fun crashed_queues/0, 3000) end},
        {deleted, fun deleted_replicas/0},
        {consumers, fun() -> stuck_consumers(?HELD_FOR, ?WATCH_FOR) end},
        {publishers, fun stuck_publishers/0},
        {starved, fun() -> persisting(fun starved_consumers/0, ?STARVED_FOR) end},
        {routes, fun() -> lists:sublist(persisting(fun broken_routes/0, 3000), 20) end},
        {links, fun() -> persisting(fun broken_links/0, 3000) end}
        | [{sizes, fun sizes/0} || WithSizes]
    ],
    Outcomes = concurrently(fun({_, Check}) -> Check() end, Checks, 2 * ?PATIENCE),
    Errors = maps:from_list([{Key, text("~0tP", [Reason, 8])} || {{Key, _}, {error, Reason}} <- Outcomes]),
    maps:from_list([{errors, Errors} | [{Key, Result} || {{Key, _}, {ok, Result}} <- Outcomes]]).

%%% Processes

%% hung_processes returns the servers that do not respond, whatever their purpose. An idle server is never woken.
hung_processes(Patience) ->
    Suspects = [Pid || Pid <- processes(), is_suspect(Pid)],
    Hung = [
        Pid
     || {Pid, Outcome} <- concurrently(fun await_response/1, Suspects, Patience), Outcome =:= {error, timeout}
    ],
    Queues = maps:from_list([{local_process(Queue), name(Queue)} || Hung =/= [], Queue <- rabbit_amqqueue:list()]),
    [
        #{pid => text("~w", [Pid]), module => module(Pid), mailbox => Mailbox, suspended => is_suspended(Pid),
          name => text("~ts", [Name]), queue => maps:get(Pid, Queues, #{}),
          stack => [text("~w:~w", [M, F]) || {M, F, _, _} <- lists:sublist(Stack, 4)]}
     || Pid <- Hung,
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

%% A server that sys has suspended responds to sys, but to nobody else.
await_response(Pid) ->
    case is_suspended(Pid) of
        true -> timer:sleep(200), await_response(Pid);
        false -> sys:statistics(Pid, get, infinity)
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

missing_processes() ->
    Raft = [
        maps:get(Role, Names)
     || System <- [coordination, quorum_queues],
        #{names := Names} <- [ra_system:fetch(System)],
        Role <- [wal, segment_writer, log_meta, server_sup]
    ],
    Core = [rabbit_alarm, rabbit_event, rabbit_guid, rabbit_node_monitor, rabbit_registry, osiris_server_sup],
    [Name || Name <- Raft ++ Core, whereis(Name) =:= undefined].

%%% Raft groups

%% stalled_groups returns the groups whose leader is on this node and applies none of its pending entries. It also
%% returns the metadata store and the stream coordinator if this node cannot reach their leader.
stalled_groups() ->
    Shared = [Name || Name <- [rabbitmq_metadata, rabbit_stream_coordinator], whereis(Name) =/= undefined],
    Groups = [{Name, #{name => Name}} || Name <- Shared] ++
        [{server(Queue), #{queue => name(Queue)}} || Queue <- list(rabbit_quorum_queue)],
    Await = fun({Name, _}) ->
        _ = lists:member(Name, Shared) andalso await_leader(Name),
        await_progress(Name, pending(Name))
    end,
    [Group || {{_, Group}, {error, timeout}} <- concurrently(Await, Groups, ?PATIENCE)].

await_leader(Name) ->
    case ra:members({Name, node()}, ?PATIENCE) of
        {ok, _, _} -> ok;
        _ -> timer:sleep(200), await_leader(Name)
    end.

await_progress(_, none) ->
    ok;
await_progress(Name, Applied) ->
    timer:sleep(200),
    pending(Name) =/= Applied orelse await_progress(Name, Applied).

pending(Name) ->
    case erlang:function_exported(ra, key_metrics, 1) andalso ra:key_metrics({Name, node()}) of
        #{state := leader, last_index := Last, last_applied := Applied} when Last > Applied -> Applied;
        _ -> none
    end.

%% deleted_replicas returns the quorum queues of which this node has neither a registered replica nor any files.
deleted_replicas() ->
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

%% queues returns the statistics that the queues led by this node have last reported.
queues() ->
    Limited = [Queue || Queue <- list(rabbit_quorum_queue), rejects_when_full(Queue), {_, _, All} <- counts(Queue), All > 0],
    Blocking = [name(Queue) || {Queue, {ok, true}} <- concurrently(fun blocks_publishers/1, Limited, ?PATIENCE)],
    [
        (name(Queue))#{
            ready => Ready, unacknowledged => Unacknowledged, readyBytes => metric(Queue, message_bytes_ready),
            deadLettered => metric(Queue, messages_dlx), rejects => rejects_when_full(Queue),
            blocking => lists:member(name(Queue), Blocking), silentOwner => owner_without_heartbeats(Queue),
            maxLength => limit(Queue, <<"max-length">>), maxBytes => limit(Queue, <<"max-length-bytes">>)
        }
     || Queue <- rabbit_amqqueue:list(), {Ready, Unacknowledged, _} <- counts(Queue)
    ].

%% counts returns an empty list unless this node leads the queue and has its statistics.
counts(Queue) ->
    [{Ready, Unacknowledged, All}
     || leader_node(Queue) =:= node(),
        {_, Ready, Unacknowledged, All, _} <- ets:lookup(queue_coarse_metrics, amqqueue:get_name(Queue)),
        is_integer(Ready), is_integer(Unacknowledged)].

%% A quorum queue that was full rejects its publishers until it is down to 80% of its limit. Only its state shows
%% whether it was full.
blocks_publishers(Queue) ->
    Query = fun(State) ->
        [Since || Field <- tuple_to_list(State), is_map(Field),
                  {enqueuer, _, _, _, Since, _, _} <- maps:values(Field), is_integer(Since)]
    end,
    {ok, {_, Blocked}, _} = ra:local_query(amqqueue:get_pid(Queue), Query),
    Blocked =/= [].

owner_without_heartbeats(Queue) ->
    hd([#{connection => text("~w", [Pid]), name => proplists:get_value(name, Info), user => proplists:get_value(user, Info)}
        || {Pid, Info} <- ets:lookup(connection_created, amqqueue:get_exclusive_owner(Queue)),
           proplists:get_value(timeout, Info) =:= 0] ++ [#{}]).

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

%% A classic queue whose process was killed can still be listed as running.
crashed_queues() ->
    [name(Queue) || Queue <- list(rabbit_classic_queue), not is_pid(amqqueue:get_exclusive_owner(Queue)),
                    Pid <- [local_process(Queue)], is_pid(Pid), not is_process_alive(Pid)].

sizes() ->
    [(name(Queue))#{memory => memory(Queue), disk => disk(amqqueue:get_type(Queue), Queue)}
     || Queue <- rabbit_amqqueue:list()].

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

%%% Routing

%% broken_routes returns the bindings that are listed, but missing from the indexes with which this node routes
%% messages. RabbitMQ 3.10 is not checked.
broken_routes() ->
    Bindings = [
        {{Type, Source, if Type =:= fanout -> <<>>; true -> Key end}, Destination}
     || erlang:function_exported(rabbit_db_binding, match_routing_key, 3),
        {binding, Source, Key, Destination, _} <- rabbit_db_binding:get_all(),
        {ok, Exchange} <- [rabbit_exchange:lookup(Source)],
        {type, Type} <- rabbit_exchange:info(Exchange, [type]),
        lists:member(Type, [direct, fanout, topic])
    ],
    Routes = [{Route, Destination} || Route <- lists:usort([R || {R, _} <- Bindings]), Destination <- route(Route)],
    [text("from ~ts to ~ts", [rabbit_misc:rs(Source), rabbit_misc:rs(Destination)])
     || {{_, Source, _}, Destination} <- lists:usort(Bindings) -- Routes].

route({direct, Source, Key}) -> rabbit_db_binding:match_routing_key(Source, [Key], true);
route({fanout, Source, _}) -> rabbit_db_binding:match_routing_key(Source, ['_'], false);
%% Every pattern matches itself.
route({topic, Source, Pattern}) -> rabbit_db_topic_exchange:match(Source, Pattern, #{}).

%%% Clients

%% stuck_publishers returns the connections that flow control keeps blocked. A connection that is only slowed down
%% is unblocked several times a second, which changes the time at which it was last blocked.
stuck_publishers() ->
    Blocked = fun() ->
        [{Pid, proplists:get_value(credit_blocked_at, Dictionary)}
         || Pid <- rabbit_networking:local_connections(),
            {_, Dictionary} <- [process_info(Pid, dictionary)],
            proplists:get_value(credit_blocked, Dictionary, []) =/= []]
    end,
    [#{user => User, name => Name, connection => text("~w", [Pid])}
     || {Pid, _} <- persisting(Blocked, ?STARVED_FOR),
        [{_, User}, {_, Name}] <- [rabbit_reader:info(Pid, [user, name])]].

%% starved_consumers returns the consumers of the queues that have ready messages, but have handed out none. If a
%% queue or a channel does not respond, hung_processes reports it.
starved_consumers() ->
    Suspects = [Queue || Queue <- list(rabbit_classic_queue) ++ list(rabbit_quorum_queue),
                         {Ready, 0, _} <- counts(Queue), Ready > 0],
    lists:append([Starved || {_, {ok, Starved}} <- concurrently(fun starved_consumers/1, Suspects, ?WATCH_FOR)]).

%% Only a consumer that uses AMQP 0-9-1 with acknowledgements is known to have room if it holds nothing. With classic
%% queues, a prefetch limit can apply to the whole channel.
starved_consumers(Queue) ->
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

stuck_consumers(HeldFor, WatchFor) ->
    Channels = [Pid || {Pid, Metrics} <- ets:tab2list(channel_metrics),
                       proplists:get_value(messages_unacknowledged, Metrics, 0) > 0],
    Outcomes = concurrently(fun(Pid) -> stuck_consumers(Pid, HeldFor, WatchFor) end, Channels, ?PATIENCE),
    %% A channel may have been closed meanwhile. If it does not respond, hung_processes reports it.
    [] = [Reason || {Pid, {error, Reason}} <- Outcomes, Reason =/= timeout, is_process_alive(Pid)],
    lists:append([Stuck || {_, {ok, Stuck}} <- Outcomes]).

stuck_consumers(Channel, HeldFor, WatchFor) ->
    Held = deliveries(sys:get_state(Channel, infinity)),
    Old = lists:usort([Queue || {Queue, _, At} <- Held, age(At) >= HeldFor]),
    Unsettled = fun() ->
        Old -- [Queue || Old =/= [], {Queue, _, _} <- Held -- deliveries(sys:get_state(Channel, infinity))]
    end,
    [
        #{vhost => VHost, name => Name, held => length(Ages), seconds => lists:max(Ages) div 1000,
          user => proplists:get_value(user, Info), channel => proplists:get_value(name, Info),
          connection => text("~w", [proplists:get_value(connection, Info)])}
     || {resource, VHost, queue, Name} = Queue <- persisting(Unsettled, WatchFor),
        Ages <- [[age(At) || {From, _, At} <- Held, From =:= Queue]],
        Info <- [rabbit_channel:info(Channel, [user, name, connection])]
    ].

%% deliveries finds the unacknowledged messages in a channel's state, whose layout differs between releases.
deliveries({pending_ack, Tag, _, At, Queue, _}) -> [{Queue, Tag, At}];
deliveries(Tuple) when is_tuple(Tuple) -> deliveries(tuple_to_list(Tuple));
deliveries([Head | Tail]) -> deliveries(Head) ++ deliveries(Tail);
deliveries(_) -> [].

%% Depending on the release, the time of a delivery comes from either clock.
age(At) -> min(abs(os:system_time(millisecond) - At), abs(erlang:monotonic_time(millisecond) - At)).

%% broken_links omits the reasons, which can contain passwords.
broken_links() ->
    IsRunning = fun(State) -> is_tuple(State) andalso element(1, State) =:= running end,
    Shovels = [
        text("shovel ~ts", [case element(1, Shovel) of {_VHost, Name} -> Name; Name -> Name end])
     || whereis(rabbit_shovel_status) =/= undefined,
        Shovel <- rabbit_shovel_status:status(), not IsRunning(element(3, Shovel))
    ],
    Links = [
        text("federation upstream ~ts", [proplists:get_value(upstream, Link)])
     || whereis(rabbit_federation_status) =/= undefined,
        Link <- rabbit_federation_status:status(), proplists:get_value(status, Link) =/= running
    ],
    lists:usort(Shovels ++ Links).

%%% Helpers

%% concurrently pairs each element with {ok, Fun(Element)} or {error, Reason}.
concurrently(Fun, Elements, Timeout) ->
    Run = fun(Element) -> exit(try {ok, Fun(Element)} catch _:Reason -> {error, Reason} end) end,
    Workers = [{Element, spawn_monitor(fun() -> Run(Element) end)} || Element <- Elements],
    Deadline = erlang:monotonic_time(millisecond) + Timeout,
    [
        receive
            {'DOWN', Ref, _, _, {Tag, _} = Outcome} when Tag =:= ok; Tag =:= error -> {Element, Outcome};
            {'DOWN', Ref, _, _, Other} -> {Element, {error, Other}}
        after max(0, Deadline - erlang:monotonic_time(millisecond)) ->
            demonitor(Ref, [flush]),
            exit(Pid, kill),
            {Element, {error, timeout}}
        end
     || {Element, {Pid, Ref}} <- Workers
    ].

%% persisting returns the elements that Find returns both before and after a pause.
persisting(Find, Pause) ->
    case Find() of
        [] -> [];
        First -> timer:sleep(Pause), First -- (First -- Find())
    end.

list(Type) -> [Queue || Queue <- rabbit_amqqueue:list(), amqqueue:get_type(Queue) =:= Type].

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
    #{errors := Errors} = Result = inspect(#{<<"sizes">> => true}),
    [] = maps:to_list(Errors),
    [] = lists:append([maps:get(Key, Result) || Key <- [processes, missing, groups, crashed, deleted, routes]]),
    [_ | _] = [Size || #{disk := Disk, memory := Memory} = Size <- maps:get(sizes, Result), Disk > 0, Memory > 0],
    _ = rabbit_json:encode(Result),
    {ok, Queue} = rabbit_amqqueue:lookup(rabbit_misc:r(VHost, queue, Name)),
    Pid = local_process(Queue),
    true = erlang:suspend_process(Pid),
    Hung = hung_processes(50),
    true = erlang:resume_process(Pid),
    [_] = [Process || #{queue := #{name := Found}} = Process <- Hung, Found =:= Name].
