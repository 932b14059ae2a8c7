"""The stored actor whose handlers run the scripts of a program, and record what they do.

A message has the number of its script and its cause. A handler replies with the number of its
attempt. `records.py` explains these words.
"""

import asyncio
import functools
import itertools
import sys
import types
from collections.abc import AsyncIterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field

from holon_actors import (
    ConfigError,
    Entity,
    FlowTimeout,
    Rejected,
    StoredActor,
    StoredDict,
    flow,
    flows,
    handler,
    transact,
)
from holon_actors.durable import JobUpdate
from tests.stored.generated.programs import HOOKS, INTERLEAVED, KEPT_EVENTS, OPTIONS, UNCOUNTED
from tests.stored.generated.records import Attempt, Call, DoneStep, Part, View

TIMEOUT_S = 30
TAKEN = "taken"  # Each unique index has this value from the start.
_ATTEMPTS_MAX = 1500
_PERIODIC_ATTEMPTS = 3
_CRASHES_MAX = 10  # After so many, a poison script is harmless, so that the run ends.
_LARGE_STATE = " " * 1_200
_LARGE_ITEM = " " * 600_000
# An error would keep such a script's key from starting, or reach no caller. So these catch the
# `ConfigError` of a step, and continue.
_CATCHING = ("constructor", "started", "snapshot", "task")


class Bug(Exception):
    """The error of a script that fails."""


@dataclass
class State:
    log: list[str] = field(default_factory=list)
    count: int = 0  # The length of the log, for a column.
    mail: str | None = None
    job: str | None = None  # The id of the key's latest job.
    padding: str = ""


@dataclass
class StateWithDict(State):
    entries: StoredDict[str, str] = field(default_factory=StoredDict)


@dataclass
class LaterState(State):
    newest: str | None = None  # The token of the latest `set` that the later release has run.


@dataclass
class LaterStateWithDict(StateWithDict):
    newest: str | None = None


@dataclass
class Line:
    token: str
    cents: int = 0


@dataclass
class JobOrder:
    token: str
    called_scripts: list[int]
    wait_s: float | None


class Session:
    """What the callers and the actors of one run share."""

    current = None  # Holon builds the actors, so they find their session here.

    def __init__(self, run):
        self.run = run
        classes = run.program.classes
        self.releases = [
            {letter: make_class(letter, classes[letter], release) for letter in classes}
            for release in (0, 1)
        ]
        self.classes = self.releases[0]  # All callers have these.
        self.job_tokens = {}  # The token of each job's `submit`, by the id of the job.
        self.clock = None  # The world sets this function, which returns the seconds of the run.
        self.crash_host = None  # And this one, which takes the name of an actor system.
        self.attempt_watchers = []  # Each is called with every attempt that ends.
        self.next_actor_number = itertools.count().__next__
        self._tried = set()

    @contextmanager
    def activate(self):
        Session.current = self
        try:
            yield
        finally:
            Session.current = None

    def is_first_try(self, *step_of_message):
        is_new = step_of_message not in self._tried
        self._tried.add(step_of_message)
        return is_new

    def make_ref(self, key, caller=None):
        letter, name = key.split("/")
        if caller is None:
            return self.classes[letter].ref(name)
        return caller.ref(self.classes[letter], name)

    def make_message(self, script, cause):
        method = Interpreter.run_async if script.is_async else Interpreter.run_plain
        if script.kind == "concurrent":
            method = InterleavingInterpreter.run_concurrently
        elif script.kind == "stream":
            method = InterleavingInterpreter.run_stream
        return method(self.run.script_numbers[script], cause)

    async def call(
        self, scripts, cause, caller=None, *, has_id=False, is_repeated=False, timeout_s=None
    ):
        """Make the call that the kind of the scripts asks for, and record how it ends."""
        run = self.run
        call = Call(scripts, cause, has_id, is_repeated, run.next_tick(), self.clock())
        call.timeout_s = timeout_s
        run.calls.append(call)
        try:
            call.result = await self._send(call, caller)
        except Exception as error:  # noqa: BLE001  # The model judges each error.
            if run.is_over:
                return
            call.error = error
        call.end_tick = run.next_tick()
        call.end_s = self.clock()
        run.last_activity_s = call.end_s

    async def _send(self, call, caller):
        refs = [self.make_ref(key, caller) for key in call.keys]
        messages = [self.make_message(script, call.cause) for script in call.scripts]
        call_id = call.cause.strip("<>") if call.has_id else None
        # The ask of a script ends before the call that waits for that script.
        timeout_s = call.timeout_s or (TIMEOUT_S / 2 if caller is None else TIMEOUT_S)
        match call.kind:
            case "transact":
                asks = zip(refs, messages, strict=True)
                return await transact(*asks, id=call_id, timeout=call.timeout_s or TIMEOUT_S)
            case "stored":
                return await refs[0].send(messages[0], id=call_id)
            case "stream":
                items = refs[0].stream(messages[0], timeout=timeout_s)
                ((item, call.item_tick),) = [(item, self.run.next_tick()) async for item in items]
                return item
            case _:
                return await refs[0].ask(messages[0], timeout=timeout_s, id=call_id)


