"""What all backends do with a program: call its keys, wait until all is quiet, and read the keys.

A *backend* is where a program runs. Each has a subclass of `World`, which starts the hosts and
causes the faults. Nothing here judges the run.
"""

import asyncio
import logging
from contextlib import aclosing, contextmanager, suppress

from tests.stored.generated.interpreter import TAKEN, TIMEOUT_S, Interpreter
from tests.stored.generated.programs import FOLLOWS
from tests.stored.generated.records import (
    TOKEN,
    ColumnSample,
    Ending,
    Follower,
    Item,
    LogLine,
    View,
    get_value,
)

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
_COLUMNS = ("count", "newest")
_COLUMN_OPTIONS = {"columns", "unique", "new_columns"}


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
        self.has_sql = bool(options & {*_COLUMN_OPTIONS, "tables"})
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

    async def call_in_host(self, action):
        """Call `self.call` with the caller of the action's host."""
        await self.call(action, self.caller)

    def note_long_wait(self):
        """The run now only waits for retries, so a backend may save work."""

    def note_commit(self, writes, *, is_by_operator=False):
        run = self.run
        tick = run.next_tick()
        for write in writes:
            rows = [(write.key, write.value or b""), *write.puts]
            rows += [(b"", repr(row.values).encode()) for row in write.inserts]
            for key, value in rows:
                for token in map(bytes.decode, TOKEN.findall(value)):
                    if key.startswith(_DEAD_LETTERS):
                        run.dead_causes.add(token)
                        if is_by_operator:
                            run.dropped_causes.add(token)
                    elif write.key.startswith(_DEAD_LETTERS):  # This write removes a dead letter.
                        run.dead_causes.discard(token)
                        run.replayed_causes.add(token)
                    else:
                        run.commit_ticks.setdefault(token, tick)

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
                self.sql(f"CREATE UNIQUE INDEX mail_{letter} ON {self.name_table(letter)} (mail)")
                await asyncio.sleep(1.5)  # The hosts look at their tables once a second.

    def name_table(self, letter):
        return f"holon_state_{self.session.classes[letter].__name__}"

    def sample_columns(self):
        for letter in self.program.classes:
            for column, values in self._read_columns(letter).items():
                sample = ColumnSample(self.run.next_tick(), letter, column, values)
                self.run.column_samples.append(sample)

    def _read_columns(self, letter):
        """Return the values of each column that a query can name, by the names of the keys."""
        columns = {}
        if not _COLUMN_OPTIONS.isdisjoint(self.program.classes[letter].options):
            for column in _COLUMNS:
                with suppress(Exception):  # Each database has its own error for a missing name.
                    rows = self.sql(f"SELECT key, {column} FROM {self.name_table(letter)}")
                    columns[column] = dict(rows)
        return columns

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
        if action.host is None:
            calling = self.call(action, self.caller)
        else:
            calling = self.call_in_host(action)
        if action.kind in FOLLOWS:
            self._follower_tasks.append(asyncio.create_task(calling))
            await asyncio.sleep(action.follows_for_s or 0)
        else:
            await calling

    async def call(self, action, caller):
        session = self.session
        cause = self.run.causes[action]
        first, *others = action.scripts
        if action.kind == "tell":
            session.make_ref(first.key, caller).tell(session.make_message(first, cause))
            self.run.tell_times_s[cause] = session.clock()
        elif action.kind in FOLLOWS:
            await self._follow(action, caller)
        elif action.kind == "stored" and others:
            await session.call([first], cause, caller, has_id=True)
            await session.call(others, cause, caller)
        else:
            await session.call(
                action.scripts,
                cause,
                caller,
                has_id=action.has_id,
                is_repeated=action.again_after_s is not None or action.is_sent_again,
                timeout_s=action.timeout_s,
            )
        if action.is_sent_again:
            ref = session.make_ref(first.key, caller)
            with suppress(Exception):  # The model only demands that the message counts once.
                async with asyncio.timeout(TIMEOUT_S):
                    await ref.send(session.make_message(first, cause), id=cause.strip("<>"))

    async def _follow(self, action, caller):
        run = self.run
        follower = Follower(action)
        run.followers.append(follower)
        timeout = asyncio.timeout(action.follows_for_s)
        if action.follows_for_s is not None:
            # The hook of a local key may run before the end of the follower has come back here.
            loop = asyncio.get_running_loop()
            loop.call_later(action.follows_for_s - 0.001, self.close_follower, follower)
        try:
            async with timeout, aclosing(self._open_items(action, caller)) as items:
                async for item in items:
                    self._note_item(follower, item)
                    if action.rests_s is not None:
                        await asyncio.sleep(action.rests_s)
        except Exception as error:  # noqa: BLE001  # The model judges each error.
            if follower.is_open and not timeout.expired() and not run.is_over:
                follower.error = error
        self.close_follower(follower)

    def _open_items(self, action, caller):
        (script,) = action.scripts
        ref = self.session.make_ref(script.key, caller)
        if action.kind == "history":
            return ref.history(follow=True)
        snapshot = self.session.make_message(script, self.run.causes[action])
        return ref.follow(snapshot, member=action.member)

    def _note_item(self, follower, item):
        if self.run.is_over:
            return
        number, value = item if follower.action.kind == "history" else (None, item)
        if isinstance(value, str):
            value = value.rstrip()  # A large item has spaces behind its token.
        follower.items.append(Item(value, self.run.next_tick(), number))
        self.run.last_activity_s = self.session.clock()

    def close_follower(self, follower):
        if follower.is_open and not self.run.is_over:
            follower.end_tick = self.run.next_tick()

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
            if quiet_s > 2:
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
        letter, name = key.split("/")
        columns = self._read_columns(letter)
        row = {column: get_value(column, values, name) for column, values in columns.items()}
        self.run.endings[key] = Ending(in_memory, after_load, members, history, row)


async def _read_view(ref):
    log, entries, last_event, members = await ref.ask(Interpreter.inspect(), timeout=60)
    return View(tuple(log), entries, last_event), members
