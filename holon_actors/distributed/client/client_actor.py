"""The client's actor: finds the coordinator that leads, and receives results."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from typing import Any
from weakref import WeakValueDictionary

from holon_transports import CodecError

from holon_actors.actors import Actor, ActorRef, ActorStopped, NodeUnreachable, Terminated
from holon_actors.actors.kernel.component import Component
from holon_actors.actors.remote.endpoints import endpoint_text
from holon_actors.actors.remote.error_codec import describe
from holon_actors.actors.remote.flow_control import has_capacity, tell_always, wait_capacity
from holon_actors.actors.remote.remote_ref import sends_copies
from holon_actors.distributed import messages
from holon_actors.distributed.client.open_job import OpenedJob
from holon_actors.distributed.errors import CoordinatorUnreachable
from holon_actors.distributed.nested_jobs import current_nesting, waiting_for_job
from holon_actors.distributed.packed import Packed, owned
from holon_actors.distributed.peer_link import Linked, NotLinked, PeerLink
from holon_actors.distributed.reports import NotLeading
from holon_actors.jobs import JobError, JobTimeout
from holon_actors.serving import OutcomeUnknown
from holon_actors.util.random_source import RandomSource
from holon_actors.util.user_errors import add_note

COORDINATOR = "coordinator"
REPLY_TIMEOUT_S = 10.0
FIND_S = 30.0
AGAIN_S = 0.05  # before a question is repeated
SPARE_S = 2.0  # after a time limit, for the error of the coordinator, which reports more
_WARNINGS_MAX = 1_000  # that are remembered, so that each is logged once

_log = logging.getLogger("holon_actors")


class Contact:
    """The coordinator that leads, and the jobs of this client."""

    def __init__(self, rng: Callable[[], RandomSource]) -> None:
        self._rng = rng  # known once the system runs
        self.leader: ActorRef[Any] | None = None
        self.protocol = messages.PROTOCOL  # of the leader
        self.actor: ActorRef[Any] | None = None
        self.found = asyncio.Event()
        self.is_stopped = False
        self.jobs: dict[str, OpenedJob] = {}  # that have not ended
        self._ended: WeakValueDictionary[str, OpenedJob] = WeakValueDictionary()  # in use still
        self.unreachable: dict[str, str] = {}
        self.busy: set[str] = set()  # addresses of coordinators that run, but have not responded
        self._asking: dict[asyncio.Timeout, None] = {}  # ends the asks of a former leader

    def new_id(self) -> str:
        """Return an id for a job."""
        return f"{self._rng().randrange(1 << 64):016x}"

    def send(self, message: Any) -> None:
        """Send to the coordinator that leads. If there is none, the next one learns of all jobs."""
        if self.leader is not None:
            tell_always(self.leader, message, self.actor)

    def send_input(
        self, job: OpenedJob, value: Packed, count: int, *, complete: bool = False
    ) -> None:
        """Send the input of the next tasks. Raises `CodecError` if the link cannot carry it."""
        piece = job.input_of(value, count, complete=complete)
        try:
            self.send(piece)
        except CodecError as error:
            job.take_back(piece)
            add_note(error, f"input of task {piece.start} of flow {job.opened.flow!r}")
            raise

    @property
    def may_send(self) -> bool:
        """Whether there is a leader, and its link has space."""
        return self.leader is not None and not self.is_stopped and has_capacity(self.leader)

    async def wait_to_send(self, job: OpenedJob) -> None:
        """Wait until `may_send`. Raises as `wait_changed` does."""
        opened = job.opened
        is_short = not opened.durable and opened.timeout_s is not None and opened.timeout_s < FIND_S
        while not self.may_send:
            try:
                async with asyncio.timeout_at(job.until):
                    await self.find(opened.timeout_s if is_short else None)
                    assert self.leader is not None
                    await self._of_leader(wait_capacity(self.leader))
                    await asyncio.sleep(0)  # if the link is lost, the actor hears of it
            except TimeoutError:
                raise JobTimeout(opened.overdue()) from None

    async def find(self, timeout: float | None = None) -> None:
        """Wait until a coordinator leads. Raises `CoordinatorUnreachable` after `timeout`, or
        without one after `FIND_S` unless a coordinator is busy.
        """
        while not self.found.is_set():  # a leader may be lost before this task wakes up
            try:
                async with asyncio.timeout(FIND_S if timeout is None else timeout):
                    while not self.found.is_set():
                        await self.found.wait()
            except TimeoutError:
                if timeout is not None or not self.busy:
                    raise self._unreachable() from None
        if self.is_stopped:
            raise _stopped()

    def _unreachable(self) -> CoordinatorUnreachable:
        reasons = "; ".join(f"{url}: {why}" for url, why in self.unreachable.items())
        text = f"no leading coordinator found: {reasons or 'no reachable one is the leader'}"
        return CoordinatorUnreachable(text)

    async def wait_changed(self, job: OpenedJob) -> None:
        """Wait until `job.changed` is set. Raises `CoordinatorUnreachable` if no coordinator leads
        for `FIND_S`, and `JobTimeout` if no coordinator has ended a job whose time is over.
        """
        if current_nesting.get() is not None:
            await waiting_for_job(self._wait_changed(job))
        elif job.until is None and self.is_found:
            await job.changed.wait()
        else:
            await self._wait_changed(job)

    async def _wait_changed(self, job: OpenedJob) -> None:
        try:
            async with asyncio.timeout_at(job.until):
                if not self.is_found:
                    await self.find()
                await job.changed.wait()
        except TimeoutError:
            raise JobTimeout(job.opened.overdue()) from None

    def lose_leader(self) -> None:
        """Wait for the next coordinator that leads. Those who wait for a job wake up for that."""
        self.leader = None
        self.found.clear()
        for job in self.jobs.values():
            job.changed.set()

    @property
    def is_found(self) -> bool:
        """Whether a coordinator leads, as far as this client knows."""
        return self.found.is_set() and not self.is_stopped

    def stop(self) -> None:
        """End all waiting, as no more replies will come. Jobs that were submitted go on."""
        self.is_stopped = True
        self.found.set()
        error = describe(_stopped())
        for job in list(self.jobs.values()):
            job.on_ended(messages.JobEnded(job.opened.id, "unknown", error=error))
            self.end(job)

    async def ask(self, question: Any, timeout: float = REPLY_TIMEOUT_S) -> Any:
        """Ask the coordinator that leads. If it ends meanwhile, ask the next one."""
        while True:
            await self.find()
            leader = self.leader
            assert leader is not None
            try:
                reply = await self._of_leader(leader.ask(question, timeout))
            except (ActorStopped, NodeUnreachable):
                reply = NotLeading()
            if not isinstance(reply, NotLeading):
                return reply
            await asyncio.sleep(AGAIN_S)  # the client's actor hears of it too

    async def _of_leader(self, waiting: Awaitable[Any]) -> Any:
        """Return the result of `waiting`, or `NotLeading` as soon as another coordinator leads. The
        former leader may be busy, and then its link stays up.
        """
        limit = asyncio.timeout(None)
        try:
            async with limit:
                self._asking[limit] = None
                return await waiting
        except TimeoutError:
            if not limit.expired():
                raise
            return NotLeading()
        finally:
            self._asking.pop(limit, None)

    def change_leader(self, leader: ActorRef[Any]) -> None:
        """Send everything to this coordinator from now on."""
        if leader != self.leader:
            asking, self._asking = self._asking, {}
            for limit in asking:
                limit.reschedule(asyncio.get_running_loop().time())
        self.leader = leader
        self.found.set()

    def job(self, job_id: str) -> OpenedJob | None:
        """Return a job that this client knows."""
        return self.jobs.get(job_id) or self._ended.get(job_id)

    def end(self, job: OpenedJob) -> None:
        """Keep a job that has ended only as long as the caller uses it."""
        if self.jobs.pop(job.opened.id, None) is not None:
            self._ended[job.opened.id] = job

    def open(self, job: OpenedJob) -> None:
        """Start a job, or follow one that was started elsewhere. Raises `JobError` if the leader
        would ignore one of its options.
        """
        if self.protocol < messages.PROTOCOL and (error := _unknown_option(job.opened)) is not None:
            raise error
        self.jobs[job.opened.id] = job
        job.held_from = None
        job.may_run = self.leader is not None
        self.send(
            job.opened if job.opened.flow else messages.FollowJob(job.opened.id, messages.PROTOCOL)
        )

    def follow(self, job: OpenedJob) -> None:
        """Read the results of a durable job from the first one."""
        self.jobs[job.opened.id] = job
        self.send(messages.FollowJob(job.opened.id, messages.PROTOCOL))

    def cancel(self, job: OpenedJob) -> None:
        """End a job without a result, now or as soon as a coordinator leads."""
        job.is_cancelled = True
        self.send(messages.CancelJob(job.opened.id))

    def close(self, job: OpenedJob) -> None:
        """Read no more of a job. It ends with that, unless it is durable and accepted."""
        if self.jobs.get(job.opened.id) is not job:
            return  # it has ended, or was never opened
        del self.jobs[job.opened.id]
        job.changed.set()  # for a second `submit` with its id
        if job.ended is None:
            self.send(messages.CancelJob(job.opened.id, withdrawn=True))


def _unknown_option(opened: messages.OpenJob) -> JobError | None:
    """Return the error of a job that a coordinator of an older release would run wrongly."""
    options = {
        "compositions": opened.composition is not None,
        "requires=": bool(opened.requires),
        "each=": opened.each and opened.durable,
        "wait_for_workers=": opened.wait_for_workers_s is not None,
    }
    unknown = ", ".join(name for name, is_used in options.items() if is_used)
    text = f"flow {opened.flow!r}: the coordinator runs an older release of Holon without {unknown}"
    return JobError(text) if unknown else None


def _stopped() -> CoordinatorUnreachable:
    return CoordinatorUnreachable("this coordinator or client has been stopped")


class LocalReplaced:
    """The local coordinator has a new actor. No message for the wire."""


class ClientActor(Actor):
    """Listens to coordinators. `local` is one in the same system."""

    def __init__(
        self, contact: Contact, coordinators: Sequence[str], local: Component | None = None
    ) -> None:
        self._contact = contact
        self._coordinators = coordinators
        self._dialled: set[str] = set()
        self._local = local
        self._epoch = 0
        self._warnings: set[str] = set()

    def started(self) -> None:
        """Greet the coordinators."""
        self._contact.actor = self.ref
        if self._local is not None:
            self._greet(self._local.ref)
        self._dial(self._coordinators)

    def stopped(self) -> None:
        """Lose the leader: it drops this actor's jobs, and the next actor opens them again."""
        self._on_gone(self._contact.leader)

    def _dial(self, urls: Sequence[str]) -> None:
        """Keep up links to coordinators, once for each address."""
        for url in urls:
            if endpoint_text(url) not in self._dialled:
                self._dialled.add(endpoint_text(url))
                self._contact.unreachable[url] = "no response yet"
                self.spawn(PeerLink, url, COORDINATOR)

    def _greet(self, coordinator: ActorRef[Any]) -> None:
        self.watch(coordinator)
        tell_always(coordinator, messages.ClientHello(), self.ref)

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> None:
        """Handle results and changes of the leader."""
        contact = self._contact
        match message:
            case messages.Results() | messages.JobOpened() | messages.JobEnded():
                job = contact.jobs.get(message.job)
                if job is not None and sender == contact.leader:
                    self._on_job(job, message)
            case messages.JobWarning(text=text):
                self._warn(text)
            case LocalReplaced() if self._local is not None:
                self._greet(self._local.ref)
            case Linked(url=url, ref=ref):
                contact.unreachable.pop(url, None)
                contact.busy.discard(url)
                self._greet(ref)
            case NotLinked(url=url, reason=reason, busy=busy):
                contact.unreachable[url] = reason
                (contact.busy.add if busy else contact.busy.discard)(url)
            case messages.CoordinatorAddresses(urls=urls):
                if self._local is None:  # a coordinator's own client knows them
                    self._dial(urls)
            case messages.Leading() if sender is not None:
                self._on_leading(message, sender)
            case Terminated() | NotLeading():
                self._on_gone(message.ref if isinstance(message, Terminated) else sender)
            case _:
                self.unhandled(message)

    def _warn(self, text: str) -> None:
        if text not in self._warnings:
            if len(self._warnings) >= _WARNINGS_MAX:
                self._warnings.clear()
            self._warnings.add(text)
            _log.warning("%s", text)

    def _on_gone(self, coordinator: ActorRef[Any] | None) -> None:
        if coordinator == self._contact.leader and not self._contact.is_stopped:
            self._contact.lose_leader()

    def _on_leading(self, leading: messages.Leading, sender: ActorRef[Any]) -> None:
        """Follow the leader of the newest epoch. That leader may be linked at two addresses."""
        epoch = leading.epoch
        is_known = epoch == self._epoch and self._contact.found.is_set()
        if epoch >= self._epoch and (not is_known or sender == self._contact.leader):
            is_new = epoch > self._epoch or sender != self._contact.leader
            self._epoch, self._contact.protocol = epoch, leading.protocol
            self._follow(sender, is_new=is_new)

    def _on_job(
        self, job: OpenedJob, message: messages.Results | messages.JobOpened | messages.JobEnded
    ) -> None:
        match message:
            case messages.Results():
                self._on_results(job, message)
            case messages.JobEnded():
                job.on_ended(message)
                self._contact.end(job)
            case messages.JobOpened():
                self._on_opened(job, message)

    def _on_results(self, job: OpenedJob, results: messages.Results) -> None:
        value = results.results
        if value is not None and value.buffers and sends_copies(self._contact.leader):
            results = replace(results, results=owned(value))
        try:
            job.on_results(results)
        except CodecError as error:  # a submitted job goes on, for clients that can read it
            self._contact.send(messages.CancelJob(results.job, withdrawn=True))
            self._on_job(
                job, messages.JobEnded(results.job, "failed", 0, describe(error), results.start)
            )

    def _on_opened(self, job: OpenedJob, message: messages.JobOpened) -> None:
        if message.opened is not None:
            job.opened, job.total = message.opened, message.total
        elif not job.opened.durable:
            job.slots = message.slots
        elif not job.is_accepted and not message.is_followed:
            self._contact.send(messages.FollowJob(job.opened.id, messages.PROTOCOL))
        if message.opened is not None or message.is_followed:
            job.is_confirmed = True
        job.is_accepted = job.was_opened = True
        job.changed.set()

    def _follow(self, leader: ActorRef[Any], *, is_new: bool) -> None:
        """Send a new leader what it does not know of the jobs here."""
        contact = self._contact
        if leader != contact.leader:
            self.watch(leader)  # the reference that was dialled is another one
        contact.change_leader(leader)
        for job in list(contact.jobs.values()):
            if is_new and job.may_run and not job.opened.repeatable and not job.opened.durable:
                error = describe(OutcomeUnknown(job.opened.flow))
                self._on_job(job, messages.JobEnded(job.opened.id, "failed", error=error))
                continue
            if is_new and job.may_run:
                job.opened = replace(job.opened, seen=True)
            job.may_run = True
            if job.opened.durable and (job.is_accepted or not job.opened.flow):
                contact.send(messages.FollowJob(job.opened.id, messages.PROTOCOL))
                if job.is_cancelled:
                    contact.send(messages.CancelJob(job.opened.id))
            else:
                self._open_again(job)

    def _open_again(self, job: OpenedJob) -> None:
        contact = self._contact
        try:
            contact.open(job)
            for piece in job.unfinished_input():
                contact.send(piece)
        except (CodecError, JobError) as error:  # the new leader runs an older release
            contact.send(messages.CancelJob(job.opened.id, withdrawn=True))
            self._on_job(job, messages.JobEnded(job.opened.id, "failed", error=describe(error)))