@flow(durable=True)
async def work(order: JobOrder) -> int:
    session = Session.current
    session.run.started_jobs.add(order.token)
    for number in order.called_scripts:
        script = session.run.scripts[number]
        ref = session.make_ref(script.key)
        call = ref.send if script.kind == "job_send" else ref.ask
        try:
            await call(session.make_message(script, order.token))
        except Exception as error:  # noqa: BLE001  # The model judges each error.
            failed = Call([script], order.token, True, False, 0, 0, error=error)
            session.run.job_errors.append(failed)
    if order.wait_s is not None:
        events = []
        with suppress(FlowTimeout):
            events.append(await flows.wait_for_event("go", str, timeout=order.wait_s))
            events.append(await flows.wait_for_event("go", str, timeout=1))
        session.run.job_events[order.token] = events
    return 1


class Interpreter[S](StoredActor[S]):
    release = 0

    @handler
    def run_plain(self, number: int, cause: str) -> int | None:
        return _finish_at_once(self.perform(number, cause))

    @handler
    async def run_async(self, number: int, cause: str) -> int | None:
        return await self.perform(number, cause)

    @handler
    def take_update(self, number: int, cause: str, update: JobUpdate[int]) -> None:
        _finish_at_once(self.perform(number, cause, update.status))

    @handler
    async def take_update_async(self, number: int, cause: str, update: JobUpdate[int]) -> None:
        await self.perform(number, cause, update.status)

    @handler
    def end_stash(self) -> None:
        self.unstash_all()

    @handler
    def end_task(self) -> None:
        pass

    @handler
    def take_mail(self) -> None:
        self.state.mail = TAKEN

    @handler
    def inspect(self) -> tuple[list[str], dict[str, str], int, list[str]]:
        view = self.look()
        return list(view.log), view.entries, view.last_event, self.members

    @handler
    def leave_memory(self) -> None:
        self.stop()

    def unhandled(self, message):
        Session.current.run.unhandled.append((self.program_key, message))
        super().unhandled(message)

    @property
    def program_key(self):
        return f"{type(self).__name__[0]}/{self.key}"

    @functools.cached_property
    def actor_number(self):
        return Session.current.next_actor_number()

    def look(self):
        entries = dict(getattr(self.state, "entries", {}).items())
        return View(tuple(self.state.log), entries, self.last_event)

    async def perform(self, number, cause, job_status=None):
        session = Session.current
        run = session.run
        if len(run.attempts) > _ATTEMPTS_MAX and not run.is_over:
            run.is_over = True
            run.breakdown = ("endless", f"there is no end after {run.describe(run.attempts[-1])}")
        if run.is_over or self.key == TAKEN:
            return None
        performance = _Performance(session, self, run.scripts[number], cause)
        performance.attempt.job_status = job_status
        return await performance.run_script()

    async def perform_hook(self, kind):
        run = Session.current.run
        hook = run.program.get_class(self.program_key).find_hook(kind)
        await self.perform(run.script_numbers[hook], None)


class InterleavingInterpreter[S](Interpreter[S]):
    """An `Entity` cannot have these handlers."""

    @handler(concurrent=16)
    async def run_concurrently(self, number: int, cause: str) -> int | None:
        return await self.perform(number, cause)

    @handler(concurrent=16)
    async def run_stream(self, number: int, cause: str) -> AsyncIterator[int | None]:
        yield await self.perform(number, cause)


