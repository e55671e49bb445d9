%% warren_fault injects and heals the faults of `warren verify` that take place inside a node.
-module(warren_fault).

-export([restore_memory_limit/1, restore_disk_limit/1, exhaust_memory/1, clock_offset/1, has_fake_clock/1,
         use_cookie/1, begin_raft_chaos/1, end_raft_chaos/1, roll_over_wal/1, force_checkpoints/1,
         stop_vhost/1, resume_vhost_reconciliation/1, crash_replicas/1, stop_raft_system/1,
         is_raft_system_running/1, self_test/1]).
-actions(all).

%% This module only exists in some series, so the self-test does not require it.
-series_specific([rabbit_chaos]).

%% The next two functions reset a limit to the node's configured value.
restore_memory_limit(_) ->
    {ok, Limit} = application:get_env(rabbit, vm_memory_high_watermark),
    ok = vm_memory_monitor:set_vm_memory_high_watermark(Limit).

restore_disk_limit(_) ->
    {ok, Limit} = application:get_env(rabbit, disk_free_limit),
    ok = rabbit_disk_monitor:set_disk_free_limit(Limit).

%% exhaust_memory returns immediately, and keeps allocating memory in the background until the kernel kills
%% the node.
exhaust_memory(_) ->
    spawn(fun() -> allocate([]) end),
    ok.

allocate(Blocks) -> allocate([binary:copy(<<1>>, 64 * 1024 * 1024) | Blocks]).

%% clock_offset returns how many milliseconds the node's clock is ahead of the host's clock.
clock_offset(_) ->
    os:system_time(millisecond) - list_to_integer(string:trim(os:cmd("env -u LD_PRELOAD date +%s%3N"))).

has_fake_clock(_) ->
    os:getenv("LD_PRELOAD") =/= false.

