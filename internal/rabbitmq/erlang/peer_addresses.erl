%% peer_addresses caches the addresses of the other nodes, so that Erlang never waits for a name server.
%%
%% When a node is down, the other nodes keep trying to reconnect to it. Each attempt looks up the node's
%% name in the same process that sends heartbeats to all other nodes. Docker resolves the names of running
%% containers itself, and forwards all other names to the host's name servers. If those do not respond, a
%% lookup takes 20 s. No heartbeats are sent during that time, so the nodes consider each other dead.
%% Without this module, the loss of one node has stopped a whole RabbitMQ 3.10 cluster.
%%
%% This module therefore resolves the names in advance, and stores the results in Erlang's host table.
%%
%% Each node starts this module after booting, unless the module has failed the self-test. Without it,
%% Erlang resolves the names itself. The module is not used in clusters on several hosts, whose containers
%% have the addresses in their hosts file.
-module(peer_addresses).

-export([start/1, self_test/1]).
-actions([start/1]).

%% The time between two lookups of a name, and the timeout of a lookup, in milliseconds. Docker's own
%% resolver responds within a few milliseconds.
-define(INTERVAL, 1000).
-define(PATIENCE, 1000).

%% start starts caching the addresses of the given hosts, and of every node that this node learns about.
-spec start([binary()]) -> pid().
start(Hosts) ->
    %% The host table outlives the process. Unless the process is restarted, this node could never again
    %% connect to a node whose address has changed.
    warren_process:start(?MODULE, fun() ->
        ok = inet_db:set_lookup([file, native]),
        loop([binary_to_list(Host) || Host <- Hosts])
    end).

loop(Hosts) ->
    try
        remember(look_up([H || H <- lists:usort(Hosts ++ hosts(known)) -- hosts(this), is_open(H)]))
    catch
        Class:Reason:Stack ->
            logger:log(warning, "Cannot resolve the addresses of other nodes: ~tp", [{Class, Reason, Stack}],
                       #{domain => [rabbitmq]})
    end,
    timer:sleep(?INTERVAL),
    loop(Hosts).

%% is_open returns true if a host's address has to be looked up. The address of a connected node does not
%% change.
is_open(Host) ->
    not lists:member(Host, hosts(visible)) orelse lists:member(known(Host), [[], [nowhere(Host)]]).

hosts(Which) ->
    [lists:last(string:split(atom_to_list(Node), "@")) || Node <- nodes(Which)].

%% look_up resolves all hosts concurrently. It avoids Erlang's default resolver, which resolves short names
%% one at a time.
look_up(Hosts) ->
    Ask = fun(Host) -> exit({addresses, inet_res:lookup(Host, in, a, [], ?PATIENCE)}) end,
    Asked = [{Host, spawn_monitor(fun() -> Ask(Host) end)} || Host <- Hosts],
    [{Host, answer(Host, Lookup)} || {Host, {_, Lookup}} <- Asked].

answer(Host, Lookup) ->
    receive
        {'DOWN', Lookup, process, _, {addresses, [Address | _]}} -> Address;
        {'DOWN', Lookup, process, _, _} -> nowhere(Host)
    end.

%% nowhere returns a placeholder address for a host that currently does not resolve. It is a multicast
%% address, so connecting to it fails immediately. Each host gets a different one, because Erlang's host
%% table maps each address to a single host.
nowhere(Host) ->
    Hash = erlang:phash2(Host, 65536),
    {239, 255, Hash div 256, Hash rem 256}.

%% remember updates the host table. It adds a host's new address before deleting the old one, so that the
%% host is never missing. An old address is kept if it now belongs to another host.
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
