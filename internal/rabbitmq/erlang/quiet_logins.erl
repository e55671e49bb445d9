%% quiet_logins keeps the successful logins of Warren's agent out of the log. Recent versions of RabbitMQ log every
%% request to the management API as a login, which would bury all other events of an idle node. The logins of other
%% users, and failed logins, are still logged.
%%
%% It also drops the two lines that an AMQP connection causes if the client hangs up before it logs in, because that is how
%% Warren's Go consumer checks its node. One of them is "accepting AMQP connection". A login logs the same addresses.
%%
%% The module only uses Erlang's own logger, so it needs no self-test.
-module(quiet_logins).

-export([start/1, filter/2]).
-actions([start/1]).

start(User) ->
    ok = logger:add_primary_filter(?MODULE, {fun ?MODULE:filter/2, User}).

filter(#{level := info, msg := {"accepting AMQP connection" ++ _, _}}, _) ->
    stop;
filter(#{level := info, msg := {Format, [User]}}, User) when is_list(Format) ->
    case string:find(Format, "authenticated successfully") of
        nomatch -> ignore;
        _ -> stop
    end;
filter(#{level := warning, msg := {"closing AMQP connection" ++ Format, _}}, _) ->
    case {string:find(Format, "client unexpectedly closed"), string:find(Format, "user: ")} of
        {[_ | _], nomatch} -> stop;
        _ -> ignore
    end;
filter(_, _) ->
    ignore.
