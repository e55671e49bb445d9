%% prompt_election makes each Raft group (a queue or the metadata store) elect a new leader as soon as the
%% node of its leader goes down.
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
%% The groups that the whole cluster depends on: the metadata store and the stream coordinator.
-define(SYSTEM_GROUPS, [rabbitmq_metadata, rabbit_stream_coordinator]).

-spec start(null) -> pid().
start(_) -> warren_process:start(?MODULE, fun() -> watch_nodes([]) end, fun() -> watch_nodes(nodes()) end).

%% Back lists the nodes that may have come back while the process was not running. The groups of a node that
%% went down during that time are left to Raft's timers.
watch_nodes(Back) ->
    ok = net_kernel:monitor_nodes(true),
    _ = [self() ! {nodeup, Node} || Node <- Back],
    loop([], 0).

loop([{Rank, Group, Gone} | Waiting], Running) when Running < ?AT_ONCE ->
    spawn_monitor(fun() -> attend(Group, Gone, Rank, [], Rank * ?TURN, ?LOOKS) end),
    loop(Waiting, Running + 1);
loop(Waiting, Running) ->
    receive
        {nodedown, Node} ->
            loop(system_groups_first(Waiting ++ orphans(Node)), Running);
        {nodeup, Node} ->
            spawn(fun() -> resume_following(Node) end),
            loop(Waiting, Running);
        {'DOWN', _, process, _, _} ->
            loop(Waiting, Running - 1);
        _ ->
            loop(Waiting, Running)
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
    Orphans = lists:sort([
        {rank(Group, Members), Group, Gone}
     || {Group, Leader, Members} <- groups(),
        is_list(Members),
        is_lost(Leader, Gone),
        lists:keymember(Gone, 2, Members),
        lists:keymember(node(), 2, Members)
    ]),
    _ = [defer({Group, node()}, Gone) || {_, Group, _} <- Orphans],
    case [Group || {0, Group, _} <- Orphans] of
        [] ->
            ok;
        First ->
            logger:notice("Node ~ts is gone: calling an election in ~b of the Raft groups that it led",
                [Gone, length(First)], #{domain => [rabbitmq]})
    end,
    Orphans.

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
    [Member || {_, Node} = Member <- Members, lists:member(Node, [node() | nodes()])].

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
