"""What all backends do with a program: call its keys, wait until all is quiet, and read the keys.

A *backend* is where a program runs. Each has a subclass of `World`, which starts the hosts and
causes the faults. Nothing here judges the run.
"""

import asyncio
import logging
from contextlib import aclosing, contextmanager

from tests.stored.generated.interpreter import TAKEN, Interpreter
from tests.stored.generated.records import TOKEN, Ending, Follower, Item, LogLine, View

_TABLES = f"""
CREATE TABLE ledger (token text UNIQUE, cents bigint CHECK (cents >= 0));
CREATE TABLE watched_ledger (token text UNIQUE, cents bigint CHECK (cents >= 0));
INSERT INTO ledger VALUES ('{TAKEN}', 0);
INSERT INTO watched_ledger VALUES ('{TAKEN}', 0);
"""
_SQLITE_TRIGGER = "CREATE TRIGGER watch AFTER INSERT ON watched_ledger BEGIN SELECT 1; END"
_DEAD_LETTERS = b"D"  # The keys of their rows begin so. Nothing else here knows the store's format.
_LOGGERS = ("holon_actors", "holon_actors.durable", "holon_actors.remote")
_RETRIES_S = 320  # A failing message is a dead letter after this time.
_RUN_MAX_S = 6000


@contextmanager
def recording(session):
    """Give the actors their session, and put the log and any error into the record of its run."""
    run = session.run

    def keep(record):
        if record.levelno >= logging.WARNING:
            error = record.exc_info[1] if record.exc_info else None
            run.log.append(LogLine(record.getMessage(), error))
        return False

    loggers = [logging.getLogger(name) for name in _LOGGERS]
    for logger in loggers:
        logger.addFilter(keep)
    try:
        with session.activate():
            yield
    except Exception as error:  # noqa: BLE001  # The model reports it, so that it can be shrunk.
        run.log.append(LogLine("the run has failed", error))
        run.breakdown = run.breakdown or (type(error).__name__, str(error))
    finally:
        for logger in loggers:
            logger.removeFilter(keep)


