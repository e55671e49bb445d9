%% prompt_election makes each Raft group (a queue or the metadata store) elect a new leader as soon as the
%% node of its leader goes down, or has been silent for a second.
%%
%% A silent node stays connected, and keeps its clients. If it was only pausing, it has lost nothing but its
%% leaders. Leaders can therefore move much sooner than it is safe to disconnect a node.
%%
%% Raft relies on timers. A follower waits for a random 0.1 to 0.6 s before it starts an election, and for
%% up to 6 s more if that election has no winner. An election fails if the candidate is missing the latest
%% entries, or if two candidates split the vote, which always happens to some of a thousand groups. Shorter
%% timers do not help: with thousands of groups, elections are then restarted faster than they can finish.
%%
%% This module is paced by the members' responses instead of by timers, so it slows down when the nodes do.
%% Every node computes the same order for a group's members. The first member starts an election
%% immediately. The others take turns if all members have responded several times and nothing has changed. A
%% node only starts an election for its own member, only if it has lost the leader itself, and only for a
%% limited number of groups at a time. The voting itself is left to Raft.
%%
%% If the leader's node comes back before an election has started, the module makes sure that the followers
%% forward requests to that leader again.
%%
%% Each node starts this module after booting, unless the module has failed the self-test. Without it,
%% failover takes as long as Raft's timers.
-module(prompt_election).

-export([start/1, self_test/1]).
-actions([start/1]).

%% The number of groups that a node handles at a time. A single process writes the votes of all groups to
%% disk in batches, and this number keeps it busy. With more groups, candidates time out before their votes
%% are written.
-define(AT_ONCE, 128).
%% The number of polls in one member's turn, and the time between polls in milliseconds. A poll is a round
%% trip to every member, through the same mailbox as its votes. An election that can be won makes progress
%% within two polls.
-define(TURN, 4).
-define(INTERVAL, 10).
%% The number of polls after which a group is left to Raft's timers. This limits the number of additional
%% elections.
-define(LOOKS, 30).
%% The timeout for a member's response, in milliseconds.
-define(PATIENCE, 5000).
%% How often to check whether anything has arrived from each node, in milliseconds, and the number of checks
%% after which a node counts as silent. Counting checks instead of time keeps this node from blaming the others
%% for a pause of its own.
-define(LISTEN_INTERVAL, 100).
-define(SILENT_CHECKS, 10).
%% The groups that the whole cluster depends on: the metadata store and the stream coordinator.
-define(SYSTEM_GROUPS, [rabbitmq_metadata, rabbit_stream_coordinator]).

-spec start(null) -> pid().
start(_) -> warren_process:start(?MODULE, fun() -> watch_nodes([]) end, fun() -> watch_nodes(nodes()) end).

