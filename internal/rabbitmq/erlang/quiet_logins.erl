%% quiet_logins keeps the successful logins of Warren's agent out of the log. Recent versions of RabbitMQ log every
%% request to the management API as a login, which would bury all other events of an idle node. The logins of other
%% users, and failed logins, are still logged.
%%
%% The module only uses Erlang's own logger, so it needs no self-test.
-module(quiet_logins).

-export([start/1, filter/2]).
-actions([start/1]).

start(User) ->
    ok = logger:add_primary_filter(?MODULE, {fun ?MODULE:filter/2, User}).

filter(#{level := info, msg := {Format, [User]}}, User) when is_list(Format) ->
    case string:find(Format, "authenticated successfully") of
        nomatch -> ignore;
        _ -> stop
    end;
filter(_, _) ->
    ignore.
