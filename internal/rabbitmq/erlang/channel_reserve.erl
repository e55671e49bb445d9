%% channel_reserve keeps the last quarter of a node's channels for connections that have few channels.
%%
%% RabbitMQ's channel_max_per_node protects the node, but not its clients. Once one client has leaked enough channels,
%% RabbitMQ closes the connection of whichever client opens the next one. This module refuses the leaking client
%% earlier, in the same way. It never touches a connection that does not ask for another channel.
%%
%% It is a channel interceptor, which is RabbitMQ's plugin interface for checking a client's requests.
-module(channel_reserve).
-behaviour(rabbit_channel_interceptor).

-export([start/1, description/0, applies_to/0, init/1, intercept/3, self_test/1]).
-actions([start/1]).

%% The reserve is the limit divided by this number.
-define(RESERVE_DIVISOR, 4).
%% Within the reserve, a connection gets another channel only if there is room for this many connections of its size.
-define(ROOM_FOR_OTHERS, 16).

%% start takes the channel limit that Warren has derived from the node's memory.
start(Limit) ->
    persistent_term:put(?MODULE, Limit),
    warren_process:start_interceptor(?MODULE).

description() -> [{description, <<"Keeps channels in reserve for connections that have few">>}].

%% RabbitMQ calls every interceptor for every method. It only uses this list to reject all channels if two
%% interceptors name the same method, which must not happen because of Warren.
applies_to() -> [].

init(_Channel) -> persistent_term:get(?MODULE).

intercept({'channel.open', _} = Method, Content, Limit) ->
    %% An operator's own value of channel_max_per_node applies exactly as RabbitMQ documents it.
    case application:get_env(rabbit, channel_max_per_node, Limit) =:= Limit andalso refusal(Limit) of
        false -> {Method, Content};
        Error -> Error
    end;
intercept(Method, Content, _) ->
    {Method, Content}.

%% refusal returns the error that closes the connection, or false. The table already contains the new channel.
refusal(Limit) ->
    Used = ets:info(channel_created, size) - 1,
    Free = Limit - Used,
    case Free < Limit div ?RESERVE_DIVISOR andalso other_channels_of_connection() of
        Own when is_integer(Own), Own * ?ROOM_FOR_OTHERS >= Free ->
            rabbit_misc:amqp_error(not_allowed,
                "this connection has ~b channels, and the node has ~b of at most ~b. The rest is reserved for "
                "connections with fewer channels. Close unused channels, or raise warren:memoryLimit",
                [Own, Used, Limit], none);
        _ ->
            false
    end.

%% A connection monitors each of its channels. It may have ended, or be a plugin's connection on another node.
other_channels_of_connection() ->
    try
        {connection, Connection} = lists:keyfind(connection, 1, ets:lookup_element(channel_created, self(), 2)),
        {monitors, Monitors} = process_info(Connection, monitors),
        length([Pid || {process, Pid} <- Monitors, Pid =/= self(), ets:member(channel_created, Pid)])
    catch
        error:_ -> unknown
    end.

%% The test's process acts as a channel and as its connection.
self_test(_) ->
    ok = rabbit_core_metrics:channel_created(self(), [{connection, self()}]),
    persistent_term:put(?MODULE, 1000),
    ok = rabbit_registry:register(channel_interceptor, atom_to_binary(?MODULE), ?MODULE),
    {{'channel.open', _}, none} = open_channel(),
    persistent_term:put(?MODULE, -1),
    ok = application:unset_env(rabbit, channel_max_per_node),
    refused = try open_channel() catch exit:{amqp_error, not_allowed, _, _} -> refused end,
    ok = rabbit_core_metrics:channel_closed(self()),
    ok = rabbit_registry:unregister(channel_interceptor, atom_to_binary(?MODULE)).

open_channel() ->
    rabbit_channel_interceptor:intercept_in({'channel.open', <<>>}, none, rabbit_channel_interceptor:init(none)).
