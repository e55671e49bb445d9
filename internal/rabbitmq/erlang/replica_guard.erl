%% replica_guard keeps a replica of a quorum queue from starting if it has lost its data.
%%
%% Whenever RabbitMQ recovers a node's queues, it replaces each missing replica with an empty voter. It does so at
%% a boot, after a drain, and when a virtual host or a Raft system restarts. That voter has forgotten what it has
%% confirmed, so it can elect an outdated leader, which then erases the messages of the healthy replicas.
%%
%% Before RabbitMQ boots, this module therefore puts itself in front of the call that restarts a replica, and makes
%% that call fail if data is missing. The node and its other queues start normally. node_repair rebuilds the
%% replica as soon as that is safe.
%%
%% A replica whose queue was declared while the node was down has no data either, but it has forgotten nothing. To
%% tell the two apart, the module keeps a ledger: a directory with one file for each replica that has run on the
%% node. It works in RabbitMQ 3.10 and later.
-module(replica_guard).

-export([install/1, start/1, data/1, recorded_uid/2, is_held/1, release/1, self_test/1]).
-actions([install/1, start/1]).
%% These functions are the targets of the redirected calls.
-export([restart_server/2, restart_server/3, init/1, recover/1]).

%% These modules and functions only exist in some series, so the self-test does not require them.
-series_specific([mnesia]).

-define(SYSTEM, quorum_queues).
%% This file is in the ledger once the ledger has seen a whole boot, and so lists all replicas.
-define(COMPLETE, "complete").
%% This file in a replica's directory says that a part of its log is gone. init/1 and integrity.go create it.
-define(TRUNCATED, "warren-truncated").
%% The time between two removals of obsolete entries from the ledger, in seconds.
-define(PRUNE_INTERVAL, 600).

%% The data of a replica is truncated if it still has files, but a part of its log may be missing.
-type data() :: {intact, UID :: binary()} | truncated | missing.
%% An entry of the ledger says whether the replica was last started or held back.
-type entry() :: {started | held, UID :: binary() | unknown}.

%%% Guarding

%% install must be called before RabbitMQ boots. Its argument is the directory of the ledger.
-spec install(binary()) -> ok.
install(Ledger) ->
    persistent_term:put(?MODULE, Ledger),
    _ = file:make_dir(Ledger), % It may exist. Without it, every replica without data is held back.
    ok = warren_redirect:load(rabbit_quorum_queue, [{ra, restart_server, 2}, {ra, restart_server, 3}], ?MODULE),
    ok = warren_redirect:load(ra_server_proc, [{ra_server, init, 1}, {ra_server, recover, 1}], ?MODULE).

