%% temp_queues ties a temporary queue to its subscriber's node, and ends the queue when that node is lost. A queue is
%% temporary if it is a classic queue that is exclusive or auto-delete, and not durable.
%%
%% Since 4.2, RabbitMQ keeps the records of a lost node's temporary queues. Every publish that is routed to such a queue
%% is then rejected, and its subscriber cannot declare it again. This module deletes those records once a majority has
%% lost the node. If only RabbitMQ or a virtual host stops, the node is not lost, so each queue deletes its own record.
%%
%% The node may still be running behind a partition. Its queue processes are then orphans, to which nothing will ever be
%% routed again. When the node is back, it ends them, which cancels their consumers, and disconnects their owners.
%%
%% RabbitMQ deletes a queue's record by name, so an orphan that ends would delete its successor on another node. Here, a
%% record is only ever deleted if it still names the process.
-module(temp_queues).

-export([start/1, self_test/1]).
%% RabbitMQ calls these functions in place of its own.
-export([select_leader_and_followers/2, internal_delete/3, update/2]).
-actions([start/1]).

%% The module does not run before RabbitMQ 4.0, and only deletes queues since 4.2.
-series_specific([rabbit_khepri, rabbit_binding, {rabbit_db_queue, delete_if, 3}, {rabbit_db_queue, update, 2},
                  {rabbit_amqqueue, internal_delete, 3}, rabbit_deprecated_features]).

%% The time from a node's loss or return until the first sweep, in milliseconds. It lets a connection between nodes be
%% replaced without harm. The pauses then double up to the second value, because another node's deletion can be late.
-define(FIRST_PAUSE, 250).
-define(LONGEST_PAUSE, 60000).
%% The timeout for the other nodes and for the metadata store, in milliseconds.
-define(TIMEOUT, 1000).
%% The number of concurrent deletions. Raft writes them to disk together.
-define(AT_ONCE, 32).
-define(USER, <<?MODULE_STRING>>).

%% The argument says whether to delete the queues of a lost node.
-spec start(boolean()) -> ok.
start(Deletes) ->
    ok = warren_redirect:load(rabbit_classic_queue, [{rabbit_queue_location, select_leader_and_followers, 2}], ?MODULE),
    case Deletes of
        true ->
            Calls = [{rabbit_amqqueue, internal_delete, 3}, {rabbit_db_queue, update, 2}],
            ok = warren_redirect:load(rabbit_amqqueue_process, Calls, ?MODULE),
            warren_process:start(?MODULE, fun run/0);
        false ->
            ok
    end.

-spec is_temporary(amqqueue:amqqueue()) -> boolean().
is_temporary(Queue) ->
    amqqueue:is_classic(Queue) andalso not amqqueue:is_durable(Queue) andalso
        (amqqueue:is_auto_delete(Queue) orelse is_pid(amqqueue:get_exclusive_owner(Queue))).

%%% Placing a queue

%% RabbitMQ has only one default for the placement of all queues, and Warren sets it to spread them. A classic queue that
%% ends with its consumer or its node is exempt, unless its arguments or its policy say where it goes.
-spec select_leader_and_followers(amqqueue:amqqueue(), pos_integer()) -> {node(), [node()]}.
select_leader_and_followers(Queue, Size) ->
    Lasts = amqqueue:is_durable(Queue) andalso not amqqueue:is_auto_delete(Queue),
    Stated = [rabbit_queue_type_util:args_policy_lookup(Key, fun(Policy, _) -> Policy end, Queue)
              || Key <- [<<"queue-leader-locator">>, <<"queue-master-locator">>]],
    case {Lasts, Stated} of
        {false, [undefined, undefined]} -> {node(), []};
        _ -> rabbit_queue_location:select_leader_and_followers(Queue, Size)
    end.

%%% Deleting a record

-spec internal_delete(amqqueue:amqqueue(), binary(), term()) -> ok | {error, timeout}.
internal_delete(Queue, User, Reason) ->
    case is_temporary(Queue) andalso rabbit_khepri:is_enabled() of
        true -> delete_record(Queue, User);
        false -> rabbit_amqqueue:internal_delete(Queue, User, Reason)
    end.

%% A queue's process calls this to mark its record as stopped. Nothing starts a temporary queue again.
-spec update(rabbit_amqqueue:name(), fun((amqqueue:amqqueue()) -> amqqueue:amqqueue())) -> term().
update(Name, Change) ->
    Ended = [Queue || rabbit_khepri:is_enabled(), {ok, Queue} <- [rabbit_amqqueue:lookup(Name)],
                      is_temporary(Queue), amqqueue:get_state(Change(Queue)) =:= stopped],
    case Ended of
        [Queue] -> delete_record(amqqueue:set_pid(Queue, self()), ?USER);
        [] -> rabbit_db_queue:update(Name, Change)
    end.

