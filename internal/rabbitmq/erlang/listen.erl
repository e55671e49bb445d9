%% This script listens on the ports given on its command line, in order to test a firewall. It runs in a
%% plain Erlang VM, without RabbitMQ. It keeps running until its container is removed.
[{ok, _} = gen_tcp:listen(list_to_integer(Port), [{reuseaddr, true}, {backlog, 128}])
 || Port <- init:get_plain_arguments()],
timer:sleep(infinity).