%% use_cookie makes the node use the cookie in a file, and drops the connections that were made with the old
%% cookie. If peers are given, it connects to them and fails unless at least one accepts, because not every
%% series reconnects automatically.
use_cookie(#{<<"file">> := File, <<"peers">> := Peers}) ->
    {ok, Cookie} = file:read_file(File),
    true = erlang:set_cookie(node(), binary_to_atom(string:trim(Cookie))),
    lists:foreach(fun erlang:disconnect_node/1, nodes()),
    Connected = [net_kernel:connect_node(binary_to_atom(Peer)) || Peer <- Peers],
    Peers =:= [] orelse lists:member(true, Connected) orelse error(no_peer_accepts_the_cookie).

%% begin_raft_chaos makes the node kill its own Raft processes periodically, and waits for the first one to
%% exit. Times are in milliseconds.
begin_raft_chaos(#{<<"interval">> := Interval, <<"timeout">> := Timeout}) ->
    monitor_raft(),
    ok = rabbit_chaos:begin_quorum_chaos(Interval),
    receive
        {'DOWN', _, _, _, _} -> ok
    after Timeout ->
        error(no_raft_process_has_exited)
    end.

%% end_raft_chaos stops the chaos, and checks that no Raft process exits for the given number of milliseconds.
end_raft_chaos(Quiet) ->
    ok = rabbit_chaos:stop(),
    monitor_raft(),
    receive
        {'DOWN', _, _, Process, Reason} -> error({raft_process_has_exited, Process, Reason})
    after Quiet ->
        ok
    end.

monitor_raft() ->
    Names = [ra_log_wal, ra_log_segment_writer | replicas()],
    [monitor(process, Pid) || Name <- Names, Pid <- [whereis(Name)], is_pid(Pid)].

replicas() -> [Name || {Name, _} <- ra_directory:list_registered(quorum_queues)].

%% roll_over_wal moves the entries of the write-ahead log into the queues' segment files.
roll_over_wal(_) ->
    #{names := #{wal := Wal}} = ra_system:fetch(quorum_queues),
    ok = ra_log_wal:force_roll_over(Wal).

%% Since version 8 of their state machine (RabbitMQ 4.3), queues only take a snapshot after many megabytes
%% have been consumed.
force_checkpoints(_) ->
    _ = [ra:cast_aux_command({Name, node()}, force_checkpoint) || rabbit_fifo:version() >= 8, Name <- replicas()],
    ok.

%% stop_vhost leaves a virtual host as RabbitMQ does when it gives up after repeated crashes. It shuts the
%% processes down in order. If it killed their supervisor, a new message store could open the files of the
%% users' classic queues while the old one is still writing to them.
stop_vhost(VHost) ->
    lists:foreach(fun pause_vhost_reconciliation/1, [node() | nodes()]),
    ok = supervisor:terminate_child(rabbit_vhost_sup_sup, vhost_supervisor(VHost)),
    false = rabbit_vhost_sup_sup:is_vhost_alive(VHost),
    ok.

%% vhost_supervisor returns the topmost supervisor of a virtual host.
vhost_supervisor(VHost) ->
    {ok, Inner} = rabbit_vhost_sup_sup:get_vhost_sup(VHost),
    [Outer] = [Pid || {_, Pid, _, _} <- supervisor:which_children(rabbit_vhost_sup_sup),
                      lists:keymember(Inner, 2, supervisor:which_children(Pid))],
    Outer.

%% During its first five minutes, a node starts the stopped virtual hosts of all nodes. Pausing that makes a
%% new cluster behave like one that has been running for a while.
pause_vhost_reconciliation(Node) ->
    case erpc:call(Node, application, get_env, [rabbit, vhost_process_reconciliation_enabled, true]) of
        true ->
            ok = erpc:call(Node, persistent_term, put, [{?MODULE, reconciliation}, paused]),
            set_vhost_reconciliation(Node, false);
        false ->
            ok
    end.

resume_vhost_reconciliation(_) ->
    _ = [set_vhost_reconciliation(Node, true)
         || Node <- [node() | nodes()], erpc:call(Node, persistent_term, erase, [{?MODULE, reconciliation}])],
    ok.

set_vhost_reconciliation(Node, Enabled) ->
    ok = erpc:call(Node, application, set_env, [rabbit, vhost_process_reconciliation_enabled, Enabled]).

%% crash_replicas kills the replicas of quorum queues on the given nodes until their supervisors give up, which
%% they do after three crashes within five seconds.
crash_replicas(#{<<"vhost">> := VHost, <<"queues">> := Queues, <<"nodes">> := Nodes}) ->
    Servers = [{server_name(VHost, Queue), binary_to_atom(Node)} || Queue <- Queues, Node <- Nodes],
    running(Servers) =/= [] orelse error(no_replica_is_running),
    kill_until_stopped(Servers, 25).

kill_until_stopped(_, 0) ->
    error(the_replicas_keep_restarting);
kill_until_stopped(Servers, Attempts) ->
    _ = [exit(Pid, kill) || Pid <- running(Servers)],
    timer:sleep(400),
    case running(Servers) of
        [] -> ok;
        _ -> kill_until_stopped(Servers, Attempts - 1)
    end.

running(Servers) ->
    [Pid || {Name, Node} <- Servers, Pid <- [erpc:call(Node, erlang, whereis, [Name])], is_pid(Pid)].

server_name(VHost, Queue) ->
    {ok, Q} = rabbit_amqqueue:lookup(rabbit_misc:r(VHost, queue, Queue)),
    {Name, _} = amqqueue:get_pid(Q),
    Name.

%% stop_raft_system leaves the node running without its quorum queues, as a disk error does.
stop_raft_system(_) ->
    ok = supervisor:terminate_child(ra_systems_sup, quorum_queues),
    false = is_raft_system_running(null),
    ok.

is_raft_system_running(_) ->
    is_pid(whereis(ra_log_wal)).

%% self_test skips the faults that would break the node.
self_test(_) ->
    case code:ensure_loaded(rabbit_chaos) of
        {module, _} ->
            [] = [{begin_quorum_chaos, 1}, {stop, 0}] -- rabbit_chaos:module_info(exports);
        {error, _} ->
            true
    end,
    ok = restore_memory_limit(null),
    ok = restore_disk_limit(null),
    [_, _, _ | _] = monitor_raft(),
    true = is_raft_system_running(null),
    true = is_pid(vhost_supervisor(<<"/">>)),
    ok = roll_over_wal(null),
    ok = force_checkpoints(null).
