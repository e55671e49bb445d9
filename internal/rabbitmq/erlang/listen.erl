%% This script listens on the ports given on its command line, in order to test a firewall. It runs in a
%% plain Erlang VM, without RabbitMQ. It exits after two minutes in case it is never stopped.
[{ok, _} = gen_tcp:listen(list_to_integer(Port), [{reuseaddr, true}, {backlog, 128}])
 || Port <- init:get_plain_arguments()],
timer:sleep(120000),
halt().
