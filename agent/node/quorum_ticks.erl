%% quorum_ticks lets quorum queues tick less often on a node that has many of them.
%%
%% Every five seconds, each leader collects its statistics, asks the other nodes about its members, and sends again
%% what a follower has missed. With thousands of queues, a failover's elections compete with that for the processors.
%% RabbitMQ's quorum_tick_interval is the same for any number of queues, and a replica reads it only when it starts.
%% So this module changes the interval of the running replicas, unless the operator has chosen one.
%%
%% Each node compiles and starts this module when it boots. Without it, queues tick every five seconds.
-module(quorum_ticks).

-export([start/1]).

%% Milliseconds: RabbitMQ's interval, and the longest. Warren's commands wait 20 s for statistics to show a change.
-define(TICK, 5000).
-define(LONGEST, 15000).

%% start makes the interval five seconds longer for each Step of replicas that the node has.
-spec start(pos_integer()) -> pid().
start(Step) ->
    %% The answer to sys:replace_state is a copy of the state, with an entry for each message. So it goes to a
    %% process that has ended.
    Nobody = {spawn(fun() -> ok end), ?MODULE},
    %% Not linked to any process, so that none ends with it.
    spawn(fun() ->
        true = register(?MODULE, self()),
        loop(Step, Nobody, #{})
    end).

%% Before has the interval that each replica was given.
loop(Step, Nobody, Before) ->
    Replicas = replicas(),
    New = min(?LONGEST, ?TICK * (1 + length(Replicas) div Step)),
    _ = [
        Pid ! {system, Nobody, {replace_state, fun(State) -> set(State, Old, New) end}}
     || Pid <- Replicas, Old <- [maps:get(Pid, Before, ?TICK)], Old =/= New
    ],
    timer:sleep(?TICK),
    loop(Step, Nobody, maps:from_keys(Replicas, New)).

%% replicas lists the processes of the node's quorum queues. There are none while Ra does not run.
replicas() ->
    try
        undefined = application:get_env(rabbit, quorum_tick_interval),
        [Pid || Entry <- ets:tab2list(ra_directory), Pid <- [element(2, Entry)], is_pid(Pid)]
    catch
        error:_ -> []
    end.

%% set changes the interval where Ra 2 and 3 keep it. If it is not there, this fails, and sys keeps the old state.
set({Role, State}, Old, New) ->
    Conf = element(2, State),
    {conf, Old} = {element(1, Conf), element(6, Conf)},
    {Role, setelement(2, State, setelement(6, Conf, New))}.
