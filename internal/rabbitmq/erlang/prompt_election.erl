%% prompt_election gets each Raft group (a queue, or the metadata store) a new leader as soon as the node of its
%% leader is gone.
%%
%% Raft goes by the clock. A follower waits for a random 0.1 to 0.6 s before it calls an election, and if nobody
%% wins, it waits for up to 6 s. That happens whenever the caller lacks the last entries, and when two call at
%% once and split the vote, as some of a thousand groups always do. Shorter timers are no cure: with thousands
%% of groups, elections are then repeated faster than they can end.
%%
%% This module goes by the members' answers instead, so it slows down with the nodes. Every node works out the
%% same order of a group's members. The first calls an election at once. The others call one in turn, if all
%% have answered several times and nothing has changed. A node calls only for its own member, only when it has
%% lost the leader itself, and for few groups at a time. Votes remain Raft's own.
%%
%% Each node starts this module when it has booted, unless it has failed the self-test. Without it, failover takes as
%% long as Raft's timers.
-module(prompt_election).

-export([start/1, self_test/1]).

%% How many groups a node attends to at a time. One process writes the votes of all groups to the disk, in batches.
%% This keeps it busy. With more, candidates give up before their votes are written.
-define(AT_ONCE, 128).
%% How many looks a turn lasts, and the milliseconds between two. A look is a round trip to every member, through
%% the mailbox in which its votes wait. An election that can be won makes progress within two.
-define(TURN, 4).
-define(INTERVAL, 10).
%% After so many looks, a group is left to Raft's timers. This bounds the elections that the module adds.
-define(LOOKS, 30).
%% Milliseconds that a member has to answer.
-define(PATIENCE, 5000).

-spec start(null) -> pid().
start(_) ->
    %% Not linked to any process, so that none ends with it.
    spawn(fun() ->
        true = register(?MODULE, self()),
        ok = net_kernel:monitor_nodes(true),
        loop([], 0)
    end).

loop([{Rank, Group, Gone} | Waiting], Running) when Running < ?AT_ONCE ->
    spawn_monitor(fun() -> attend(Group, Gone, Rank, [], Rank * ?TURN, ?LOOKS) end),
    loop(Waiting, Running + 1);
loop(Waiting, Running) ->
    receive
        {nodedown, Node} -> loop(Waiting ++ orphans(Node), Running);
        {'DOWN', _, process, _, _} -> loop(Waiting, Running - 1);
        _ -> loop(Waiting, Running)
    end.

%% orphans lists the groups that have lost their leader with a node. Those in which this node is first come first.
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

%% defer gives a follower Raft's long timer in place of the short one, as if only the failure detector suspected its
%% leader. Short timers would begin all elections at once, and a busy node would not vote before they are repeated.
defer(Member, Gone) ->
    Member ! {node_event, Gone, up},
    Member ! {node_event, Gone, down}.

%% rank is how many members have their turn before that of this node. It differs between groups, so that no node
%% gets all leaders.
rank(Group, Members) ->
    Place = fun(Node) -> {erlang:phash2({Group, Node}), Node} end,
    length([Node || {_, Node} <- present(Members), Place(Node) < Place(node())]).

%% attend looks at a group until it has a leader. Before are the members that were in an election at the last
%% look. Wait is how many looks without a change remain until this node's turn.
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
                        %% What Raft's timer sends. Unlike ra:trigger_election, it also ends a split vote. A
                        %% member that has won meanwhile answers with an error, and would crash on a cast.
                        _ = gen_statem:send_request(Own, election_timeout),
                        length(States) * ?TURN
                end,
            timer:sleep(?INTERVAL),
            attend(Group, Gone, Rank, Electing, Next, Looks - 1);
        _ ->
            ok
    end.

%% look asks the members of a group for their states. It is leaderless if a majority answers and none leads.
look(Group, Gone) ->
    case lost_members(Group, Gone) of
        [] ->
            settled;
        Members ->
            %% The own member is asked last, so that its answer is fresh when it is told to call an election.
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

%% lost_members are the members of a group, unless this node knows of a new leader.
lost_members(Group, Gone) ->
    [M || {_, Leader, Members} <- ets:lookup(ra_leaderboard, Group), is_lost(Leader, Gone), M <- Members].

is_lost({_, Node}, Gone) -> Node =:= Gone;
is_lost(_, _) -> true.

present(Members) ->
    [Member || {_, Node} = Member <- Members, lists:member(Node, [node() | nodes()])].

%% groups lists the names, leaders and members of all Raft groups. There are none while Ra does not run.
groups() ->
    try
        ets:tab2list(ra_leaderboard)
    catch
        error:badarg -> []
    end.

%% A single node has no follower. So the self-test adds a Raft group whose other member is absent, which stays a
%% follower, and checks that the messages which this module sends make it call an election.
self_test(#{quorum := #{<<"vhost">> := VHost, <<"name">> := Name}}) ->
    {ok, Queue} = rabbit_amqqueue:lookup(rabbit_misc:r(VHost, queue, Name)),
    {Group, _} = Leader = amqqueue:get_pid(Queue),
    {Group, Leader, [Leader]} = lists:keyfind(Group, 1, groups()),
    [Leader] = lost_members(Group, node()),
    {pong, leader} = ping(Leader),
    Follower = {warren_follower, node()},
    Absent = 'rabbit@absent',
    Machine = {simple, fun(_, State) -> State end, none},
    ok = ra:start_server(quorum_queues, warren_follower, Follower, Machine, [Follower, {warren_follower, Absent}]),
    {pong, follower} = ping(Follower),
    defer(Follower, Absent),
    _ = gen_statem:send_request(Follower, election_timeout),
    {pong, pre_vote} = ping(Follower),
    ok = ra:force_delete_server(quorum_queues, Follower).
