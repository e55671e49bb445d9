%% This script is the only way in which Warren's modules get into a node. It compiles the modules of a request for the
%% node's version of Erlang, loads them, and calls their functions. Each function takes one argument and returns one
%% result, both in a form that JSON can express.
%%
%% The variable Request is bound before the script runs: see script in erlang.go. `rabbitmqctl eval` evaluates the
%% script on a running node, and file:eval/1 evaluates it when a node starts.
#{<<"modules">> := Modules, <<"calls">> := Calls, <<"startup">> := AtStartup} =
    rabbit_json:decode(base64:decode(Request)),

%% The depth is limited and arguments are left out, because they can contain messages or secrets.
Describe = fun(Reason, Stack) ->
    Where = [io_lib:format(" in ~w:~w", [M, F]) || {M, F, _, _} <- lists:sublist(Stack, 2)],
    unicode:characters_to_binary([io_lib:format("~0tP", [Reason, 12]), Where])
end,

%% The source is compiled from a file in memory, so that a node with a full disk still answers. Optimizing would double
%% the time that this takes.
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

%% Loading the same version again would take time, and could kill processes that an earlier call has started. The lock
%% keeps commands that start at the same time from each loading it.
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
        %% A process of its own makes these calls, so that a failure does not stop the node.
        spawn(fun() ->
            Loaded = LoadAll(),
            [logger:warning("Warren's module ~ts did not start: ~ts", [Name, Error], #{domain => [rabbitmq]})
             || #{<<"module">> := Name} = Each <- Calls, #{error := Error} <- [Call(Each, Loaded)]]
        end),
        ok
end.