%% RabbitMQ leaves a replica stopped after an error that it does not know.
-spec restart_server(atom(), ra:server_id(), map()) -> ok | {error, term()}.
restart_server(System, {Server, _} = ID, #{ra_event_formatter := {_, _, [Name]}} = Config) ->
    case is_pid(whereis(Server)) orelse may_start(Server, Name) of
        true ->
            ra:restart_server(System, ID, Config);
        false ->
            warn_of_loss(Name),
            {error, replica_has_lost_data}
    end.

%% RabbitMQ 3.10 calls this variant after a drain. It never creates a replica.
-spec restart_server(atom(), ra:server_id()) -> ok | {error, term()}.
restart_server(System, {Server, _} = ID) ->
    case is_held(Server) of
        true -> {error, replica_has_lost_data};
        false -> ra:restart_server(System, ID)
    end.

-spec warn_of_loss(rabbit_amqqueue:name()) -> ok.
warn_of_loss(Name) ->
    logger:warning("This node has lost data of ~ts. Its replica stays stopped, so that it cannot vote, "
                   "and is rebuilt once the other replicas have a leader and a majority.",
                   [rabbit_misc:rs(Name)], #{domain => [rabbitmq]}).

-spec may_start(atom(), rabbit_amqqueue:name()) -> boolean().
may_start(Server, Name) ->
    case stored_data(Server) of
        {intact, _} -> true;
        Damage -> lists:all(fun(Queue) -> may_start_damaged(Server, Queue, Damage) end, durable_queue(Name))
    end.

%% Of two replicas, the other has every confirmed message, and no election succeeds without it.
-spec may_start_damaged(atom(), amqqueue:amqqueue(), truncated | missing) -> boolean().
may_start_damaged(Server, Queue, Damage) ->
    UID = recorded_uid(Queue, unknown),
    IsHarmless = length(rabbit_amqqueue:get_quorum_nodes(Queue)) =< 2 orelse
        Damage =:= missing andalso has_never_run(Server, UID),
    case IsHarmless of
        true -> remove_mark(Server);
        false -> write_entry(Server, {held, UID})
    end,
    IsHarmless.

-spec remove_mark(atom()) -> ok.
remove_mark(Server) ->
    _ = [file:delete(filename:join(directory(UID), ?TRUNCATED))
         || UID <- [ra_directory:uid_of(?SYSTEM, Server)], is_binary(UID)],
    ok.

%% While a node with Mnesia boots, its queues may only be in the table of durable queues.
-spec durable_queue(rabbit_amqqueue:name()) -> [amqqueue:amqqueue()].
durable_queue(Name) ->
    case {rabbit_amqqueue:lookup(Name), ets:whereis(rabbit_durable_queue)} of
        {{ok, Queue}, _} -> [Queue];
        {_, undefined} -> [];
        {_, _} -> mnesia:dirty_read(rabbit_durable_queue, Name)
    end.

%% init runs in the process of every Raft member, and opens its log. Ra refuses a log whose beginning is missing.
%% That is what remains of a busy queue without its segments, because its latest entries are in the write-ahead log.
-spec init(ra_server:ra_server_config()) -> ra_server:ra_server_state().
init(#{system_config := #{name := ?SYSTEM}, id := {Server, _}, uid := UID,
       ra_event_formatter := {_, _, [Name]}} = Config) ->
    try
        ra_server:init(without_negative_limit(Config))
    catch
        exit:{corrupt_log, _, _} = Gap:Stack ->
            _ = file:write_file(filename:join(directory(UID), ?TRUNCATED), <<>>), % The next start tries again.
            write_entry(Server, {held, UID}),
            warn_of_loss(Name),
            erlang:raise(exit, Gap, Stack)
    end;
init(Config) ->
    ra_server:init(Config).

%% RabbitMQ 4.0 only understands a delivery limit of -1 as "no limit" in the command that follows a declaration. A
%% queue that starts again with empty replicas lacks that command, and would drop every message that is returned.
-spec without_negative_limit(ra_server:ra_server_config()) -> ra_server:ra_server_config().
without_negative_limit(#{machine := {module, Module, #{delivery_limit := Limit} = Settings}} = Config) when Limit < 0 ->
    Config#{machine := {module, Module, Settings#{delivery_limit := undefined}}};
without_negative_limit(Config) ->
    Config.

%% recover runs in the process of every Raft member, after it has created its files and before it first votes or
%% confirms anything.
-spec recover(ra_server:ra_server_state()) -> ra_server:ra_server_state().
recover(State) ->
    {Server, _} = ra_server:id(State),
    UID = ra_server:uid(State),
    #{name := System, names := Names} = ra_server:system_config(State),
    _ = System =:= ?SYSTEM andalso read_entry(Server) =/= {started, UID} andalso record_start(Server, UID, Names),
    ra_server:recover(State).

%% Ra saves its table of replicas half a second after a change. If the node were killed before then, it would no
%% longer find a new replica, and would lose the messages that the replica has confirmed.
-spec record_start(atom(), binary(), map()) -> ok.
record_start(Server, UID, #{directory_rev := Table}) ->
    _ = dets:sync(Table), % A failing disk stops the replica soon enough.
    write_entry(Server, {started, UID}).

%% release starts a replica regardless of its data. A missing replica starts with an empty log. The agents of
%% several nodes can ask for that at once.
-spec release(amqqueue:amqqueue()) -> ok.
release(Queue) ->
    {Server, _} = amqqueue:get_pid(Queue),
    Once = fun() -> is_pid(whereis(Server)) orelse release(Server, Queue) end,
    true = global:trans({{?MODULE, Server}, self()}, Once, [node()]),
    ok.

-spec release(atom(), amqqueue:amqqueue()) -> boolean().
release(Server, Queue) ->
    {resource, VHost, queue, _} = Name = amqqueue:get_name(Queue),
    logger:warning("Every replica of ~ts has lost data. Starting this replica with what it has left.",
                   [rabbit_misc:rs(Name)], #{domain => [rabbitmq]}),
    case data(Queue) of
        missing -> forget(Server);
        _ -> remove_mark(Server)
    end,
    _ = file:delete(entry_path(Server)), % There may be no entry.
    {Started, _} = rabbit_quorum_queue:recover(VHost, [Queue]),
    %% A replica that is held back gets another attempt.
    _ = Started =:= [] andalso write_entry(Server, {held, recorded_uid(Queue, unknown)}),
    Started =/= [].

%% In RabbitMQ 3.10, Ra keeps the name of a deleted replica that has not run since the boot.
-spec forget(atom()) -> ok.
forget(Server) ->
    _ = [ok = ra:force_delete_server(?SYSTEM, {Server, node()}) || is_binary(ra_directory:uid_of(?SYSTEM, Server))],
    #{names := #{directory_rev := Table}} = ra_system:fetch(?SYSTEM),
    dets:delete(Table, Server).

%%% Examining a replica's files

%% data describes the local replica of a queue. Files of an earlier queue with the same name do not count.
-spec data(amqqueue:amqqueue()) -> data().
data(Queue) ->
    {Server, _} = amqqueue:get_pid(Queue),
    UID = ra_directory:uid_of(?SYSTEM, Server),
    case recorded_uid(Queue, UID) of
        UID -> stored_data(Server);
        _ -> missing
    end.

%% Only RabbitMQ 4.3 and later record the UIDs of a queue's replicas.
-spec recorded_uid(amqqueue:amqqueue(), Default) -> binary() | Default.
recorded_uid(Queue, Default) ->
    case amqqueue:get_type_state(Queue) of
        #{nodes := #{} = UIDs} -> maps:get(node(), UIDs, Default);
        _ -> Default
    end.

-spec stored_data(atom()) -> data().
stored_data(Server) ->
    case ra_directory:uid_of(?SYSTEM, Server) of
        undefined -> missing;
        UID -> stored_data(UID, prim_file:list_dir(directory(UID)))
    end.

-spec stored_data(binary(), {ok, [file:filename()]} | {error, term()}) -> data().
stored_data(UID, {ok, Files}) ->
    case {lists:member("config", Files) andalso not has_lost_log(UID, Files), lists:member(?TRUNCATED, Files)} of
        {false, _} -> missing;
        {true, true} -> truncated;
        {true, false} -> {intact, UID}
    end;
stored_data(_, {error, enoent}) ->
    missing;
stored_data(UID, {error, _}) ->
    {intact, UID}. % A directory that cannot be read may still have its files.

%% When a Raft system starts, it moves the write-ahead log into segments. Until a replica has started since then,
%% every entry that it has applied is therefore in a segment or a snapshot.
-spec has_lost_log(binary(), [file:filename()]) -> boolean().
has_lost_log(UID, Files) ->
    #{names := #{log_meta := Meta, segment_writer := Writer}} = ra_system:fetch(?SYSTEM),
    Directory = directory(UID),
    not lists:any(fun(File) -> lists:suffix(".segment", File) end, Files) andalso
        ra_directory:where_is(?SYSTEM, UID) =:= undefined andalso
        ra_log_meta:fetch(Meta, UID, last_applied, 0) > 0 andalso
        filelib:wildcard("snapshots/*", Directory) =:= [] andalso
        ra_log_segment_writer:await(Writer) =:= ok andalso
        filelib:wildcard("*.segment", Directory) =:= [].

-spec directory(binary()) -> file:filename().
directory(UID) -> unicode:characters_to_list(ra_env:server_data_dir(?SYSTEM, UID)).

%%% The ledger

%% start marks the ledger as complete, and keeps removing the entries of replicas that no longer exist. It is
%% called when the node has booted.
-spec start(binary()) -> ok.
start(Ledger) ->
    _ = file:write_file(filename:join(Ledger, ?COMPLETE), <<>>), % An incomplete ledger is safe.
    warren_process:start(?MODULE, fun Loop() ->
        timer:sleep(timer:seconds(?PRUNE_INTERVAL)),
        _ = rabbit:is_running() andalso warren_budget:run(fun() -> prune(os:system_time(second) - 60) end),
        Loop()
    end).

%% prune keeps the entries that were written after the given time, because their replicas may be new.
-spec prune(integer()) -> ok.
prune(Before) ->
    Members = [element(1, amqqueue:get_pid(Queue)) || Queue <- warren_budget:local_quorum_queues()],
    Registered = [Server || {Server, _} <- ra_directory:list_registered(?SYSTEM)],
    {ok, Files} = file:list_dir(ledger()),
    _ = [file:delete(Path)
         || File <- Files -- [?COMPLETE | [entry_name(Server) || Server <- Members ++ Registered]],
            Path <- [filename:join(ledger(), File)],
            {ok, Info} <- [file:read_file_info(Path, [raw, {time, posix}])],
            modified(Info) < Before],
    ok.

%% modified accesses the field by position, because not every image includes Erlang's header files.
-spec modified(file:file_info()) -> integer().
modified(Info) -> element(6, Info).

%% has_never_run returns true if the ledger proves that the replica with the given UID is new to this node.
-spec has_never_run(atom(), binary() | unknown) -> boolean().
has_never_run(Server, UID) ->
    case read_entry(Server) of
        none -> filelib:is_file(filename:join(ledger(), ?COMPLETE));
        {_, Recorded} -> is_binary(Recorded) andalso is_binary(UID) andalso Recorded =/= UID
    end.

%% is_held returns true if this module has kept a replica from starting.
-spec is_held(atom()) -> boolean().
is_held(Server) ->
    case persistent_term:get(?MODULE, none) =/= none andalso read_entry(Server) of
        {held, _} -> true;
        _ -> false
    end.

-spec read_entry(atom()) -> entry() | none.
read_entry(Server) ->
    case prim_file:read_file(entry_path(Server)) of
        {ok, <<"started ", UID/binary>>} when UID =/= <<>> -> {started, UID};
        {ok, <<"held ">>} -> {held, unknown};
        {ok, <<"held ", UID/binary>>} -> {held, UID};
        {error, enoent} -> none;
        _ -> {started, unknown}
    end.

%% A ledger that misses an entry is no longer complete.
-spec write_entry(atom(), entry()) -> ok.
write_entry(Server, {State, UID}) ->
    Text = [atom_to_binary(State), " " | [UID || is_binary(UID)]],
    _ = file:write_file(entry_path(Server), Text, [raw]) =:= ok orelse file:delete(filename:join(ledger(), ?COMPLETE)),
    ok.

-spec entry_path(atom()) -> file:filename_all().
entry_path(Server) -> filename:join(ledger(), entry_name(Server)).

%% The name of a replica can be too long for a file, and can contain any character.
-spec entry_name(atom()) -> string().
entry_name(Server) -> integer_to_list(binary:decode_unsigned(erlang:md5(atom_to_binary(Server))), 16).

-spec ledger() -> binary().
ledger() -> persistent_term:get(?MODULE).

%%% Self-test

-spec self_test(map()) -> ok.
self_test(_) ->
    Ledger = <<"/dev/shm/warren-ledger">>,
    ok = install(Ledger),
    ok = start(Ledger),
    #{<<"vhost">> := VHost, <<"name">> := Name} = warren_self_test:declare(<<"guarded">>, quorum, []),
    {ok, Queue} = rabbit_amqqueue:lookup(rabbit_misc:r(VHost, queue, Name)),
    {Server, _} = ID = amqqueue:get_pid(Queue),
    {ok, _, _} = ra:members(ID, 30000),
    {intact, UID} = data(Queue),
    {started, UID} = read_entry(Server),

    ok = ra:force_delete_server(?SYSTEM, ID),
    missing = data(Queue),
    ok = prune(os:system_time(second) + 60),
    false = has_never_run(Server, UID),
    Members = [node(), rabbit@absent1, rabbit@absent2],
    false = may_start_damaged(Server, amqqueue:set_type_state(Queue, #{nodes => Members}), missing),
    true = is_held(Server),

    ok = release(Queue),
    ok = ra:trigger_election(ID),
    {ok, _, _} = ra:members(ID, 30000),
    false = is_held(Server),
    {ok, _} = rabbit_amqqueue:delete(Queue, false, false, <<"warren">>),
    ok.
