%% warren_sandbox boots RabbitMQ on a copy of a node's data in such a way that no message leaves its queue
%% automatically.
%%
%% A normally booted node expires messages immediately. It dead-letters them at most once, into queues that
%% have no leader yet or are on another node, so they are lost. It also deletes unused queues, and enforces
%% length limits and stream retention. None of this can be turned off in the configuration.
%%
%% Before RabbitMQ boots, this module therefore loads a few of RabbitMQ's modules with some of their calls
%% redirected to the functions of the same names below. No files are changed, and the nodes of a real
%% cluster never load this module.
-module(warren_sandbox).

-export([boot/1, set_clock/2, enforce_limits/0, next_expiry/1, count_at_shutdown/1, take_dead_letters/1,
         self_test/1]).
-actions([boot/1]).
%% These functions are the targets of the redirected calls.
-export([system_time/1, time_offset/1, send_after/3, args_policy_lookup/3, publish/5, lookup/1, read/2,
         evaluate_retention/2, uid_of/2]).

-define(REDIRECTED, [
    {rabbit_amqqueue_process, [{os, system_time, 1}, {rabbit_misc, send_after, 3},
                               {rabbit_queue_type_util, args_policy_lookup, 3}]},
    {rabbit_classic_queue_index_v2, [{rabbit_recovery_terms, read, 2}]},
    {rabbit_quorum_queue, [{rabbit_queue_type_util, args_policy_lookup, 3}, {rabbit_dead_letter, publish, 5}]},
    {rabbit_fifo_dlx_worker, [{rabbit_exchange, lookup, 1}]},
    {ra_server, [{erlang, system_time, 1}]},
    {ra_server_proc, [{erlang, system_time, 1}, {erlang, time_offset, 1}]},
    {osiris_retention, [{osiris_log, evaluate_retention, 2}]}
]).
-define(CENTURY_SECONDS, (100 * 365 * 86400)).

%% boot boots RabbitMQ in an Erlang VM that does not boot it automatically. The VM exits if this fails.
boot(_) ->
    try
        install()
    catch
        _:Reason ->
            io:format("Warren cannot keep messages from expiring in this version of RabbitMQ: ~0p~n", [Reason]),
            halt(1)
    end,
    try
        rabbit:boot()
    catch
        _:Failure ->
            io:format("RabbitMQ cannot boot: ~0P~n", [Failure, 30]),
            halt(1)
    end.

install() ->
    Self = self(),
    spawn(fun() ->
        ets:new(?MODULE, [named_table, public, ordered_set]),
        Self ! table_created,
        timer:sleep(infinity)
    end),
    receive table_created -> ok end,
    Optional = [{rabbit_sole_conn, [{ra_directory, uid_of, 2}]} || code:which(rabbit_sole_conn) =/= non_existing],
    lists:foreach(fun({Module, Calls}) -> warren_redirect:load(Module, Calls, ?MODULE) end, ?REDIRECTED ++ Optional).

%% set_clock sets the frozen clock of a queue's process, in milliseconds since 1970.
set_clock(Pid, Time) ->
    true = ets:insert(?MODULE, {{clock, Pid}, Time}).

%% enforce_limits makes the queues' real settings visible again, from the next time that the queues read
%% them.
enforce_limits() ->
    true = ets:insert(?MODULE, {enforce_limits, true}).

%% next_expiry returns when the first message of a classic queue expires, or infinity.
next_expiry(Pid) ->
    ets:lookup_element(?MODULE, {next_expiry, Pid}, 2, infinity).

%% count_at_shutdown returns how many persistent messages a classic queue had when its node was stopped. It returns
%% null if the queue was not shut down cleanly.
count_at_shutdown(Name) ->
    Directory = filename:basename(rabbit_classic_queue_index_v2:queue_dir("", Name)),
    ets:lookup_element(?MODULE, {count_at_shutdown, iolist_to_binary(Directory)}, 2, null).

%% take_dead_letters removes and returns the messages that a quorum queue has tried to dead-letter.
take_dead_letters(Name) ->
    Key = {dead_letter, Name, '_'},
    Messages = ets:select(?MODULE, [{{Key, '$1'}, [], ['$1']}]),
    true = ets:match_delete(?MODULE, {Key, '_'}),
    Messages.

%% Every queue's clock is frozen, by default at the start of 1970.
system_time(Unit) ->
    case is_queue() of
        true -> erlang:convert_time_unit(ets:lookup_element(?MODULE, {clock, self()}, 2, 0), millisecond, Unit);
        false -> erlang:system_time(Unit)
    end.

%% Ra sets timers for the real time at which a message expires. Without this offset, they would fire
%% continuously.
time_offset(Unit) ->
    case is_queue() of
        true -> erlang:time_offset(Unit) - erlang:convert_time_unit(?CENTURY_SECONDS, second, Unit);
        false -> erlang:time_offset(Unit)
    end.

is_queue() ->
    Self = self(),
    Self =/= whereis(rabbitmq_metadata) andalso Self =/= whereis(rabbit_stream_coordinator).

%% A classic queue sets a timer for the expiry of its first message. Its clock is frozen at 0, so the delay
%% equals the expiry time.
send_after(Delay, Pid, {drop_expired, _} = Message) ->
    true = ets:insert(?MODULE, {{next_expiry, Pid}, Delay}),
    rabbit_misc:send_after(Delay, Pid, Message);
send_after(Delay, Pid, Message) ->
    rabbit_misc:send_after(Delay, Pid, Message).

%% This hides the settings that would remove messages or delete the queue. A quorum queue keeps the delivery limit that
%% it gets here when it starts in the restored cluster.
args_policy_lookup(Key, Resolve, Q) ->
    case {ets:member(?MODULE, enforce_limits), Key} of
        {false, <<"expires">>} -> undefined;
        {false, <<"max-length">>} -> undefined;
        {false, <<"max-length-bytes">>} -> undefined;
        {false, <<"delivery-limit">>} -> -1;
        _ -> default_limit:args_policy_lookup(Key, Resolve, Q)
    end.

%% A quorum queue can still dead-letter messages while it applies the end of its log. They are captured here
%% and put back later.
publish(Message, _Reason, _Exchange, _RoutingKey, Name) ->
    true = ets:insert(?MODULE, {{dead_letter, Name, erlang:unique_integer([monotonic])}, Message}),
    ok.

%% With at-least-once dead-lettering, a queue keeps its dead-lettered messages for as long as it cannot find
%% the exchange.
lookup(_Exchange) ->
    {error, not_found}.

read(VHost, Directory) ->
    Result = rabbit_recovery_terms:read(VHost, Directory),
    case Result of
        {ok, Terms} when is_list(Terms) ->
            Count = proplists:get_value(persistent_count, Terms, null),
            true = ets:insert(?MODULE, {{count_at_shutdown, iolist_to_binary(Directory)}, Count});
        _ ->
            true
    end,
    Result.

evaluate_retention(Directory, _Rules) ->
    osiris_log:evaluate_retention(Directory, []).

%% RabbitMQ 4.4 can have a Raft group for the unique connections of AMQP 1.0 clients. The boot would wait for its leader
%% for five minutes.
-spec uid_of(atom(), atom()) -> undefined.
uid_of(_System, _Server) ->
    undefined.

%% self_test redirects the calls in a running node. It is a part of the self-test of warren_replicas, which then checks
%% their effect.
self_test(#{classic := #{<<"vhost">> := VHost, <<"name">> := Name}}) ->
    install(),
    null = count_at_shutdown(rabbit_misc:r(VHost, queue, Name)),
    {error, not_found} = read(VHost, "absent").
