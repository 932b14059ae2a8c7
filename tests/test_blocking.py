"""The blocking API, used without an event loop."""

from __future__ import annotations

import asyncio
import gc
import os
import signal
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any

import pytest

from holon_actors import (
    Actor,
    ActorStopped,
    AskTimeout,
    Bounded,
    ConfigError,
    DeadLetter,
    EndpointInUse,
    FlowInputError,
    HandlerExited,
    LateAnswer,
    NodeUnreachable,
    Request,
    SystemNotRunning,
    flow,
    message,
    remotable,
)
from holon_actors.actors.kernel.asks import thread_asks
from holon_actors.blocking import ActorSystem, BlockedLoop, Debugger, Engine, _loop
from tests.actors.kit import PATIENT
from tests.support.forks import in_fork


@message
class Deposit:
    amount: int


@message
class Balance(Request[int]):
    pass


@message
class Never(Request[int]):
    pass


class Account(Actor):
    def __init__(self, opening: int = 0) -> None:
        self.balance = opening
        self.kept: list[Any] = []

    def receive(self, message: Any, sender: Any) -> Any:
        match message:
            case Deposit(amount=amount):
                self.balance += amount
            case Balance():
                return self.balance
            case Never():
                self.kept.append(self.defer_reply())
        return None


@flow
def add(x: int, y: int) -> int:
    return x + y


def test_an_actor_is_told_and_asked_without_await() -> None:
    with ActorSystem("bank", **PATIENT) as system:
        account = system.spawn(Account, 10, name="ada")
        account.tell(Deposit(5))
        assert account.ask(Balance(), timeout=30) == 15
        assert account.path == "/user/ada"
        assert system.lookup("/user/ada") == account
        assert system.ref(str(account.address)) == account
        assert [a.path for a in system.snapshot()] == ["/user/ada"]


def test_an_ask_ends_with_the_errors_of_the_async_one() -> None:
    with ActorSystem("bank", **PATIENT) as system:
        account = system.spawn(Account)
        with pytest.raises(AskTimeout):
            account.ask(Never(), timeout=0.01)
        account.stop()
        with pytest.raises(ActorStopped):
            account.ask(Balance())
        assert not account.is_alive


def test_send_waits_for_room() -> None:
    reported = threading.Event()

    class Slow(Actor):
        def __init__(self) -> None:
            self.handled = 0

        async def receive(self, message: Any, sender: Any) -> None:
            await asyncio.sleep(0)
            self.handled += 1
            if self.handled == 10:
                reported.set()

    with ActorSystem("bank", **PATIENT) as system:
        slow = system.spawn(Slow, mailbox=Bounded(1))
        for n in range(10):
            slow.send(n)
        assert reported.wait(30)
        assert system.statistics().dead_letters == 0


def test_events_reach_a_blocking_reader() -> None:
    with ActorSystem("bank", **PATIENT) as system:
        letters = system.events.stream(DeadLetter)
        account = system.spawn(Account)
        account.kill()
        with pytest.raises(ActorStopped):
            account.ask(Balance())
        account.tell(Deposit(1))
        assert next(letters).message == Deposit(1)


def test_blocking_inside_the_systems_own_loop_is_refused() -> None:
    class Nosy(Actor):
        def receive(self, message: Any, sender: Any) -> Any:
            return message.ask(Balance())

    with ActorSystem("bank", **PATIENT) as system:
        account = system.spawn(Account)
        with pytest.raises(BlockedLoop):
            system.spawn(Nosy).ask(account)


def test_a_pool_answers() -> None:
    with ActorSystem("bank", **PATIENT) as system:
        pool = system.spawn_pool(Account, 7, size=2, routing="broadcast")
        assert pool.ask(Balance()) == [7, 7]


