"""Each check of the random supervision trees finds a bug in the kernel."""

from dataclasses import replace

from holon_actors.actors import _drain
from holon_actors.actors.kernel import supervisor
from holon_actors.actors.kernel.asks import leaving
from holon_actors.actors.kernel.cells import handling
from holon_actors.actors.kernel.cells.calls import Calls
from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.lifecycle import failures, ordering
from holon_actors.actors.kernel.lifecycle.failures import Failures
from holon_actors.actors.kernel.lifecycle.stop_limit import StopLimit
from holon_actors.actors.kernel.lifecycle.transitions import Lifecycle
from holon_actors.actors.kernel.pools import pool_cell, staffing
from holon_actors.actors.kernel.pools.one_queue import QueueDelivery
from holon_actors.actors.kernel.reply import DeferredReply
from holon_actors.actors.kernel.streams.reading import Reading
from holon_actors.actors.kernel.supervision import Directive, FailureDecision, judge
from holon_actors.testing import UnhandledErrors
from tests.actors.trees.members import ACTIONS
from tests.actors.trees.plans import nested_supervisors, only_a_pool, owner_of_a_pool
from tests.actors.trees.scenario import OPTIONS, random_trees
from tests.planted.kit import assert_found, mutant

# Without asks between actors, as their cycles fail a simulation by default.
scenario = mutant(random_trees, actions=[action for action in ACTIONS if action != "ask"])


def assert_reported(violation, **parts):
    assert_found(mutant(random_trees, **parts), AssertionError, violation, **OPTIONS)


def do_nothing(*args):
    pass


def test_a_timer_that_outlives_its_instance_is_found(monkeypatch):
    monkeypatch.setattr(Cell, "clean_up_instance", do_nothing)
    assert_reported("of an old instance", actions=["periodic timer", "fail"])


def test_a_deferred_ask_that_is_forgotten_is_found(monkeypatch):
    monkeypatch.setattr(DeferredReply, "_abandon", do_nothing)
    assert_reported("no reply", actions=["defer", "fail"], disturbances=["ask"])


def test_a_start_before_the_previous_child_is_ready_is_found(monkeypatch):
    async def do_not_wait(*args):
        pass

    monkeypatch.setattr(ordering.OrderedRestart, "_wait_until_ready", do_not_wait)
    assert_reported("starts out of order")


def test_a_stop_of_the_oldest_child_first_is_found(monkeypatch):
    monkeypatch.setattr(Cell, "list_youngest_first", Cell._ordered_children)
    assert_reported("stops out of order")


def test_a_stop_without_a_time_limit_is_found(monkeypatch):
    monkeypatch.setattr(StopLimit, "_set_timer", do_nothing)
    assert_reported("too late", actions=["hang"], disturbances=["tell", "stop"])


def test_a_hook_that_runs_during_a_handler_is_found(monkeypatch):
    def do_not_wait(limit):
        cell = limit._cell
        if cell.task is not None and cell.current_item is not None:
            cell.abandon_task()
        else:
            apply(limit)

    apply = StopLimit.time_running_code
    monkeypatch.setattr(StopLimit, "time_running_code", do_not_wait)
    assert_reported("two at once", actions=["hang"], disturbances=["tell", "stop"])


def test_a_restart_that_never_starts_the_new_instance_is_found(monkeypatch):
    monkeypatch.setattr(ordering, "_may_start", lambda cell: False)
    assert_reported("stuck", actions=["fail"], disturbances=["tell"])


def test_unread_messages_that_become_no_dead_letters_are_found(monkeypatch):
    monkeypatch.setattr(Cell, "_reject_queue", do_nothing)
    assert_reported("not exactly once", actions=["hang"], disturbances=["tell", "tell", "kill"])


def test_a_message_that_is_handled_again_after_its_failure_is_found(monkeypatch):
    def retry(own, error, message=None):
        if len(getattr(message, "outcomes", ())) == 1:
            own._cell.tell(message)
        fail(own, error, message)

    fail = Failures.fail
    monkeypatch.setattr(Failures, "fail", retry)
    assert_reported("not exactly once", actions=["fail"], disturbances=["tell"])


def test_a_resize_that_stops_a_busy_worker_is_found(monkeypatch):
    monkeypatch.setattr(staffing.PoolWorker, "is_idle", lambda worker, now: True)
    parts = {"actions": ["sleep"], "disturbances": ["tell", "tell", "tell", "resize"]}
    assert_reported("the pool has lost", tree=only_a_pool, **parts)


def test_a_worker_that_stops_at_its_restart_limit_is_found(monkeypatch):
    def stop_at_the_limit(pool, child, decision):
        return FailureDecision(Directive.STOP) if decision.is_over_limit else decision

    monkeypatch.setattr(pool_cell.PoolCell, "_review", stop_at_the_limit)
    parts = {"actions": ["sleep", "slow failure"], "disturbances": ["tell"]}
    assert_reported("the pool has lost", tree=only_a_pool, **parts)


def test_context_variables_that_outlive_their_instance_are_found(monkeypatch):
    def keep_the_context(lifecycle):
        context = lifecycle._cell._context
        retired(lifecycle)
        lifecycle._cell.reset_variables(context)

    retired = Lifecycle._retired
    monkeypatch.setattr(Lifecycle, "_retired", keep_the_context)
    assert_reported("sees the variable", actions=["fail"])


def test_a_timer_that_is_left_after_the_shutdown_is_found(monkeypatch):
    def keep_the_timer(limit):
        if not limit._cell.has_stopped:
            clear(limit)

    clear = StopLimit.cancel_timer
    monkeypatch.setattr(StopLimit, "cancel_timer", keep_the_timer)
    assert_reported("left after the shutdown", actions=["nothing"], disturbances=["tell"])