-spec delete_record(amqqueue:amqqueue(), binary()) -> ok | {error, timeout}.
delete_record(Queue, User) ->
    Name = amqqueue:get_name(Queue),
    SameProcess = amqqueue:set_pid(amqqueue:pattern_match_all(), amqqueue:get_pid(Queue)),
    case rabbit_db_queue:delete_if(Name, [{if_data_matches, SameProcess, [], undefined}], false) of
        ok ->
            ok;
        {error, _} = Error ->
            Error;
        Bindings ->
            _ = rabbit_binding:process_deletions(Bindings),
            _ = rabbit_binding:notify_deletions(Bindings, User),
            _ = rabbit_core_metrics:queue_deleted(Name),
            rabbit_event:notify(queue_deleted,
                                [{name, Name}, {type, rabbit_classic_queue}, {user_who_performed_action, User}])
    end.

%%% Sweeping

-spec run() -> no_return().
run() ->
    ok = net_kernel:monitor_nodes(true),
    loop(?FIRST_PAUSE, none).

%% A sweep has a process of its own, because it can wait for long without a majority. A newer sweep replaces it.
-spec loop(pos_integer(), pid() | none) -> no_return().
loop(Pause, Sweep) ->
    receive
        {Event, _} when Event =:= nodedown; Event =:= nodeup ->
            _ = is_pid(Sweep) andalso exit(Sweep, kill),
            loop(?FIRST_PAUSE, none)
    after Pause ->
        Next = case is_pid(Sweep) andalso is_process_alive(Sweep) of
            true -> Sweep;
            false -> spawn_opt(fun sweep/0, [warren_budget:heap_limit()])
        end,
        loop(min(2 * Pause, ?LONGEST_PAUSE), Next)
    end.

%% A sweep fails if RabbitMQ stops, or if the metadata store has no majority. The next one starts over.
-spec sweep() -> term().
sweep() ->
    try
        rabbit:is_running() andalso rabbit_khepri:is_enabled() andalso begin
            Processes = queue_processes(),
            Records = classic_queues(),
            lists:foreach(fun(Node) -> delete_queues_of(Node, Records) end, lost_nodes()),
            lists:foreach(fun end_if_orphan/1, ordsets:subtract(Processes, lists:usort([Pid || {_, Pid, _} <- Records])))
        end
    catch
        _:_ -> ok
    end.

%% The result has each queue's name and process, and whether it is temporary.
-spec classic_queues() -> [{rabbit_amqqueue:name(), pid(), boolean()}].
classic_queues() ->
    [{Name, Pid, is_temporary(Queue)}
     || Name <- rabbit_amqqueue:list_names(), {ok, Queue} <- [rabbit_amqqueue:lookup(Name)],
        Pid <- [amqqueue:get_pid(Queue)], is_pid(Pid), amqqueue:is_classic(Queue)].

%%% The queues of a lost node

%% lost_nodes returns the members to which a majority, including this node, has no connection.
-spec lost_nodes() -> [node()].
lost_nodes() ->
    Members = rabbit_nodes:all(),
    case lists:partition(fun is_connected/1, Members) of
        {_, []} ->
            [];
        {Present, Absent} ->
            Views = [View || {ok, View} <- erpc:multicall(Present, erlang, nodes, [], ?TIMEOUT)],
            [Node || Node <- Absent, 2 * length([View || View <- Views, not lists:member(Node, View)]) > length(Members)]
    end.

-spec is_connected(node()) -> boolean().
is_connected(Node) -> lists:member(Node, [node() | nodes()]).

