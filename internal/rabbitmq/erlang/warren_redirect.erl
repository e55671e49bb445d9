%% warren_redirect loads one of RabbitMQ's modules with some of its calls redirected to one of Warren's modules.
%% Only the module's import table changes, and only in memory.
-module(warren_redirect).

-export([load/3]).

%% load loads Module so that the given calls go to the functions of Target that have the same names. The name of
%% Target must be shorter than 16 bytes. load fails if Module does not make one of the calls. Calls that have been
%% redirected earlier stay redirected.
-spec load(module(), [mfa()], module()) -> ok.
load(Module, Calls, Target) ->
    {Module, Original, File} = code:get_object_code(Module),
    Beam = persistent_term:get({?MODULE, Module}, Original),
    {ok, Module, Chunks} = beam_lib:all_chunks(Beam),
    {ok, {Module, [{indexed_imports, Imports}]}} = beam_lib:chunks(Original, [indexed_imports]),
    Missing = Calls -- [{M, F, A} || {_, M, F, A} <- Imports],
    Missing =:= [] orelse error({Module, does_not_call, Missing}),
    #{"AtU8" := Atoms, "ImpT" := <<Count:32, Entries/binary>>} = maps:from_list(Chunks),
    {Atom, NewAtoms} = append_atom(Atoms, atom_to_binary(Target)),
    Chosen = [Index || {Index, M, F, A} <- Imports, lists:member({M, F, A}, Calls)],
    NewEntries = [
        case lists:member(Index, Chosen) of
            true -> <<Atom:32, Function/binary>>;
            false -> Entry
        end
     || {Index, <<_:32, Function/binary>> = Entry} <- lists:zip(lists:seq(1, Count), [E || <<E:12/binary>> <= Entries])
    ],
    Changed = #{"AtU8" => NewAtoms, "ImpT" => iolist_to_binary([<<Count:32>>, NewEntries])},
    {ok, NewBeam} = beam_lib:build_module([{Name, maps:get(Name, Changed, Data)} || {Name, Data} <- Chunks]),
    {module, Module} = code:load_binary(Module, File, NewBeam),
    persistent_term:put({?MODULE, Module}, NewBeam).

%% append_atom adds an atom of less than 16 bytes to an atom table, and returns its index and the new table.
%% Since OTP 28, the number of atoms is stored as a negative number, and their lengths are tagged.
-spec append_atom(binary(), binary()) -> {pos_integer(), binary()}.
append_atom(<<Count:32/signed, Atoms/binary>>, Name) when Count < 0 ->
    {1 - Count, <<(Count - 1):32/signed, Atoms/binary, (byte_size(Name)):4, 0:4, Name/binary>>};
append_atom(<<Count:32, Atoms/binary>>, Name) ->
    {Count + 1, <<(Count + 1):32, Atoms/binary, (byte_size(Name)), Name/binary>>}.
