%% warren_parameter reads and writes the global parameters in which Warren keeps its records.
%%
%% Their names are binaries here. RabbitMQ stores a name as an atom up to 4.3, and as a binary once a cluster has
%% enabled the feature flags of 4.4, so an upgraded cluster has both kinds.
-module(warren_parameter).

-export([read/2, write/2, delete/1, list/1, self_test/1]).

-define(USER, <<"warren">>).

%% read returns the value of a parameter, or Default if there is none.
-spec read(binary(), Default) -> term() | Default.
read(Name, Default) -> proplists:get_value(Name, list(Name), Default).

%% list returns the names and the values of the parameters whose names begin with Prefix.
-spec list(binary()) -> [{binary(), term()}].
list(Prefix) ->
    [{Name, proplists:get_value(value, Parameter)}
     || Parameter <- rabbit_runtime_parameters:list_global(),
        Name <- [rabbit_data_coercion:to_binary(proplists:get_value(name, Parameter))],
        string:prefix(Name, Prefix) =/= nomatch].

%% write fails unless the value has been stored. RabbitMQ itself ignores a failure of the metadata store.
-spec write(binary(), term()) -> ok.
write(Name, Value) ->
    ok = rabbit_runtime_parameters:set_global(Name, Value, ?USER),
    case read(Name, not_found) of
        Value -> ok;
        _ -> error({not_stored, Name})
    end.

-spec delete(binary()) -> ok.
delete(Name) ->
    _ = rabbit_runtime_parameters:clear_global(Name, ?USER), % There may be no such parameter.
    ok.

%% The record of a few thousand definitions is larger than RabbitMQ 4.4 accepts by default.
-spec self_test(map()) -> [].
self_test(_) ->
    Name = <<"warren_self_test.record">>,
    Record = #{<<"entries">> => binary:copy(<<"entry ">>, 200000)},
    ok = write(Name, Record),
    [{Name, Record}] = list(<<"warren_self_test.">>),
    ok = delete(Name),
    [] = list(Name).
