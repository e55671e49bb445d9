# Breaks internal functions of RabbitMQ in the way that a new release might. RENAME lists MODULE:ATOM pairs,
# separated by spaces. Each atom is renamed within its module, whether it is a function name or a map key.
ARG IMAGE
FROM ${IMAGE}
ARG RENAME

RUN for pair in $RENAME; do \
      erl -noshell -eval ' \
        [File, Name] = init:get_plain_arguments(), \
        {ok, _, Chunks} = beam_lib:all_chunks(File), \
        Atoms = proplists:get_value("AtU8", Chunks), \
        [Start] = [S || {S, Length} <- binary:matches(Atoms, list_to_binary(Name)), \
                        lists:member(binary:at(Atoms, S - 1), [Length, Length * 16])], \
        <<Before:Start/binary, _, After/binary>> = Atoms, \
        Renamed = {"AtU8", <<Before/binary, "x", After/binary>>}, \
        {ok, Beam} = beam_lib:build_module(lists:keystore("AtU8", 1, Chunks, Renamed)), \
        ok = file:write_file(File, Beam), \
        halt().' -extra "$(find /usr/lib/rabbitmq /opt -name "${pair%:*}.beam" 2>/dev/null)" "${pair#*:}" || exit 1; \
    done