def test_an_error_of_the_kernel_is_found(monkeypatch):
    monkeypatch.setattr(Cell, "_child_restarted", lambda parent, child: 1 / 0)
    assert_found(mutant(random_trees, actions=["fail"]), UnhandledErrors, **OPTIONS)


def test_a_constructor_that_fails_the_supervisor_is_found(monkeypatch):
    def blame_the_parent(own, error, message=None):
        parent = own._cell.parent_cell
        if own._cell.instance is None and parent.orders_children:
            fail(parent.failures, error)
        fail(own, error, message)

    fail = Failures.fail
    monkeypatch.setattr(Failures, "fail", blame_the_parent)
    assert_reported("fails for the constructor", tree=nested_supervisors)


def test_a_stopped_child_that_restarts_without_its_backoff_is_found(monkeypatch):
    def without_delay(*args):
        return replace(count(*args), delay_s=0.0)

    count = Failures.count_replacement
    monkeypatch.setattr(Failures, "count_replacement", without_delay)
    assert_reported("without its backoff", tree=nested_supervisors)


def test_a_stopped_child_that_gets_a_new_restart_limit_is_found(monkeypatch):
    monkeypatch.setattr(Failures, "inherit_restarts", do_nothing)
    assert_reported("beyond the limit", tree=nested_supervisors)


def test_a_restart_limit_that_outlives_its_supervisor_is_found(monkeypatch):
    def keep_the_restarts(own):
        own._escalated_children = ()

    monkeypatch.setattr(Failures, "forget_children", keep_the_restarts)
    assert_reported("escalates below the limit", tree=nested_supervisors)


def test_a_permanent_child_that_is_not_replaced_is_found(monkeypatch):
    monkeypatch.setattr(supervisor.Supervisor, "_ended", do_nothing)
    assert_reported("is missing", tree=nested_supervisors)


def test_a_child_that_loses_the_shutdown_time_of_its_class_is_found(monkeypatch):
    monkeypatch.setattr(supervisor, "_has_own_limit", lambda cls, dispatcher: False)
    assert_reported("too late", tree=nested_supervisors, actions=["hang"])


def test_an_error_of_decide_that_reaches_the_kernel_is_found(monkeypatch):
    def judge_unguarded(strategy, error, *args):
        strategy.decide(error)
        return judge(strategy, error, *args)

    monkeypatch.setattr(failures, "judge", judge_unguarded)
    assert_found(
        mutant(random_trees, actions=["fail"]), (AssertionError, UnhandledErrors), **OPTIONS
    )


def test_an_answer_that_fails_its_actor_is_found(monkeypatch):
    monkeypatch.setattr(handling, "is_declared_error", do_nothing)
    assert_reported("internal error.*Refusal", actions=["refuse"])


def test_a_last_hook_that_does_not_wait_for_concurrent_calls_is_found(monkeypatch):
    async def do_not_wait(cell):
        pass

    monkeypatch.setattr(Calls, "end_all", do_not_wait)
    assert_reported("two at once: a call", actions=["hang", "fail"])


def test_a_pool_that_leaves_a_message_in_its_queue_and_with_a_worker_is_found(monkeypatch):
    def hand_a_copy(delivery, worker):
        pool = delivery._pool
        item = next(iter(pool._queue))
        hand_next(delivery, worker)
        if pool.processed == 1:
            pool._queue.extendleft([item])

    hand_next = QueueDelivery._hand_next
    monkeypatch.setattr(QueueDelivery, "_hand_next", hand_a_copy)
    assert_reported("not exactly once", tree=only_a_pool, actions=["sleep"], disturbances=["tell"])


def test_a_drain_that_leaves_out_the_children_is_found(monkeypatch):
    monkeypatch.setattr(Lifecycle, "drain_children_too", do_nothing)
    assert_reported("the drain loses", actions=["nothing"], disturbances=["tell"])


def test_a_drain_that_stops_a_child_pool_without_its_backlog_is_found(monkeypatch):
    monkeypatch.setattr(pool_cell.PoolCell, "stop", lambda pool, drain=False: Cell.stop(pool))
    parts = {"actions": ["nothing"], "disturbances": ["tell"]}
    assert_reported("the drain loses", tree=owner_of_a_pool, **parts)


def test_a_drain_that_does_not_count_the_messages_for_stopped_actors_is_found(monkeypatch):
    monkeypatch.setattr(_drain, "_ENDED", ("failed", "killed"))
    assert_reported(
        "the drain counts", tree=owner_of_a_pool, actions=["stash"], disturbances=["tell"]
    )


def test_a_stream_that_ends_before_its_last_items_are_read_is_found(monkeypatch):
    def drop_the_unread(reading, error):
        reading._unread.clear()
        finish(reading, error)

    finish = Reading._finish
    monkeypatch.setattr(Reading, "_finish", drop_the_unread)
    assert_reported("a stream ends after", actions=["nothing"], disturbances=["ask"])


def test_a_caller_that_cancels_the_calls_of_others_is_found(monkeypatch):
    def cancel_all(watch, cell, cancel):
        build(watch, cell, lambda: (cancel(), cell.calls.cancel_all()))

    build = leaving._CallerWatch.__init__
    monkeypatch.setattr(leaving._CallerWatch, "__init__", cancel_all)
    assert_reported("goes on after a cancellation", actions=["sleep"], disturbances=["ask"])