def test_flows_run_on_a_blocking_engine() -> None:
    with Engine(max_concurrency=2) as engine:
        assert engine.execute(add, (5, 3)) == 8
        execution = engine.submit(add, {"x": 1, "y": 2})
        assert execution.result(timeout=30) == 3
        assert execution.status == "succeeded"
        assert engine.future(add, (2, 2)).result() == 4
        with pytest.raises(FlowInputError):
            engine.execute(add, "nonsense")
        assert engine.stats().succeeded == 3


def test_a_flow_is_debugged_without_await() -> None:
    @flow
    def inc(x: int) -> int:
        return x + 1

    with Debugger(inc | inc, timeout=30) as debugger:
        inner = debugger.set_breakpoint("inc")
        assert debugger.run(1).value == 1
        assert debugger.step_over().value == 2
        debugger.edit(10)
        assert [run.value for run in debugger.history] == [1, 1, 10]
        debugger.remove_breakpoint(inner)
        assert debugger.resume().status == "done"
        assert debugger.result == 11
        assert debugger.recording().flow == "pipe"
        assert debugger.run(5, stop_first=True).node == "pipe"  # the end cancels it
    assert debugger.state.status == "failed"


def test_a_debugger_waits_no_longer_than_its_timeout() -> None:
    async def forever(x: int) -> None:
        await asyncio.Event().wait()

    with Debugger(flow(forever), timeout=0.01) as debugger:
        with pytest.raises(TimeoutError):
            debugger.run(1)
        assert debugger.state.status == "running"
        debugger.cancel()


def test_an_execution_can_be_cancelled() -> None:
    release = threading.Event()

    @flow
    def wait() -> None:
        release.wait(30)

    with Engine(max_concurrency=1) as engine:
        execution = engine.submit(wait)
        with pytest.raises(TimeoutError):
            execution.result(timeout=0.01)
        assert execution.cancel()
        release.set()


def test_nothing_runs_on_after_the_block() -> None:
    before = set(threading.enumerate())
    with ActorSystem("bank", **PATIENT) as system:
        system.spawn(Account, dispatcher="thread").ask(Balance())
    with Engine() as engine:
        engine.execute(add, (1, 1))
    for thread in set(threading.enumerate()) - before:
        thread.join(30)  # one that was told to end may still be doing so
    assert set(threading.enumerate()) <= before


class Exits(Actor):
    def receive(self, message: Any, sender: Any) -> Any:
        if message == "exit":
            raise SystemExit(3)
        return message


def test_a_handler_s_exit_reaches_its_asker_and_leaves_the_system_running() -> None:
    with ActorSystem("exits") as system:
        ref = system.spawn(Exits)
        with pytest.raises(HandlerExited):
            ref.ask("exit")
        assert ref.ask("x") == "x"


@pytest.mark.slow
def test_everything_ends_at_once_after_a_shutdown() -> None:
    with ActorSystem("over") as system:
        ref = system.spawn(Exits)
        report = system.shutdown()
    assert system.shutdown() is report
    for verb in (ref.ask, ref.send):
        with pytest.raises(ActorStopped):
            verb("x")
    ref.tell("x")
    ref.stop()
    with pytest.raises(SystemNotRunning):
        system.spawn(Exits)
    gc.collect()  # nothing complains of never having been awaited


def test_tasks_that_were_left_running_are_cancelled_at_the_end() -> None:
    ends: list[str] = []

    async def forever() -> None:
        try:
            await asyncio.Event().wait()
        finally:
            ends.append("cancelled")

    class Leaves(Actor):
        def receive(self, message: Any, sender: Any) -> None:
            self.task = asyncio.create_task(forever())

    with ActorSystem("leaves") as system:
        system.spawn(Leaves).ask(1)
    assert ends == ["cancelled"]


@remotable
class Opened(Account):
    """An account that other systems may spawn."""


