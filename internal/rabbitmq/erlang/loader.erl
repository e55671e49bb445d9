%% This script is the only way in which Warren's modules are loaded into a node. It compiles the requested
%% modules with the node's own Erlang version, loads them, and calls their functions. Each function takes
%% one argument and returns one result, both of which must be representable as JSON.
%%
%% The variable Request is bound before the script runs; see the function script in erlang.go. The script is
%% evaluated by `rabbitmqctl eval` on a running node, or by file:eval/1 when a node starts.
#{<<"modules">> := Modules, <<"calls">> := Calls, <<"startup">> := AtStartup} =
    rabbit_json:decode(base64:decode(Request)),

%% Describe formats an exception. It limits the depth and omits arguments, because they can contain messages
%% or secrets.
Describe = fun(Reason, Stack) ->
    Where = [io_lib:format(" in ~w:~w", [M, F]) || {M, F, _, _} <- lists:sublist(Stack, 2)],
    unicode:characters_to_binary([io_lib:format("~0tP", [Reason, 12]), Where])
end,

%% The source is compiled from an in-memory file, so that this also works on a node with a full disk.
%% Optimization is turned off because it would double the compile time.
Compile = fun(Module, Checksum, Source) ->
    File = lists:concat(["/dev/shm/", Module, ".erl"]),
    ok = file:write_file(File, Source),
    Compiled = compile:file(File, [binary, return_errors, no_ssa_opt]),
    ok = file:delete(File),
    {ok, Module, Beam} = Compiled,
    code:soft_purge(Module),
    {module, Module} = code:load_binary(Module, File, Beam),
    persistent_term:put({warren, Module}, {Checksum, Beam})
end,

%% Reloading the same version would waste time, and could kill processes that an earlier call has started.
%% The lock prevents concurrent commands from each loading the module.
Load = fun(#{<<"name">> := Name, <<"checksum">> := Checksum, <<"source">> := Source}) ->
    Module = binary_to_atom(Name),
    IsLoaded = fun() -> element(1, persistent_term:get({warren, Module}, {none})) =:= Checksum end,
    Once = fun() -> IsLoaded() orelse Compile(Module, Checksum, Source) end,
    try IsLoaded() orelse global:trans({{warren, Module}, self()}, Once, [node()]) of
        _ -> ok
    catch
        _:Reason:Stack -> {failed, Describe(Reason, Stack)}
    end
end,

LoadAll = fun() ->
    Loading = [{maps:get(<<"name">>, M), spawn_monitor(fun() -> exit(Load(M)) end)} || M <- Modules],
    maps:from_list([{Name, receive {'DOWN', Ref, _, _, Outcome} -> Outcome end} || {Name, {_, Ref}} <- Loading])
end,

Call = fun(#{<<"module">> := Name, <<"function">> := Function, <<"argument">> := Argument}, Loaded) ->
    case maps:get(Name, Loaded) of
        ok ->
            try
                #{result => apply(binary_to_atom(Name), binary_to_atom(Function), [Argument])}
            catch
                _:Reason:Stack -> #{error => Describe(Reason, Stack)}
            end;
        {failed, Reason} ->
            #{error => <<"the module cannot be loaded: ", Reason/binary>>}
    end
end,

case AtStartup of
    false ->
        Answer = Call(hd(Calls), LoadAll()),
        io:put_chars(["warren-answer:", base64:encode(iolist_to_binary(rabbit_json:encode(Answer))), $\n]);
    true ->
        %% The calls run in a separate process, so that a failure does not stop the node.
        spawn(fun() ->
            Loaded = LoadAll(),
            [logger:warning("Warren's module ~ts did not start: ~ts", [Name, Error], #{domain => [rabbitmq]})
             || #{<<"module">> := Name} = Each <- Calls, #{error := Error} <- [Call(Each, Loaded)]]
        end),
        ok
end.
