# Denies queues that are neither durable nor exclusive by default, as upstream's builds of RabbitMQ 4.3 and
# later do. Debian's build permits them.
ARG IMAGE
FROM ${IMAGE}

RUN erl -noshell -eval ' \
      [File] = init:get_plain_arguments(), \
      {ok, _, Chunks} = beam_lib:all_chunks(File), \
      Attributes = binary_to_term(proplists:get_value("Attr", Chunks)), \
      Features = proplists:get_value(rabbit_deprecated_feature, Attributes), \
      {Name, Properties} = lists:keyfind(transient_nonexcl_queues, 1, Features), \
      Denied = lists:keystore(Name, 1, Features, {Name, Properties#{deprecation_phase := denied_by_default}}), \
      Changed = lists:keystore(rabbit_deprecated_feature, 1, Attributes, {rabbit_deprecated_feature, Denied}), \
      {ok, Beam} = beam_lib:build_module(lists:keystore("Attr", 1, Chunks, {"Attr", term_to_binary(Changed)})), \
      ok = file:write_file(File, Beam), \
      halt().' -extra "$(find /usr/lib/rabbitmq /opt -name rabbit_amqqueue.beam 2>/dev/null)"
