%% warren_record accesses the fields of RabbitMQ's private records by name. Any release can add a field and so move the
%% others, so the layouts are read from the debug information of the running release.
%%
%% Prefer a function that RabbitMQ exports. An image without debug information loses the features that use this module.
-module(warren_record).

-export([get/2, update/3, read_queue/2]).

%% The records, and the module in which each is defined or included.
-define(DEFINED_IN, #{
    gs2_state => gen_server2,
    q => rabbit_amqqueue_process,
    message_properties => rabbit_amqqueue_process,
    basic_message => rabbit_amqqueue_process
}).

%% get returns a field. It fails if the record has no such field in this release.
-spec get(atom(), tuple()) -> term().
get(Field, Record) -> element(position(Field, Record), Record).

%% update passes a field to a function, and replaces it with the result.
-spec update(atom(), fun((term()) -> term()), tuple()) -> tuple().
update(Field, Change, Record) -> setelement(position(Field, Record), Record, Change(get(Field, Record))).

%% read_queue returns fields of the state of a local classic queue, without copying the rest of that state.
-spec read_queue(pid(), [atom()]) -> [term()].
read_queue(Queue, Fields) ->
    Layout = layout(q),
    Positions = [maps:get(Field, Layout) || Field <- Fields],
    Read = fun(State) when element(1, State) =:= q -> [element(Position, State) || Position <- Positions] end,
    [_ | _] = gen_server2:with_state(Queue, Read).

-spec position(atom(), tuple()) -> pos_integer().
position(Field, Record) ->
    case layout(element(1, Record)) of
        #{Field := Position} -> Position;
        _ -> error({no_such_field, element(1, Record), Field})
    end.

%% A node runs one release for its whole lifetime.
-spec layout(atom()) -> #{atom() => pos_integer()}.
layout(Name) ->
    case persistent_term:get({?MODULE, Name}, unknown) of
        unknown ->
            Layout = read_layout(Name, maps:get(Name, ?DEFINED_IN)),
            persistent_term:put({?MODULE, Name}, Layout),
            Layout;
        Layout ->
            Layout
    end.

-spec read_layout(atom(), module()) -> #{atom() => pos_integer()}.
read_layout(Name, Module) ->
    {Module, Beam, _} = code:get_object_code(Module),
    case beam_lib:chunks(Beam, [abstract_code]) of
        {ok, {Module, [{abstract_code, {raw_abstract_v1, Forms}}]}} ->
            [Fields] = [Fields || {attribute, _, record, {Defined, Fields}} <- Forms, Defined =:= Name],
            maps:from_list(lists:zip(lists:map(fun field_name/1, Fields), lists:seq(2, length(Fields) + 1)));
        _ ->
            error({no_debug_information, Module})
    end.

-spec field_name(tuple()) -> atom().
field_name({typed_record_field, Field, _Type}) -> field_name(Field);
field_name({record_field, _, {atom, _, Name}}) -> Name;
field_name({record_field, _, {atom, _, Name}, _Default}) -> Name.
