%% This script listens on the ports that its command line lists, for the test of a firewall. It runs in a plain Erlang
%% virtual machine, without RabbitMQ. It exits after two minutes, in case nobody stops it.
[{ok, _} = gen_tcp:listen(list_to_integer(Port), [{reuseaddr, true}, {backlog, 128}])
 || Port <- init:get_plain_arguments()],
timer:sleep(120000),
halt().
