"""Follows the primary that Sentinel names.

The *primary* is the Redis server that takes writes. *Sentinels* are processes that watch it, and in
a *failover* promote one of its replicas. Each failover raises the *configuration epoch*.

After a planned failover the old primary accepts writes for about ten seconds, and then discards
them. So a client cannot wait for an error. It listens to every Sentinel, sends nothing while a
replica is being promoted, and drops its connections when the primary has changed.
"""

import asyncio
import contextvars
import logging
from collections.abc import Callable, Sequence
from typing import Any

from redis import exceptions
from redis.asyncio import Redis

from holon_actors.integrations.consuming.ending import end_tasks
from holon_actors.telemetry.store_losses import count_loss

POLL_S = 1.0  # Polling backs up the events, which can be missed or denied.
DENIED_POLL_S = 0.05  # Without events, polls have to see a failover before its promotion.
RETRY_S = 0.25
PAUSE_MAX_S = 3.0  # the longest pause for a promotion, which usually takes about a second
_STARTS = "+elected-leader"  # the event with which a failover starts
# The events with which a failover is given up.
_ABORTS = ("-failover-abort-no-good-slave", "-failover-abort-slave-timeout")
_EVENTS = (_STARTS, "+promoted-slave", "+switch-master", *_ABORTS)

_logger = logging.getLogger("holon_actors")

Address = tuple[str, int]


def _address_in(words: list[str]) -> Address:
    _, _, host, port, *_ = words
    return host, int(port)


