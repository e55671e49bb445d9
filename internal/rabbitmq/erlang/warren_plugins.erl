%% warren_plugins finds out what would stop working if a node lost some of its plugins. It looks up what a plugin
%% has registered with RabbitMQ, and then what refers to that, so it also works for third-party plugins.
-module(warren_plugins).

-export([uses/1, self_test/1]).

%% The number of objects of each kind that are named in the result.
-define(EXAMPLES, 3).

%% uses takes the plugins that are removed from enabled_plugins, and those that the file will contain. It returns the
%% objects that need a removed plugin, or a dependency that no other plugin keeps enabled, counted by kind.
%% Connections are those of this node. All other objects belong to the whole cluster.
uses(#{<<"removed">> := Removed, <<"remaining">> := Remaining}) ->
    Installed = rabbit_plugins:list(rabbit_plugins:plugins_dir()),
    WithDependencies = fun(Names) ->
        rabbit_plugins:dependencies(false, [binary_to_atom(Name) || Name <- Names], Installed)
    end,
    Kept = WithDependencies(Remaining),
    [Use#{plugin => Plugin} || Plugin <- Removed, Use <- uses_of(modules_of(WithDependencies([Plugin]) -- Kept))].

modules_of(Applications) ->
    [Module || App <- Applications, {ok, Modules} <- [application:get_key(App, modules)], Module <- Modules].

uses_of(Modules) ->
    Finders = [
        {exchange, fun exchanges/1},
        {queue, fun queues/1},
        {parameter, fun parameters/1},
        {policy, fun policies/1},
        {connection, fun connections/1}
    ],
    [#{kind => Kind, count => length(Found), examples => lists:sublist(Found, ?EXAMPLES)}
     || {Kind, Find} <- Finders, [_ | _] = Found <- [Find(Modules)]].

%% registered returns what the modules have registered in a class, such as their exchange types.
registered(Class, Modules) ->
    [{Name, Module} || {Name, Module} <- rabbit_registry:lookup_all(Class), lists:member(Module, Modules)].

registered_names(Class, Modules) -> [atom_to_binary(Name) || {Name, _} <- registered(Class, Modules)].

exchanges(Modules) ->
    Types = registered(exchange, Modules),
    HasEvents = lists:member(rabbit_exchange_type_event, Modules),
    [object(Name)
     || Types =/= [] orelse HasEvents,
        Exchange <- rabbit_exchange:list(),
        [{name, Name}, {type, Type}] <- [rabbit_exchange:info(Exchange, [name, type])],
        lists:keymember(Type, 1, Types) orelse (HasEvents andalso is_bound_event_exchange(Name))].

%% The event exchange plugin publishes to an ordinary topic exchange, so nothing records that the two belong together.
is_bound_event_exchange({resource, _, _, Name} = Exchange) ->
    Name =:= <<"amq.rabbitmq.event">> andalso rabbit_binding:list_for_source(Exchange) =/= [].

queues(Modules) ->
    [object(amqqueue:get_name(Queue))
     || registered(queue, Modules) =/= [],
        Queue <- warren_budget:queues(),
        lists:member(amqqueue:get_type(Queue), Modules)].

%% Shovels and federation upstreams are parameters.
parameters(Modules) ->
    [object(Parameter)
     || Component <- registered_names(runtime_parameter, Modules),
        Parameter <- rabbit_runtime_parameters:list_component(Component)].

policies(Modules) ->
    Keys = registered_names(policy_validator, Modules) ++ registered_names(operator_policy_validator, Modules),
    [object(Policy)
     || Keys =/= [],
        Policy <- rabbit_policy:list() ++ rabbit_policy:list_op(),
        lists:any(fun({Key, _}) -> lists:member(Key, Keys) end, proplists:get_value(definition, Policy))].

%% The table only contains connections that have logged in, so the load balancer's health checks do not count. A
%% user that RabbitMQ itself does not know must have been authenticated by a plugin.
connections(Modules) ->
    Ports = [Port || #{port := Port, protocol := Protocol, protocol_options := Options} <- maps:values(ranch:info()),
                     is_integer(Port), mentions({Protocol, Options}, Modules)],
    Mechanisms = registered_names(auth_mechanism, Modules),
    IsBackend = mentions(application:get_env(rabbit, auth_backends, []), Modules),
    Collect = fun({_, Connection}, Found) ->
        Get = fun(Key) -> proplists:get_value(Key, Connection) end,
        User = Get(user),
        Needs = lists:member(Get(port), Ports) orelse lists:member(Get(auth_mechanism), Mechanisms) orelse
            (IsBackend andalso is_external_user(User)),
        [#{vhost => Get(vhost), name => User} || Needs] ++ Found
    end,
    ets:foldl(Collect, [], connection_created).

%% RabbitMQ's own connections, such as those of shovels, can have the user none.
is_external_user(User) ->
    not lists:member(User, [none, <<"none">>]) andalso
        rabbit_auth_backend_internal:lookup_user(User) =:= {error, not_found}.

%% mentions reports whether one of the modules occurs in a term. The module that handles a WebSocket listener, for
%% example, is part of the web server's routing table.
mentions(Term, Modules) when is_atom(Term) -> lists:member(Term, Modules);
mentions(Term, Modules) when is_tuple(Term) -> mentions(tuple_to_list(Term), Modules);
mentions(Term, Modules) when is_map(Term) -> mentions(maps:values(Term), Modules);
mentions([Head | Tail], Modules) -> mentions(Head, Modules) orelse mentions(Tail, Modules);
mentions(_, _) -> false.

%% The values of parameters are left out, because they can contain passwords.
object({resource, VHost, _, Name}) -> #{vhost => VHost, name => Name};
object(Properties) -> maps:with([vhost, name], maps:from_list(Properties)).

%% The test pretends that RabbitMQ itself is a plugin.
self_test(_) ->
    [] = uses(#{<<"removed">> => [<<"rabbitmq_shovel">>], <<"remaining">> => []}),
    ok = rabbit_policy:set(<<"/">>, <<"plugins">>, <<"^$">>, [{<<"max-length">>, 1}], 0, <<"queues">>, <<"warren">>),
    Found = [{Kind, Example} || #{kind := Kind, examples := [Example | _]} <- uses_of(modules_of([rabbit]))],
    {exchange, #{vhost := <<"/">>}} = lists:keyfind(exchange, 1, Found),
    {policy, #{vhost := <<"/">>, name := <<"plugins">>}} = lists:keyfind(policy, 1, Found),
    ok = rabbit_policy:delete(<<"/">>, <<"plugins">>, <<"warren">>).