%% Every node of the majority does this, each in its own order, and skips what another node has deleted.
-spec delete_queues_of(node(), [{rabbit_amqqueue:name(), pid(), boolean()}]) -> ok.
delete_queues_of(Node, Records) ->
    Lost = lists:sort([{erlang:phash2({Name, node()}), Name, Pid} || {Name, Pid, true} <- Records, node(Pid) =:= Node]),
    _ = [logger:notice("Node ~ts is gone: deleting its ~b temporary queues", [Node, length(Lost)],
                       #{domain => [rabbitmq]}) || Lost =/= []],
    delete_concurrently(Lost, 0).

-spec delete_concurrently([{integer(), rabbit_amqqueue:name(), pid()}], non_neg_integer()) -> ok.
delete_concurrently([], 0) ->
    ok;
delete_concurrently([{_, Name, Pid} | Rest], Running) when Running < ?AT_ONCE ->
    _ = spawn_monitor(fun() ->
        [delete_record(Queue, ?USER)
         || {ok, Queue} <- [rabbit_amqqueue:lookup(Name)], amqqueue:get_pid(Queue) =:= Pid, not is_connected(node(Pid))]
    end),
    delete_concurrently(Rest, Running + 1);
delete_concurrently(Rest, Running) ->
    receive {'DOWN', _, process, _, _} -> delete_concurrently(Rest, Running - 1) end.

%%% Orphans

%% queue_processes returns the sorted processes of this node's classic queues. Each has a supervisor of its own.
-spec queue_processes() -> [pid()].
queue_processes() ->
    lists:usort([Pid || VHost <- rabbit_vhost:list_names(), rabbit_vhost_sup_sup:is_vhost_alive(VHost),
                        {ok, All} <- [rabbit_amqqueue_sup_sup:find_for_vhost(VHost)],
                        Supervisor <- children(All), Pid <- children(Supervisor)]).

-spec children(pid()) -> [pid()].
children(Supervisor) ->
    try
        [Pid || {_, Pid, _, _} <- supervisor:which_children(Supervisor), is_pid(Pid)]
    catch
        exit:_ -> []
    end.

%% A process also has no record while its queue is being declared. It only gets its storage module afterwards.
-spec end_if_orphan(pid()) -> term().
end_if_orphan(Pid) ->
    try warren_record:read_queue(Pid, [q, backing_queue]) of
        [_, undefined] -> false;
        [Queue, _] -> is_temporary(Queue) andalso not is_recorded(Queue) andalso end_orphan(Queue)
    catch
        exit:_ -> false
    end.

%% This node's copy of the metadata is only believed once it has caught up.
-spec is_recorded(amqqueue:amqqueue()) -> boolean().
is_recorded(Queue) ->
    ok = rabbit_khepri:fence(?TIMEOUT),
    case rabbit_amqqueue:lookup(amqqueue:get_name(Queue)) of
        {ok, Recorded} -> amqqueue:get_pid(Recorded) =:= amqqueue:get_pid(Queue);
        {error, not_found} -> false
    end.

%% An owner may have no consumer to cancel, and most libraries only declare their queues again after a disconnection.
-spec end_orphan(amqqueue:amqqueue()) -> term().
end_orphan(Queue) ->
    Reason = lists:flatten(io_lib:format("~ts was deleted while its node was cut off from the cluster",
                                         [rabbit_misc:rs(amqqueue:get_name(Queue))])),
    logger:notice("Ending the subscriptions, because ~ts", [Reason], #{domain => [rabbitmq]}),
    Owner = amqqueue:get_exclusive_owner(Queue),
    spawn(fun() ->
        _ = is_pid(Owner) andalso rabbit_connection_tracking:close_connections(connections_of(Owner), Reason, 0),
        catch gen_server2:call(amqqueue:get_pid(Queue), {delete, false, false, ?USER}, infinity)
    end).

-spec connections_of(pid()) -> [tuple()].
connections_of(Owner) ->
    [Connection || Connection <- rabbit_connection_tracking:list_on_node(node()),
                   lists:member(Owner, tuple_to_list(Connection))].

%%% Self-test

-spec self_test(map()) -> term().
self_test(_) ->
    {ok, Version} = application:get_key(rabbit, vsn),
    case [list_to_integer(Part) || Part <- lists:sublist(string:split(Version, ".", all), 2)] of
        [3, _] -> ok;
        [4, Minor] when Minor < 2 -> ok = start(false), {ok, 0} = delete(declare());
        _ -> ok = start(true), test_deletion(), test_stop()
    end.

%% An orphan is either ended by a sweep, or ends by itself, as when its last consumer leaves.
-spec test_deletion() -> term().
test_deletion() ->
    warren_self_test:await(fun() -> is_pid(whereis(?MODULE)) end),
    exit(whereis(?MODULE), shutdown),
    [] = lost_nodes(),
    [] = connections_of(self()),
    test_orphan(fun(_) -> sweep() end),
    test_orphan(fun(Pid) -> gen_server2:cast(Pid, delete_immediately) end),
    {ok, 0} = delete(declare()).

%% The record is deleted as by a majority, and the name is declared again. The orphan must end, and its successor must not.
-spec test_orphan(fun((pid()) -> term())) -> ok.
test_orphan(End) ->
    Orphan = declare(),
    true = lists:member(amqqueue:get_pid(Orphan), queue_processes()),
    false = end_if_orphan(amqqueue:get_pid(Orphan)),
    ok = delete_record(Orphan, ?USER),
    {error, not_found} = rabbit_amqqueue:lookup(amqqueue:get_name(Orphan)),

    Successor = amqqueue:set_pid(Orphan, self()),
    _ = rabbit_amqqueue:store_queue(Successor),
    _ = End(amqqueue:get_pid(Orphan)),
    warren_self_test:await(fun() -> not is_process_alive(amqqueue:get_pid(Orphan)) end),
    true = is_recorded(Successor),
    ok = delete_record(Successor, ?USER).

-spec test_stop() -> term().
test_stop() ->
    Queue = declare(),
    exit(amqqueue:get_pid(Queue), shutdown),
    warren_self_test:await(fun() -> rabbit_amqqueue:lookup(amqqueue:get_name(Queue)) =:= {error, not_found} end).

%% A stack can deny queues that are neither durable nor exclusive.
-spec declare() -> amqqueue:amqqueue().
declare() ->
    Name = rabbit_misc:r(<<"/">>, queue, <<"temporary">>),
    Owner = case rabbit_deprecated_features:is_permitted(transient_nonexcl_queues) of
        true -> none;
        false -> self()
    end,
    {new, Queue} = rabbit_amqqueue:declare(Name, false, true, [{<<"x-queue-type">>, longstr, <<"classic">>}], Owner, ?USER),
    Queue.

-spec delete(amqqueue:amqqueue()) -> {ok, non_neg_integer()}.
delete(Queue) -> rabbit_amqqueue:delete(Queue, false, false, ?USER).
