%% unbounded contains inspections that would take a node down. None of them knows about the budget.
-module(unbounded).

-export([heap/1, binaries/1, children/1, processes/1, result/1, time/1, survivors/1]).

heap(_) -> grow(fun() -> lists:seq(1, 1000) end, []).

binaries(_) -> grow(fun() -> binary:copy(<<1>>, 1 bsl 16) end, []).

%% Each child stays far below the budget.
children(_) ->
    [spawn(fun() -> List = lists:seq(1, 500000), hang(), List end) || _ <- lists:seq(1, 30)],
    hang().

processes(Argument) ->
    spawn(?MODULE, processes, [Argument]),
    spawn(?MODULE, processes, [Argument]),
    hang().

%% The list is small, because its elements share their memory. Its JSON is not.
result(_) -> lists:duplicate(100000, lists:seq(1, 100000)).

time(_) -> hang().

%% survivors counts the processes that the other functions have left behind.
survivors(_) ->
    length([Pid || Pid <- erlang:processes(), Pid =/= self(),
                   {_, {?MODULE, _, _}} <- [process_info(Pid, current_function)]]).

grow(Allocate, Kept) -> grow(Allocate, [Allocate() | Kept]).

hang() -> receive stop -> ok end.