class World:
    """A subclass sets `caller` and the clock of the session, and calls `note_commit`."""

    def __init__(self, session):
        self.session = session
        self.run = session.run
        self.program = session.run.program
        options = {option for cls in self.program.classes.values() for option in cls.options}
        self.has_sql = bool(options & {"columns", "unique", "tables"})
        self.host_limits = {}
        if self.program.max_active is not None:
            self.host_limits["max_active"] = self.program.max_active
        self.caller = None
        self.rest_s = 2.5  # A run is quiet after this time without an attempt or an answer.
        self._follower_tasks = []

    def sql(self, statements):
        """Return the rows of the last statement."""
        raise NotImplementedError

    async def cause_fault(self, fault):
        raise NotImplementedError

    def start_follower(self, action):
        self.follow(action, self.caller)

    def note_long_wait(self):
        """The run now only waits for retries, so a backend may save work."""

    def note_commit(self, writes):
        tick = self.run.next_tick()
        for write in writes:
            rows = [(write.key, write.value or b""), *write.puts]
            rows += [(b"", repr(row.values).encode()) for row in write.inserts]
            for key, value in rows:
                for token in map(bytes.decode, TOKEN.findall(value)):
                    if key.startswith(_DEAD_LETTERS):
                        self.run.dead_causes.add(token)
                    else:
                        self.run.commit_ticks.setdefault(token, tick)

    # --- tables ---

    def create_tables(self, trigger=_SQLITE_TRIGGER):
        if self.has_sql:
            self.sql(_TABLES + trigger)

    async def create_unique_indexes(self):
        for letter, actor_class in self.program.classes.items():
            if "unique" in actor_class.options:
                owner = self.session.make_ref(f"{letter}/{TAKEN}", self.caller)
                await owner.ask(Interpreter.take_mail(), timeout=60)
                await asyncio.sleep(3)  # With `save_every`, the row is written later.
                self.sql(f"CREATE UNIQUE INDEX mail_{letter} ON {self._name_table(letter)} (mail)")
                await asyncio.sleep(1.5)  # The hosts look at their tables once a second.

    def _name_table(self, letter):
        return f"holon_state_{self.session.classes[letter].__name__}"

    # --- callers ---

    async def do_actions_and_faults(self):
        async with asyncio.TaskGroup() as tasks:
            for action in self.program.actions:
                tasks.create_task(self.act(action, action.at_s))
                if action.again_after_s is not None:
                    tasks.create_task(self.act(action, action.at_s + action.again_after_s))
            for fault in self.program.faults:
                tasks.create_task(self.cause_fault(fault))

    async def act(self, action, delay_s):
        await asyncio.sleep(delay_s)
        cause = self.run.causes[action]
        if action.kind == "tell":
            (script,) = action.scripts
            ref = self.session.make_ref(script.key, self.caller)
            ref.tell(self.session.make_message(script, cause))
            self.run.tell_times_s[cause] = self.session.clock()
        elif action.kind == "snapshot":
            self.start_follower(action)
            await asyncio.sleep(action.follows_for_s or 0)
        else:
            is_repeated = action.again_after_s is not None
            await self.session.call(
                action.scripts, cause, self.caller, has_id=action.has_id, is_repeated=is_repeated
            )

    def follow(self, action, caller, context=None):
        follower = Follower(action)
        self.run.followers.append(follower)
        reading = self._read_items(follower, caller)
        self._follower_tasks.append(asyncio.create_task(reading, context=context))

    async def _read_items(self, follower, caller):
        action = follower.action
        ref = self.session.make_ref(follower.key, caller)
        snapshot = self.session.make_message(action.scripts[0], self.run.causes[action])
        timeout = asyncio.timeout(action.follows_for_s)
        try:
            async with timeout, aclosing(ref.follow(snapshot, member=action.member)) as items:
                async for item in items:
                    if not self.run.is_over:
                        follower.items.append(Item(item, self.run.next_tick()))
        except Exception as error:  # noqa: BLE001  # The model judges each error.
            if follower.is_open and not timeout.expired() and not self.run.is_over:
                follower.error = error
        if not self.run.is_over:
            follower.is_open = False

    # --- the end ---

    async def finish(self, is_waiting):
        """Wait until all is quiet, and `is_waiting(run)` is false or has been true for too long."""
        await self._wait_for_quiet(is_waiting)
        self.run.is_over = True
        self.note_long_wait()
        if self.run.breakdown is None:
            await self._inspect()
        for task in self._follower_tasks:
            task.cancel()
        await asyncio.sleep(0.001)

    async def _wait_for_quiet(self, is_waiting):
        run = self.run
        clock = self.session.clock
        run.last_activity_s = clock()
        deadline_s = clock() + _RUN_MAX_S
        while not run.is_over:
            quiet_s = clock() - run.last_activity_s
            if quiet_s >= self.rest_s and (quiet_s >= _RETRIES_S or not is_waiting(run)):
                return
            if quiet_s > 12:
                self.note_long_wait()
            if clock() > deadline_s:
                run.breakdown = ("endless", f"it is not quiet after {_RUN_MAX_S} s")
                return
            await asyncio.sleep(max(2.5, min(30, quiet_s / 3)))

    async def _inspect(self):
        keys = sorted(key for key, attempts in self.run.attempts_by_key.items() if attempts)
        await asyncio.gather(*map(self._inspect_key, keys))
        if self.has_sql:
            query = "SELECT token FROM ledger UNION ALL SELECT token FROM watched_ledger"
            self.run.ledger = [token for (token,) in self.sql(query) if token != TAKEN]

    async def _inspect_key(self, key):
        ref = self.session.make_ref(key, self.caller)
        try:
            in_memory, members = await _read_view(ref)
            await ref.ask(Interpreter.leave_memory(), timeout=60)
            await asyncio.sleep(0.2)
            after_load, _ = await _read_view(ref)
            history = [tuple(event) async for event in ref.history()]
        except Exception as error:  # noqa: BLE001  # The model reports it.
            self.run.breakdown = ("no_answer", f"{key} does not answer at the end: {error!r}")
            return
        column = None
        letter, name = key.split("/")
        if {"columns", "unique"} & set(self.program.classes[letter].options):
            counts = dict(self.sql(f"SELECT key, count FROM {self._name_table(letter)}"))
            column = counts.get(name, 0)
        self.run.endings[key] = Ending(in_memory, after_load, members, history, column)


async def _read_view(ref):
    log, entries, last_event, members = await ref.ask(Interpreter.inspect(), timeout=60)
    return View(tuple(log), entries, last_event), members