@pytest.mark.system
def test_systems_that_listen_reach_one_another_without_await() -> None:
    with (
        ActorSystem("one", bind="tcp://127.0.0.1:0", attach=False, **PATIENT) as one,
        ActorSystem("two", bind="tcp://127.0.0.1:0", attach=False, **PATIENT) as two,
    ):
        account = two.spawn(Account, 10, name="ada")
        assert two.endpoint is not None
        far = one.ref(str(account.address))
        far.tell(Deposit(5))
        far.send(Deposit(1))
        assert far.ask(Balance()) == 16
        assert one.connect(f"tcp://{two.endpoint}").name == "two"
        spawned = one.spawn_remote(f"tcp://{two.endpoint}", Opened, 3, name="bob")
        assert spawned.ask(Balance()) == 3
        assert two.lookup("/user/bob") is not None
    with ActorSystem("hasty", heartbeat=0.2) as hasty:
        gone = hasty.ref("holon://three@127.0.0.1:9/user/x")
        with pytest.raises(NodeUnreachable):
            gone.ask(Balance(), timeout=30)


@pytest.mark.system
def test_a_cluster_is_joined_and_left_without_await() -> None:
    with (
        ActorSystem("one", bind="tcp://127.0.0.1:0", attach=False, **PATIENT) as one,
        ActorSystem("two", bind="tcp://127.0.0.1:0", attach=False, **PATIENT) as two,
    ):
        one.cluster.join(f"tcp://{two.endpoint}", 30)
        assert {(m.name, m.state) for m in one.cluster.members} == {
            ("one", "alive"),
            ("two", "alive"),
        }
        with pytest.raises(ConfigError, match="leave"):
            one.cluster.down("one")
        one.cluster.leave()
        assert ("one", "left") in {(m.name, m.state) for m in one.cluster.members}


@pytest.mark.system
def test_a_system_that_cannot_listen_leaves_no_thread_behind() -> None:
    with ActorSystem("one", bind="tcp://127.0.0.1:0", attach=False, **PATIENT) as one:
        with pytest.raises(EndpointInUse):
            ActorSystem("two", bind=f"tcp://{one.endpoint}", attach=False)
        assert "holon-blocking two" not in [thread.name for thread in threading.enumerate()]


FORKED: dict[str, Callable[[ActorSystem, Any, Engine], Any]] = {
    "spawn": lambda system, ref, engine: system.spawn(Account),
    "ask": lambda system, ref, engine: ref.ask(Balance(), timeout=30),
    "ask_future": lambda system, ref, engine: ref.ask_future(Balance()),
    "wait_stopped": lambda system, ref, engine: ref.wait_stopped(30),
    "stop": lambda system, ref, engine: ref.stop(),
    "shutdown": lambda system, ref, engine: system.shutdown(timeout=30),
    "with system": lambda system, ref, engine: system.__exit__(None, None, None),
    "execute": lambda system, ref, engine: engine.execute(add, (1, 2), timeout=30),
    "submit": lambda system, ref, engine: engine.submit(add, (1, 2)),
    "future": lambda system, ref, engine: engine.future(add, (1, 2)),
    "stats": lambda system, ref, engine: engine.stats(),
    "shutdown engine": lambda system, ref, engine: engine.shutdown(timeout=30),
    "with engine": lambda system, ref, engine: engine.__exit__(None, None, None),
}


@pytest.mark.system
@pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")
def test_every_call_in_a_forked_process_fails_at_once_and_names_the_fork() -> None:
    with ActorSystem("web") as system, Engine(name="web") as engine:
        ref = system.spawn(Account)
        for verb, use in FORKED.items():
            text = in_fork(partial(use, system, ref, engine))
            assert f"SystemNotRunning: web was created in process {os.getpid()}, and" in text, verb
        assert in_fork(lambda: ref.tell(Deposit(1))) == "None"
        error = KeyError()
        assert in_fork(lambda: system.__exit__(KeyError, error, None)) == "None"
        assert in_fork(lambda: engine.__exit__(KeyError, error, None)) == "None"
        assert ref.ask(Balance()) == 0
        assert engine.execute(add, (1, 2)) == 3


