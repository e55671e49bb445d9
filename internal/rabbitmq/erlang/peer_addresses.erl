%% peer_addresses keeps the addresses of the other nodes, so that Erlang never waits for a name server.
%%
%% When a node is gone, the others try to connect to it again and again. Each time, Erlang looks up its name
%% in the process that also sends the heartbeats to all other nodes. Docker answers for containers that run,
%% and asks the machine's name servers about all other names. If these do not answer, a lookup takes 20 s.
%% Then no heartbeats are sent, and the nodes take each other for dead. Without this module, the loss of one
%% node stopped a whole cluster of RabbitMQ 3.10.
%%
%% So the names are looked up here, ahead of time. Erlang finds the answers in a table.
%%
%% Each node starts this module when it has booted, unless it has failed the self-test. Without it, Erlang looks up
%% the names itself. It is not for clusters on several hosts, whose containers have the addresses in a file.
-module(peer_addresses).

-export([start/1, self_test/1]).

%% Milliseconds between two lookups of a name, and how long an answer may take. Docker's own takes a few.
-define(INTERVAL, 1000).
-define(PATIENCE, 1000).

%% start keeps the addresses of some hosts, and of those of all nodes that this one gets to know.
-spec start([binary()]) -> pid().
start(Hosts) ->
    %% Not linked to any process, so that none ends with it.
    spawn(fun() ->
        true = register(?MODULE, self()),
        ok = inet_db:set_lookup([file, native]),
        loop([binary_to_list(Host) || Host <- Hosts])
    end).

loop(Hosts) ->
    try
        remember(look_up([H || H <- lists:usort(Hosts ++ hosts(known)) -- hosts(this), is_open(H)]))
    catch
        Class:Reason:Stack ->
            logger:log(warning, "The addresses of other nodes are not known: ~tp", [{Class, Reason, Stack}],
                       #{domain => [rabbitmq]})
    end,
    timer:sleep(?INTERVAL),
    loop(Hosts).

%% is_open tells whether the address of a host has to be looked up. That of a connected node does not change.
is_open(Host) ->
    not lists:member(Host, hosts(visible)) orelse lists:member(known(Host), [[], [nowhere(Host)]]).

hosts(Which) ->
    [lists:last(string:split(atom_to_list(Node), "@")) || Node <- nodes(Which)].

%% look_up asks for all hosts at the same time. It does not ask as Erlang itself does, which looks up one
%% short name after the other.
look_up(Hosts) ->
    Ask = fun(Host) -> exit({addresses, inet_res:lookup(Host, in, a, [], ?PATIENCE)}) end,
    Asked = [{Host, spawn_monitor(fun() -> Ask(Host) end)} || Host <- Hosts],
    [{Host, answer(Host, Lookup)} || {Host, {_, Lookup}} <- Asked].

answer(Host, Lookup) ->
    receive
        {'DOWN', Lookup, process, _, {addresses, [Address | _]}} -> Address;
        {'DOWN', Lookup, process, _, _} -> nowhere(Host)
    end.

%% nowhere is the address of a host that has none now. It is a multicast address, to which connecting fails at
%% once. Each host has its own, because Erlang's table has one host for each address.
nowhere(Host) ->
    Hash = erlang:phash2(Host, 65536),
    {239, 255, Hash div 256, Hash rem 256}.

%% remember changes the table. It adds the new address of a host before it deletes the old one, so that the
%% host is always there. Another host may have got the old one.
remember(Now) ->
    Changed = [{Host, Address, Before} ||
        {Host, Address} <- Now, Before <- [known(Host)], Before =/= [Address]],
    [ok = inet_db:add_host(Address, [Host]) || {Host, Address, _} <- Changed],
    Gone = lists:append([Before || {_, _, Before} <- Changed]) -- [Address || {_, Address} <- Now],
    [ok = inet_db:del_host(Address) || Address <- Gone].

known(Host) ->
    case inet_hosts:gethostbyname(Host, inet) of
        {ok, Entry} -> element(6, Entry);
        _ -> []
    end.

self_test(_) ->
    ok = inet_db:set_lookup([file, native]),
    remember([{"moving", {192, 0, 2, 2}}]),
    remember([{"moving", {192, 0, 2, 3}}]),
    [{192, 0, 2, 3}] = known("moving"),
    {ok, {192, 0, 2, 3}} = inet:getaddr("moving", inet).
