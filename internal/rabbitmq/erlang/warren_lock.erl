%% warren_lock is the lock inside the cluster with which two commands exclude each other if they have no Docker
%% engine in common. It uses Erlang's global locks, which need neither a majority nor free disk space.
-module(warren_lock).

-export([acquire/1, self_test/1]).
-actions([acquire/1]).

%% The number of retries, each after a short random delay, for when two nodes ask for the lock at once.
-define(RETRIES, 2).
%% The interval at which the path is checked, and the timeout for a call to another node, in milliseconds.
-define(INTERVAL, 100).
-define(CALL_TIMEOUT, 5000).

%% acquire takes the lock on all connected nodes, and holds it for as long as Path exists and this node runs.
%% If the lock is taken, the result describes its holder.
acquire(#{<<"holder">> := Holder, <<"path">> := Path}) ->
    Caller = self(),
    Nodes = [node() | nodes()],
    {Pid, Ref} = spawn_monitor(fun() ->
        global:set_lock({?MODULE, self()}, Nodes, ?RETRIES) orelse exit(taken),
        put(holder, Holder),
        register(?MODULE, self()),
        Caller ! {self(), acquired},
        hold(Path)
    end),
    receive
        {Pid, acquired} -> demonitor(Ref, [flush]), #{acquired => true};
        {'DOWN', Ref, _, _, taken} -> #{acquired => false, holder => holder(Nodes)};
        {'DOWN', Ref, _, _, Reason} -> error(Reason)
    end.

hold(Path) ->
    case file:read_file_info(Path, [raw]) of
        {error, enoent} -> ok;
        _ -> timer:sleep(?INTERVAL), hold(Path)
    end.

holder(Nodes) ->
    {Pids, _} = rpc:multicall(Nodes, erlang, whereis, [?MODULE], ?CALL_TIMEOUT),
    Holders = [
        Holder
     || Pid <- Pids,
        is_pid(Pid),
        {dictionary, Entries} <- [rpc:call(node(Pid), erlang, process_info, [Pid, dictionary], ?CALL_TIMEOUT)],
        {holder, Holder} <- Entries
    ],
    hd(Holders ++ [<<"another command">>]).

self_test(_) ->
    #{acquired := true} = acquire(#{<<"holder">> => <<"first">>, <<"path">> => <<"/">>}),
    false = global:set_lock({?MODULE, self()}, [node()], 0),
    <<"first">> = holder([node()]),
    exit(whereis(?MODULE), kill).