def test_an_ask_that_does_not_block_keeps_its_place() -> None:
    with ActorSystem("bank", **PATIENT) as system:
        account = system.spawn(Account)
        before = account.ask_future(Balance())
        account.tell(Deposit(5))
        assert before.result(30) == 0
        assert account.ask(Balance()) == 5
        never = account.ask_future(Never())
        assert never.cancel()


class Interrupter(Actor):
    """Interrupts the main thread, which asks, and answers later."""

    def __init__(self) -> None:
        self.replies: list[Any] = []

    def receive(self, message: Any, sender: Any) -> Any:
        if message == "late":
            return self.replies.pop().send("too late")
        self.replies.append(self.defer_reply())
        main = threading.main_thread().ident
        assert main is not None
        signal.pthread_kill(main, signal.SIGINT)
        return None


def test_a_ctrl_c_ends_the_wait_for_an_answer() -> None:
    with ActorSystem("bank", **PATIENT) as system:
        late = system.events.stream(LateAnswer)
        ref = system.spawn(Interrupter, dispatcher="thread")
        with pytest.raises(KeyboardInterrupt):
            ref.ask("interrupt", timeout=30.0)
        ref.tell("late")
        assert next(late).ref == ref.ref


def test_a_ctrl_c_right_after_the_message_was_sent_ends_the_ask(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    post, asks = thread_asks.post_ask, []

    def post_and_interrupt(*arguments: Any) -> None:
        post(*arguments)
        asks.append(arguments[-1])
        raise KeyboardInterrupt

    with ActorSystem("bank", **PATIENT) as system:
        account = system.spawn(Account)
        with monkeypatch.context() as patch:
            patch.setattr(thread_asks, "post_ask", post_and_interrupt)
            with pytest.raises(KeyboardInterrupt):
                account.ask(Never())
        account.send(Balance())  # after all that the event loop was told before
        assert asks[0].done()


def test_an_actor_drains_and_is_waited_for() -> None:
    with ActorSystem("bank", **PATIENT) as system:
        account = system.spawn(Account, dispatcher="thread")
        with pytest.raises(TimeoutError):
            account.wait_stopped(timeout=0.01)
        for _ in range(100):
            account.tell(Deposit(1))
        balance = account.ask_future(Balance())
        account.stop(drain=True)
        assert account.wait_stopped(timeout=30) == "stopped"
        assert balance.result(0) == 100
    assert account.wait_stopped() == "stopped"


def test_closing_a_loop_ends_a_call_that_ignores_its_cancellation(monkeypatch):
    monkeypatch.setattr(_loop, "_LAST_GRACE_S", 0.0)
    loop, has_begun, waits = _loop.Loop("shop"), threading.Event(), []

    async def stubborn():
        waits.append(asyncio.current_task())
        waits[0]._log_destroy_pending = False
        has_begun.set()
        with suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        await asyncio.Event().wait()

    with ThreadPoolExecutor(1) as threads:
        call = threads.submit(loop.run, stubborn())
        has_begun.wait(30)
        loop.close()
        assert isinstance(call.exception(30), SystemNotRunning)


def test_a_call_that_reaches_a_loop_after_its_last_turn_raises(monkeypatch):
    loop = _loop.Loop("shop")
    monkeypatch.setattr(_loop.Loop, "while_waiting", lambda start: loop.close() or start())
    with pytest.raises(SystemNotRunning, match="shop has been shut down"):
        loop.call(int)


@pytest.mark.parametrize("kind", [Engine, ActorSystem])
def test_threads_that_shut_down_together_all_get_the_report(kind):
    running = kind()
    with ThreadPoolExecutor(4) as threads:
        calls = [threads.submit(running.shutdown) for _ in range(4)]
        assert all(call.result(30) is not None for call in calls)


def test_a_stream_of_events_keeps_the_unread_ones_after_the_shutdown():
    with ActorSystem() as system:
        events = system.events.stream(DeadLetter)
        for text in "ab":
            system.dead_letter(text, None, system.ref("holon://holon/nobody"), "stopped")
    assert [event.message for event in events] == ["a", "b"]