class PrimaryWatcher:
    """Knows the primary from the first call of `address` until `close`.

    If Sentinels disagree, the one with the latest configuration epoch is right.
    """

    def __init__(
        self, name: str, sentinels: Sequence[Redis], others_min: int, on_switch: Callable[[], None]
    ) -> None:
        self.current: Address | None = None
        self._name = name
        self._sentinels = sentinels
        self._others_min = others_min  # a Sentinel that knows fewer others is not trusted
        self._on_switch = on_switch
        # By the number of each Sentinel: its configuration epoch and primary, or its last error.
        self._responses: dict[int, tuple[int, Address] | Exception] = {}
        self._tasks: list[asyncio.Task[None]] = []
        self._changed = asyncio.Event()
        self._paused_until = 0.0  # the end of the wait for a promotion, or 0.0 if there is none
        self._promoting: set[int] = set()  # the Sentinels that last reported a promotion
        self._has_warned = False

    async def address(self) -> Address:
        """Return the address of the primary. Raises redis-py's `ConnectionError`."""
        if all(task.done() for task in self._tasks):
            self._start()
        while self.current is None and len(self._responses) < len(self._sentinels):
            await self._changed.wait()
        if self.current is None:
            errors = [
                response for response in self._responses.values() if isinstance(response, Exception)
            ]
            text = f"no Sentinel names the primary {self._name!r}: {'; '.join(map(str, errors))}"
            if all(isinstance(error, exceptions.AuthenticationError) for error in errors):
                raise exceptions.AuthenticationError(f"{text} (see sentinel_password)")
            raise exceptions.ConnectionError(text)
        return self.current

    async def wait_for_promotion(self) -> None:
        """Wait while a replica is being promoted."""
        while self._paused_until:
            try:
                async with asyncio.timeout_at(self._paused_until):
                    await self._changed.wait()
            except TimeoutError:
                self._paused_until = 0.0

    async def close(self) -> None:
        """Stop listening, and close the connections to Sentinel."""
        tasks, self._tasks = self._tasks, []
        await end_tasks(*tasks)
        # `address` waits until every Sentinel has a response.
        for number in range(len(self._sentinels)):
            self._responses.setdefault(number, exceptions.ConnectionError("the client was closed"))
        self._notify()
        for sentinel in self._sentinels:
            await sentinel.aclose()

    def _start(self) -> None:
        self.current = None
        self._responses = {}
        self._promoting = set()
        self._paused_until = 0.0
        self._changed = asyncio.Event()  # The event loop may have changed since `close`.
        self._tasks = [
            asyncio.get_running_loop().create_task(self._watch(n), context=contextvars.Context())
            for n in range(len(self._sentinels))
        ]

    def _notify(self) -> None:
        """Wake all tasks that wait for a change."""
        self._changed.set()
        self._changed = asyncio.Event()

    async def _watch(self, number: int) -> None:
        while True:
            try:
                await self._listen(number)
            except Exception as error:  # noqa: BLE001  # `address` reports it
                self._note(number, error)
                await asyncio.sleep(RETRY_S)

    async def _listen(self, number: int) -> None:
        """Ask Sentinel `number` for the primary after each of its events, and every `POLL_S`."""
        sentinel = self._sentinels[number]
        async with sentinel.pubsub() as events:
            await events.subscribe(*_EVENTS)
            poll_s = POLL_S
            while True:
                self._note(number, await self._ask(number))
                try:
                    message = await events.get_message(timeout=poll_s)
                    while message is not None and message["type"] != "message":
                        message = await events.get_message(timeout=poll_s)
                except exceptions.NoPermissionError:
                    self._warn_of_denial()
                    poll_s = DENIED_POLL_S
                    continue
                if message is not None:
                    self._on_event(message["channel"], message["data"].split())

    def _warn_of_denial(self) -> None:
        if not self._has_warned:
            self._has_warned = True
            _logger.warning(
                "Sentinel denied its events, so a failover may be noticed late and lose writes: "
                "allow its user SUBSCRIBE and the channels %s",
                " ".join(f"&{channel}" for channel in _EVENTS),
            )

    def _on_event(self, event: str, words: list[str]) -> None:
        # An event about a primary has the words "master NAME HOST PORT".
        if words[:2] != ["master", self._name]:
            return
        if event == _STARTS and self.current == _address_in(words):
            self._pause()
        elif event in _ABORTS:
            self._paused_until = 0.0
            self._notify()

    def _pause(self) -> None:
        self._paused_until = asyncio.get_running_loop().time() + PAUSE_MAX_S

    async def _ask(self, number: int) -> tuple[int, Address]:
        """Ask one Sentinel for the configuration epoch and the address of the primary."""
        sentinel: Any = self._sentinels[number]
        state = (await sentinel.sentinel_masters()).get(self._name)
        if state is None:
            raise exceptions.ConnectionError("Sentinel does not know this name")
        if int(state["num-other-sentinels"]) < self._others_min:
            raise exceptions.ConnectionError("Sentinel knows fewer than min_other_sentinels")
        host = state["ip"]
        port = state["port"]
        is_promoting = False
        if "failover_in_progress" in state["flags"]:
            # The state has the new epoch with the old address until all replicas have moved.
            host, port = await sentinel.sentinel_get_master_addr_by_name(self._name)
            is_promoting = (host, int(port)) == (state["ip"], int(state["port"]))
        if not is_promoting:
            self._promoting.discard(number)
        elif number not in self._promoting:
            self._promoting.add(number)
            if self.current in (None, (host, int(port))):
                self._pause()  # The failover's event may have been missed or denied.
        return int(state["config-epoch"]), (host, int(port))

    def _rank(self, answer: tuple[int, Address]) -> tuple[int, bool]:
        """Return a response's sort key: the latest epoch wins, and then the current primary."""
        epoch, address = answer
        return epoch, address == self.current

    def _note(self, number: int, response: tuple[int, Address] | Exception) -> None:
        """Record the response of one Sentinel, and switch if the primary has changed."""
        self._responses[number] = response
        answers = [answer for answer in self._responses.values() if isinstance(answer, tuple)]
        # If no Sentinel responds, the last primary is the best guess.
        if answers:
            _, latest = max(answers, key=self._rank)
            before, self.current = self.current, latest
            if before not in (None, latest):
                count_loss("failover")
                _logger.warning(
                    "Redis failover: the primary %r is now %s:%d. Writes that had not been "
                    "replicated to it are lost",
                    self._name,
                    *latest,
                )
                self._paused_until = 0.0
                self._on_switch()
        self._notify()
