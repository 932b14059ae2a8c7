"""How many messages run together."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from holon_actors import flow
from holon_actors.integrations.consuming.batches import Batches, Pairs
from holon_actors.integrations.consuming.settings import ConsumerSettings
from holon_actors.integrations.consuming.source import Message
from holon_actors.serving import Answer, Call, Code, Part
from holon_actors.serving.statistics import FlowStatistics


class ScriptedServer:
    """Has the calls that were begun, for the test to answer."""

    def __init__(self) -> None:
        self.calls: list[tuple[Call, Callable[[Answer], None]]] = []
        self.retries = False
        self.statistics = {"flow": FlowStatistics()}

    def begin(self, call: Call, answered: Callable[[Answer], None]) -> None:
        self.calls.append((call, answered))


class Bench:
    """Batches on a clock that the test sets."""

    def __init__(self) -> None:
        self.now = 0.0
        self.server = ScriptedServer()
        self.answered: list[tuple[Message, Answer]] = []
        self.again: list[Pairs] = []
        settings = ConsumerSettings.of(
            flow(lambda x: x),
            owner="Bench",
            format="json",
            concurrency=10,
            max_attempts=1,
            timeout=30.0,
            priority="normal",
            output=None,
            letters=None,
            halts=False,
        )
        server: Any = self.server
        self.batches = Batches(
            server, settings, lambda: self.now, self.answered.extend, self.again.append
        )

    def run(self, messages: int, done: int, seconds: float, *, elsewhere: bool = False) -> None:
        """Run a batch that gets through so many of its messages."""
        self.batches.start([(Message("s", str(n), b"", None), n) for n in range(messages)])
        call, answered = self.server.calls.pop()
        if not elsewhere:
            call.input.clock()
        self.now += seconds
        if not elsewhere:
            call.input.clock()
        answered(Answer(Code.OK, Part([None] * done)))


def test_the_quicker_a_flow_is_the_more_messages_run_together() -> None:
    bench = Bench()
    for size in (1, 2, 4, 8):
        assert bench.batches.size == size
        bench.run(size, size, 0.0001)
    bench.run(16, 16, 0.01)
    assert bench.batches.size == 8


def test_flows_in_another_process_run_by_themselves() -> None:
    bench = Bench()
    for _ in range(3):
        bench.run(1, 1, 0.0001, elsewhere=True)
    assert bench.batches.size == 1


async def test_messages_behind_one_that_has_become_slow_run_beside_each_other() -> None:
    bench = Bench()
    bench.batches.size = 8
    bench.run(4, 1, 1.0)
    await asyncio.sleep(0)
    assert [len(pairs) for pairs in bench.again] == [1, 1, 1]


async def test_a_timeout_blames_the_message_that_ran_and_repeats_none_that_has_finished() -> None:
    bench = Bench()
    bench.batches.start([(Message("s", str(n), b"", None), n) for n in range(4)])
    call, answered = bench.server.calls.pop()
    call.input.progress, call.input.begun = (0.0, ["a", "b"], 1), 3
    answered(late := Answer(Code.TIMED_OUT))
    await asyncio.sleep(0)
    answers = [answer for _, answer in bench.answered]
    assert answers == [Answer(Code.OK, "a"), Answer(Code.OK, "b"), late]
    assert [value for pairs in bench.again for _, value in pairs] == [3]