def _finish_at_once(coroutine):
    """Return the result of a coroutine that never waits."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return end.value
    raise AssertionError("a plain script has waited")


class _Performance:
    """One attempt of a script. The method `do_OP` does a step, and may return what it waits for."""

    def __init__(self, session, actor, script, cause):
        self.session = session
        self.run = session.run
        self.actor = actor
        self.attempt = Attempt(
            number=len(self.run.attempts),
            script=script,
            key=actor.program_key,
            cause=cause,
            tick=self.run.next_tick(),
            time_s=session.clock(),
            members=actor.members,
            actor=actor.actor_number,
            host=actor.system.name,
            release=actor.release,
        )
        self.run.add_attempt(self.attempt)
        self.run.last_activity_s = self.attempt.time_s

    async def run_script(self):
        attempt = self.attempt
        self._begin_part()
        try:
            for index, step in enumerate(attempt.script.steps):
                await self._run_step(step, f"<a{attempt.number}.{index}>")
                if attempt.outcome == "stash":
                    return None
        except Exception as error:
            attempt.error = error
            self._end("raise")
            raise
        if attempt.kind == "periodic":
            self._count_period()
        self._end("return")
        return attempt.number if attempt.reply_part is None else None

    async def _run_step(self, step, token):
        attempt = self.attempt
        attempt.last_op = step.op
        part = attempt.parts[-1]
        done = DoneStep(step, token, part, self.run.next_tick(), self.session.clock())
        try:
            awaitable = getattr(self, f"do_{step.op}")(done)
        except ConfigError:
            if attempt.kind not in _CATCHING:
                raise
            attempt.caught_ops.append(step.op)
            return
        part.steps.append(done)
        if step.op == "reply":
            self._end_part("reply")
        elif awaitable is not None and (step.op == "save" or self._is_cut_by_waits()):
            part.checkpoint = "wait"
            await awaitable
            self._end_part("save" if step.op == "save" else "wait")
        elif awaitable is not None:
            await awaitable

    def _is_cut_by_waits(self):
        kind = self.attempt.kind
        if self.run.program.has_option(self.attempt.key, "save_every"):
            return kind in (*INTERLEAVED, *UNCOUNTED, "ask", "tell", "timer")
        return kind in INTERLEAVED

    def _begin_part(self):
        self.attempt.parts.append(Part(self.attempt, self.actor.look(), self.run.next_tick()))

    def _end_part(self, checkpoint):
        self.attempt.parts[-1].checkpoint = checkpoint
        self.attempt.parts[-1].end_tick = self.run.next_tick()
        self._begin_part()

    def _end(self, outcome):
        self.attempt.outcome = outcome
        self.attempt.end_tick = self.run.next_tick()
        self.run.last_activity_s = self.session.clock()
        for watcher in self.session.attempt_watchers:
            watcher(self.attempt)

    def _count_period(self):
        """Cancel a periodic reminder after a few attempts, so that the run ends."""
        attempt = self.attempt
        attempts = self.run.get_attempts(attempt.script, attempt.cause)
        attempt.is_final = len(attempts) >= _PERIODIC_ATTEMPTS
        if attempt.is_final:
            self.actor.cancel_reminder(attempt.cause.strip("<>"))

    def _is_first_try(self, done):
        return self.session.is_first_try(done.step, self.attempt.cause or self.attempt.key)

    def _make_message(self, done):
        return self.session.make_message(done.step.scripts[0], done.token)

    def _make_ref(self, done):
        return self.session.make_ref(done.step.scripts[0].key)

    # --- the state and its rows ---

    def do_set(self, done):
        state = self.actor.state
        state.log.append(done.token)
        state.count += 1
        if self.actor.release:
            state.newest = done.token
        if self.run.program.has_option(self.attempt.key, "large_state"):
            state.padding = _LARGE_STATE

    def do_put(self, done):
        self.actor.state.entries[done.step.name] = done.token

    def do_pop(self, done):
        self.actor.state.entries.pop(done.step.name, None)

    def do_delete(self, done):
        self.actor.delete()

    def do_save(self, done):
        return self.actor.save()

    def do_insert(self, done):
        self.actor.insert(Line(done.token))

    def do_duplicate(self, done):
        self.actor.insert(Line(TAKEN))

    def do_bad_row(self, done):
        self.actor.insert(Line(done.token, cents=-1))

    def do_clash(self, done):
        self.actor.state.mail = TAKEN

    # --- events and followers ---

    def do_emit(self, done):
        self.actor.emit(done.token)

    def do_broadcast(self, done):
        self.actor.broadcast(done.token + _LARGE_ITEM * done.step.is_large)

    def do_refresh_followers(self, done):
        self.actor.refresh_followers()

    # --- messages ---

    def do_send(self, done):
        self.actor.send(self._make_ref(done), self._make_message(done))

    def do_tell(self, done):
        self._make_ref(done).tell(self._make_message(done))

    def do_ask(self, done):
        return self.session.call(done.step.scripts, done.token)

    def do_transact(self, done):
        return self.session.call(done.step.scripts, done.token, has_id=done.step.has_id)

    def do_remind(self, done):
        message = self._make_message(done)
        if done.step.scripts[0].kind == "periodic":
            self.actor.remind(done.token.strip("<>"), message, every=done.step.seconds)
        else:
            self.actor.remind(done.step.name, message, after=done.step.seconds)

    def do_cancel_reminder(self, done):
        self.actor.cancel_reminder(done.step.name)

    def do_schedule(self, done):
        self.actor.schedule(done.step.seconds, self._make_message(done))

    def do_pipe(self, done):
        number = self.run.script_numbers[done.step.scripts[0]]

        async def run_task():
            await self.actor.perform(number, done.token)
            return Interpreter.end_task()

        self.actor.pipe_to_self(run_task())

    # --- jobs ---

    def do_submit(self, done):
        update, *called = done.step.scripts
        numbers = self.run.script_numbers
        order = JobOrder(done.token, [numbers[script] for script in called], done.step.seconds)
        cls = type(self.actor)
        method = cls.take_update_async if update.is_async else cls.take_update
        then = functools.partial(method, numbers[update], done.token)
        # A job that waits has an id of the script's choice, and any other gets one from Holon.
        given_id = None if order.wait_s is None else done.token.strip("<>")
        self.actor.state.job = self.actor.submit(work, order, id=given_id, then=then)
        self.session.job_tokens[self.actor.state.job] = done.token

    def do_cancel_job(self, done):
        done.job = self.session.job_tokens.get(self.actor.state.job)
        self.actor.cancel_job(self.actor.state.job)

    def do_send_event(self, done):
        done.job = self.session.job_tokens.get(self.actor.state.job)
        self.actor.send_event(self.actor.state.job or "missing", "go", done.token)

    # --- answers and ends ---

    def do_reply(self, done):
        self.actor.reply(self.attempt.number)
        self.attempt.reply_part = done.part

    def do_defer_reply(self, done):
        deferred = self.actor.defer_reply()
        self.attempt.reply_part = done.part
        asyncio.get_running_loop().call_later(done.step.seconds, deferred.send, self.attempt.number)

    def do_stash(self, done):
        if self._is_first_try(done):
            self.actor.stash()
            self.actor.schedule(0.05, Interpreter.end_stash())
            self._end("stash")

    def do_sleep(self, done):
        return asyncio.sleep(done.step.seconds)

    def do_stop(self, done):
        self.actor.stop()

    def do_crash(self, done):
        attempts = self.run.get_attempts(self.attempt.script, self.attempt.cause)
        if len(attempts) > _CRASHES_MAX:
            return None
        self.session.crash_host(self.attempt.host)
        return asyncio.Event().wait()

    def do_raise(self, done):
        raise Bug(self.attempt.number)

    def do_raise_once(self, done):
        if self._is_first_try(done):
            raise Bug(self.attempt.number)

    def do_reject(self, done):
        raise Rejected(str(self.attempt.number))


# --- the classes ---

CLASS_KEYWORDS = {
    "columns": {"columns": ["count", "mail"]},
    "unique": {"columns": ["count", "mail"]},
    "tables": {"tables": {"ledger": Line}},
    "trigger": {"tables": {"watched_ledger": Line}},
    "save_every": {"save_every": 2},
    "keep_events": {"keep_events": KEPT_EVENTS},
    "idle_timeout": {"idle_timeout": 0.5},
    "raises": {"raises": Bug},
}
LATER_KEYWORDS = {"columns": ["count", "mail", "newest"]}
# The order decides the names of the classes, and so the hosts of the keys in `found/`.
_TRAITS = (*OPTIONS[:9], *HOOKS, *(f"async {kind}" for kind in HOOKS), *OPTIONS[9:])


def make_class(letter, actor_class, release):
    """Return the subclass of `Interpreter` that has the options and hooks of a program's class."""
    hooks = [f"async {hook.kind}" if hook.is_async else hook.kind for hook in actor_class.hooks]
    is_later = release == 1 and "new_columns" in actor_class.options
    return _make_class(letter, frozenset([*actor_class.options, *hooks]), is_later)


