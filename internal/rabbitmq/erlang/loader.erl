%% This script is the only way in which Warren's modules are loaded into a node. It compiles the requested
%% modules with the node's own Erlang version, loads them, and calls their functions. Each function takes
%% one argument and returns one result, both of which must be representable as JSON. The calls are made one
%% after another through warren_budget, which limits their cost.
%%
%% The variable Request is bound before the script runs; see the function script in erlang.go. The script is
%% evaluated by EvalCommand in evaluator.go on a running node, or by file:eval/1 when a node starts.
#{<<"modules">> := Modules, <<"calls">> := Calls, <<"when">> := When, <<"cache">> := Cache} =
    rabbit_json:decode(base64:decode(Request)),

%% The source is compiled from an in-memory file, so that this also works on a node with a full disk.
%% Optimization is turned off because it would double the compile time.
Compile = fun(Module, Source) ->
    File = lists:concat(["/dev/shm/", Module, ".erl"]),
    ok = file:write_file(File, Source),
    Compiled = compile:file(File, [binary, return_errors, no_ssa_opt]),
    ok = file:delete(File),
    {ok, Module, Beam} = Compiled,
    Beam
end,

%% A boot does not wait for the compiler if the cache directory has the module. The files are compressed, because
%% that gives them a checksum. A damaged file and a failed write only cost time.
CompileOnce = fun
    (Module, _, Source) when Cache =:= <<>> ->
        Compile(Module, Source);
    (Module, Checksum, Source) ->
        Path = filename:join(Cache, Module),
        Version = {Checksum, erlang:system_info(version)},
        try
            {ok, Stored} = file:read_file(Path),
            {Version, Cached} = binary_to_term(Stored),
            Cached
        catch
            error:_ ->
                Fresh = Compile(Module, Source),
                _ = file:make_dir(Cache),
                _ = file:write_file(Path, term_to_binary({Version, Fresh}, [compressed])),
                Fresh
        end
end,

Install = fun(Module, Checksum, Source) ->
    Beam = CompileOnce(Module, Checksum, Source),
    code:soft_purge(Module),
    {module, Module} = code:load_binary(Module, lists:concat([Module, ".erl"]), Beam),
    persistent_term:put({warren, Module}, {Checksum, Beam})
end,

%% Reloading the same version would waste time, and could kill processes that an earlier call has started.
%% The lock prevents concurrent commands from each loading the module.
Load = fun(#{<<"name">> := Name, <<"checksum">> := Checksum, <<"source">> := Source}) ->
    Module = binary_to_atom(Name),
    IsLoaded = fun() -> element(1, persistent_term:get({warren, Module}, {none})) =:= Checksum end,
    Once = fun() -> IsLoaded() orelse Install(Module, Checksum, Source) end,
    try IsLoaded() orelse global:trans({{warren, Module}, self()}, Once, [node()]) of
        _ -> ok
    catch
        _:Reason -> {failed, Reason}
    end
end,

LoadAll = fun() ->
    Loading = [{maps:get(<<"name">>, M), spawn_monitor(fun() -> exit(Load(M)) end)} || M <- Modules],
    maps:from_list([{Name, receive {'DOWN', Ref, _, _, Outcome} -> Outcome end} || {Name, {_, Ref}} <- Loading])
end,

Call = fun(#{<<"module">> := Name, <<"function">> := Function, <<"argument">> := Argument}, Loaded) ->
    case [Reason || Each <- [<<"warren_budget">>, Name], {failed, Reason} <- [maps:get(Each, Loaded)]] of
        [] ->
            warren_budget:call(binary_to_atom(Name), binary_to_atom(Function), Argument);
        [Reason | _] ->
            {error, unicode:characters_to_binary(io_lib:format("the module cannot be loaded: ~0tP", [Reason, 12]))}
    end
end,

Print = fun(Outcome) ->
    Answer = case Outcome of
        {ok, JSON} -> ["{\"result\":", JSON, "}"];
        {error, Error} -> rabbit_json:encode(#{error => Error})
    end,
    io:put_chars(iolist_to_binary(["warren-answer:", base64:encode(iolist_to_binary(Answer)), $\n]))
end,

case When of
    <<"now">> ->
        Loaded = LoadAll(),
        lists:foreach(fun(Each) -> Print(Call(Each, Loaded)) end, Calls);
    <<"before-boot">> ->
        Loaded = LoadAll(),
        [begin io:format("Warren's module ~ts did not start: ~ts~n", [Name, Error]), halt(1) end
         || #{<<"module">> := Name} = Each <- Calls, {error, Error} <- [Call(Each, Loaded)]];
    <<"startup">> ->
        %% The calls run in a separate process, so that a failure does not stop the node.
        spawn(fun() ->
            Loaded = LoadAll(),
            [logger:warning("Warren's module ~ts did not start: ~ts", [Name, Error], #{domain => [rabbitmq]})
             || #{<<"module">> := Name} = Each <- Calls, {error, Error} <- [Call(Each, Loaded)]]
        end),
        ok
end.