%% Back lists the nodes that may have come back while the process was not running. The groups of a node that
%% went down during that time are left to Raft's timers.
watch_nodes(Back) ->
    ok = net_kernel:monitor_nodes(true),
    _ = [self() ! {nodeup, Node} || Node <- Back],
    Self = self(),
    _ = spawn_opt(fun() -> listen(Self, #{}) end, [link, {priority, high}]),
    loop([], #{}).

%% Running maps the monitor of each process that attends to a group to that group and the node that it has lost.
loop([{Rank, Group, Gone} | Waiting], Running) when map_size(Running) < ?AT_ONCE ->
    {_, Monitor} = spawn_monitor(fun() -> attend(Group, Gone, Rank, [], Rank * ?TURN, ?LOOKS) end),
    loop(Waiting, Running#{Monitor => {Group, Gone}});
loop(Waiting, Running) ->
    receive
        {silent, Node} ->
            loop(schedule(orphans(Node), Node, Waiting, Running), Running);
        {nodedown, Node} ->
            Orphans = orphans(Node),
            _ = [defer({Group, node()}, Node) || {_, Group, _} <- Orphans],
            loop(schedule(Orphans, Node, Waiting, Running), Running);
        {nodeup, Node} ->
            spawn(fun() -> resume_following(Node) end),
            loop(Waiting, Running);
        {'DOWN', Monitor, process, _, _} ->
            loop(Waiting, maps:remove(Monitor, Running));
        _ ->
            loop(Waiting, Running)
    end.

%% schedule adds the groups that have lost their leader on the node Gone to those that are waiting. A node that
%% goes down was usually silent first, so some of them are already known.
-spec schedule([tuple()], node(), [tuple()], #{reference() => {atom(), node()}}) -> [tuple()].
schedule(Orphans, Gone, Waiting, Running) ->
    Attended = maps:values(Running),
    New = [Orphan || {_, Group, _} = Orphan <- Orphans, not lists:member({Group, Gone}, Attended)],
    _ = [logger:notice("Node ~ts does not respond: calling an election in ~b of the Raft groups that it led",
                       [Gone, First], #{domain => [rabbitmq]})
         || First <- [length([Group || {0, Group, _} <- New])], First > 0],
    system_groups_first([Other || {_, _, Node} = Other <- Waiting, Node =/= Gone] ++ New).

%% listen reports each node that falls silent. Before has each node's count of packets, and the number of checks
%% for which it has stood still. Any packet is a sign of life, so a node that is merely busy is not silent.
-spec listen(pid(), #{node() => {term(), non_neg_integer()}}) -> no_return().
listen(Owner, Before) ->
    timer:sleep(?LISTEN_INTERVAL),
    Now = maps:from_list([{Node, hear(Node, maps:get(Node, Before, none))} || Node <- nodes()]),
    _ = [persistent_term:put({?MODULE, silent, Node}, Checks >= ?SILENT_CHECKS)
         || {Node, {_, Checks}} <- maps:to_list(Now)],
    _ = [Owner ! {silent, Node} || {Node, {_, ?SILENT_CHECKS}} <- maps:to_list(Now)],
    listen(Owner, Now).

%% A quiet node is asked to spawn a process, to which its runtime replies even if its processes are waiting for
%% the CPU. The request has its own process, because a congested connection suspends the sender.
-spec hear(node(), {term(), non_neg_integer()} | none) -> {term(), non_neg_integer()}.
hear(Node, Before) ->
    case {net_kernel:node_info(Node, in), Before} of
        {{ok, Packets}, {Packets, Checks}} ->
            _ = [spawn(fun() -> spawn_request(Node, erlang, node, []) end) || Checks =:= 1],
            {Packets, Checks + 1};
        {{ok, Packets}, _} ->
            {Packets, 0};
        _ ->
            {none, 0}
    end.

%% system_groups_first moves the system groups ahead of the queues, whose order it keeps. The new leader of a
%% queue records itself in the metadata store, and clients that reconnect need the store for their
%% declarations, so the store must not wait behind thousands of queues.
system_groups_first(Waiting) ->
    {System, Queues} = lists:partition(fun({_, Group, _}) -> lists:member(Group, ?SYSTEM_GROUPS) end, Waiting),
    System ++ Queues.

%% orphans returns the groups whose leader was on the node Gone, sorted so that the groups in which this
%% node has the first turn come first.
orphans(Gone) ->
    lists:sort([
        {rank(Group, Members), Group, Gone}
     || {Group, Leader, Members} <- groups(),
        is_list(Members),
        is_lost(Leader, Gone),
        lists:keymember(Gone, 2, Members),
        lists:keymember(node(), 2, Members)
    ]).

%% defer switches a follower from Raft's short election timer to the long one, as if its leader were only
%% suspected by the failure detector. With short timers, all elections would start at once, and a busy node
%% would not manage to vote before they were restarted.
defer(Member, Gone) ->
    Member ! {node_event, Gone, up},
    Member ! {node_event, Gone, down}.

%% resume_following makes this node's followers monitor their leaders on the node Back again.
%%
%% A follower drops that monitor when the connection is lost, and cancels its election timer when the node is
%% back. Until it processes its next Raft message, it holds all requests instead of forwarding them. The
%% leader of an idle group sends no messages, so a node that joins through this node, for example, would wait
%% indefinitely. Any request that the follower does not know has the same effect as a Raft message. If the
%% leader no longer exists, the new monitor reports that, and the follower starts an election.
resume_following(Back) ->
    [remind({Group, node()}) || {Group, {_, Node}, _} <- groups(), Node =:= Back].

remind(Follower) ->
    gen_statem:send_request(Follower, warren_resume_following).

%% rank returns the number of members whose turn comes before this node's. The order differs between groups,
%% so that no single node gets all the leaders.
rank(Group, Members) ->
    Place = fun(Node) -> {erlang:phash2({Group, Node}), Node} end,
    length([Node || {_, Node} <- present(Members), Place(Node) < Place(node())]).

%% attend polls a group until it has a leader. Before lists the members that were in an election at the
%% previous poll. Wait is the number of polls without a change that remain until this node's turn.
attend(_, _, _, _, _, 0) ->
    ok;
attend(Group, Gone, Rank, Before, Wait, Looks) ->
    case look(Group, Gone) of
        {leaderless, Own, States} ->
            Electing = [State || {_, Name} = State <- States, Name =:= pre_vote orelse Name =:= candidate],
            Next =
                if
                    Electing =/= Before ->
                        (Rank + 1) * ?TURN;
                    Wait > 0 ->
                        Wait - 1;
                    true ->
                        %% Send the same event as Raft's own timer. Unlike ra:trigger_election, this also
                        %% ends a split vote. It is sent as a request because a member that has won in the
                        %% meantime responds with an error, whereas a cast would crash it.
                        _ = gen_statem:send_request(Own, election_timeout),
                        length(States) * ?TURN
                end,
            timer:sleep(?INTERVAL),
            attend(Group, Gone, Rank, Electing, Next, Looks - 1);
        _ ->
            ok
    end.

%% look polls the state of a group's members. The group is leaderless if a majority responds and none of
%% them is the leader.
look(Group, Gone) ->
    case lost_members(Group, Gone) of
        [] ->
            settled;
        Members ->
            %% The local member is polled last, so that its state is current if it has to start an election.
            {Own, Others} = lists:partition(fun({_, Node}) -> Node =:= node() end, present(Members)),
            States = [{M, State} || M <- Others ++ Own, {pong, State} <- [ping(M)]],
            Led = lists:keymember(leader, 2, States) orelse lost_members(Group, Gone) =:= [],
            case Own of
                [Server] when not Led, 2 * length(States) > length(Members) -> {leaderless, Server, States};
                _ -> settled
            end
    end.

ping(Member) ->
    try
        ra_server_proc:ping(Member, ?PATIENCE)
    catch
        exit:_ -> timeout
    end.

%% lost_members returns the members of a group, or an empty list if this node already knows of a new leader.
lost_members(Group, Gone) ->
    [M || {_, Leader, Members} <- ets:lookup(ra_leaderboard, Group), is_lost(Leader, Gone), M <- Members].

is_lost({_, Node}, Gone) -> Node =:= Gone;
is_lost(_, _) -> true.

present(Members) ->
    [Member || {_, Node} = Member <- Members, lists:member(Node, [node() | nodes()]),
               not persistent_term:get({?MODULE, silent, Node}, false)].

%% groups returns the name, leader and members of every Raft group. The list is empty while Ra is not
%% running.
groups() ->
    try
        ets:tab2list(ra_leaderboard)
    catch
        error:badarg -> []
    end.

%% A single node has no followers. The self-test therefore creates a Raft group whose other member is
%% absent, so that the local member stays a follower. It then checks that this module's messages make that
%% member start an election.
self_test(#{quorum := #{<<"vhost">> := VHost, <<"name">> := Name}}) ->
    {ok, Queue} = rabbit_amqqueue:lookup(rabbit_misc:r(VHost, queue, Name)),
    {Group, _} = Leader = amqqueue:get_pid(Queue),
    {Group, Leader, [Leader]} = lists:keyfind(Group, 1, groups()),
    [Leader] = lost_members(Group, node()),
    {pong, leader} = ping(Leader),
    {none, 0} = hear('rabbit@absent', none),
    [{1, rabbitmq_metadata, _}, {0, Group, _}] =
        system_groups_first([{0, Group, node()}, {1, rabbitmq_metadata, node()}]),
    Follower = {warren_follower, node()},
    Absent = 'rabbit@absent',
    Machine = {simple, fun(_, State) -> State end, none},
    ok = ra:start_server(quorum_queues, warren_follower, Follower, Machine, [Follower, {warren_follower, Absent}]),
    {pong, follower} = ping(Follower),
    _ = remind(Follower),
    {pong, follower} = ping(Follower),
    defer(Follower, Absent),
    _ = gen_statem:send_request(Follower, election_timeout),
    {pong, pre_vote} = ping(Follower),
    ok = ra:force_delete_server(quorum_queues, Follower).