@functools.cache
def _make_class(letter, traits, is_later):
    # The name decides on which host a key runs, so it must not depend on earlier runs.
    name = f"{letter}{sum(1 << _TRAITS.index(trait) for trait in traits)}"
    keywords = {}
    for option, option_keywords in CLASS_KEYWORDS.items():
        if option in traits:
            keywords |= option_keywords
    body = {"__module__": __name__}
    state_class = StateWithDict if "dict" in traits else State
    if is_later:
        keywords |= LATER_KEYWORDS | {"name": name}
        name = f"{name}Later"
        body["release"] = 1
        state_class = LaterStateWithDict if "dict" in traits else LaterState
    for kind in HOOKS:
        if kind in traits or f"async {kind}" in traits:
            method_name = "__init__" if kind == "constructor" else kind
            body[method_name] = _make_hook(kind, is_async=kind not in traits)
    bases = (InterleavingInterpreter[state_class],)
    if "entity" in traits:
        bases = (Interpreter[state_class], Entity[state_class])
    cls = types.new_class(name, bases, keywords, lambda namespace: namespace.update(body))
    setattr(sys.modules[__name__], name, cls)
    return cls


def _make_hook(kind, is_async):
    def construct(self, key: str) -> None:
        _finish_at_once(self.perform_hook(kind))

    def run_plain(self) -> None:
        _finish_at_once(self.perform_hook(kind))

    async def run_async(self) -> None:
        await self.perform_hook(kind)

    if kind == "constructor":
        return construct
    return run_async if is_async else run_plain
