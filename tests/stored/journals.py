"""A workload with every kind of handler, and the checks of what its callers have seen.

The state is a list of unique entries, to which handlers only append. So a history is linearizable
exactly if each *view* that a caller has got is a prefix of the final list, and is no shorter than
the views of the calls that had ended before its own began.

One kind of journal has a plain list, and is large enough for a watch. The other has `StoredDict`s.
"""

import asyncio
from collections import Counter, defaultdict
from collections.abc import AsyncIterator
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import count
from typing import NamedTuple

from holon_actors import StoredActor, StoredDict, flows, handler
from holon_actors.durable import StoreUnavailable
from holon_actors.persistence.rows import Name
from holon_actors.stored.queries import entity_queries
from holon_actors.stored.queries.dead_letters import list_dead_letters
from tests.stored.fleet import EXPECTED_ERRORS, HOST_FAULTS, STORE_FAULTS, pick, read_fields

INTERVAL_S = 2
_CLOCK_ERROR_S = 0.5  # A host knows the time of the store only so well.
_REPEAT = " again at "


@dataclass
class Entries:
    items: list[str] = field(default_factory=list)
    padding: str = " " * 1_000

    def add(self, entry):
        self.items.append(entry)


@dataclass
class EntryRows:
    """The entries are the keys of `rows`. `drafts` has the latest few, so rows are deleted too."""

    rows: StoredDict[str, bool] = field(default_factory=StoredDict)
    drafts: StoredDict[str, int] = field(default_factory=StoredDict)

    @property
    def items(self):
        return list_entries(vars(self))

    def add(self, entry):
        name = entry if entry not in self.rows else f"{entry}{_REPEAT}{len(self.rows)}"
        self.rows[name] = True
        if len(self.rows) % 5 == 0:
            self.drafts.clear()
        elif len(self.drafts) > 1:
            del self.drafts[next(iter(self.drafts))]
        self.drafts[name] = len(self.rows)


def list_entries(fields):
    """Return the entries of either kind of state."""
    if "items" in fields:
        return fields["items"]
    names = list(fields["rows"])
    for name, position in fields["drafts"].items():
        assert names[position - 1] == name, f"the draft of {name} is of another moment"
    return [name.partition(_REPEAT)[0] for name in names]


class Writing:
    """An entry that starts with "undone" is made only by code that then fails."""

    workload = None  # The `Journals` of the run.

    def append(self, entry):
        self.workload.hosts_of_entries[entry] = (self.system.name, self.workload.sim.time())
        self.state.add(entry)
        return self.state.items

    @handler
    def read(self, entry: str) -> list[str]:
        return self.state.items

    @handler
    def read_by_error(self, entry: str) -> None:
        raise PermissionError(self.state.items)

    @handler(concurrent=9)
    async def read_beside(self, entry: str) -> list[str]:
        await asyncio.sleep(0.2)
        return self.state.items

    @handler
    def write(self, entry: str) -> list[str]:
        return self.append(entry)

    @handler
    async def write_pair(self, entry: str) -> list[str]:
        self.append(f"half {entry}")
        await asyncio.sleep(0.4)
        return self.append(entry)

    @handler
    async def write_early(self, entry: str) -> list[str]:
        self.reply(self.append(entry))
        await asyncio.sleep(0.1)

    @handler
    def write_deferred(self, entry: str) -> list[str]:
        asyncio.get_running_loop().call_later(0.2, self.defer_reply().send, self.append(entry))

    @handler
    def write_and_stop(self, entry: str) -> list[str]:
        self.stop()
        return self.append(entry)

    @handler
    def write_by_timer_and_pipe(self, entry: str) -> list[str]:
        self.schedule(0.3, type(self).write(f"timer {entry}"))
        self.pipe_to_self(asyncio.sleep(0.2, type(self).write(f"pipe {entry}")))
        return self.append(entry)

    @handler(concurrent=9)
    async def write_beside(self, entry: str) -> list[str]:
        self.append(f"stretch {entry}")
        await asyncio.sleep(0.3)
        return self.append(entry)

    @handler(concurrent=9)
    async def write_by_stream(self, entry: str) -> AsyncIterator[list[str]]:
        for part in (f"item {entry}", entry):
            yield self.append(part)
            await asyncio.sleep(0.2)

    @handler
    async def save_and_fail(self, entry: str) -> None:
        view = [*self.append(entry)]
        await self.save()
        self.append(f"undone {entry}")
        raise PermissionError(view)

    @handler
    async def fail(self, entry: str) -> None:
        self.append(f"undone {entry}")
        await asyncio.sleep(0.2)
        raise KeyError(entry)

    @handler(concurrent=9)
    async def fail_beside(self, entry: str) -> None:
        await asyncio.sleep(0.2)
        self.append(f"undone {entry}")
        raise KeyError(entry)

    @handler
    def plan(self, entry: str) -> list[str]:
        number = int(entry.rpartition("-")[2])
        delay_s = 1 + number % 7
        message = type(self).fire(
            entry, flows.now().timestamp() + delay_s, fails_once=number % 3 == 0
        )
        self.remind(entry, message, after=delay_s)
        self.append(f"planned {entry}")
        return self.append(entry)

    @handler
    def cancel(self, entry: str) -> list[str]:
        planned = [item for item in self.state.items if item.startswith("planned ")]
        name = planned[-1].split()[1] if planned else None
        if name is not None and f"fired {name}" not in self.state.items:
            self.cancel_reminder(name)
            self.append(f"cancelled {name} by {entry}")
        return self.append(entry)

    @handler
    async def fire(self, entry: str, due: float, *, fails_once: bool) -> None:
        is_early = flows.now().timestamp() < due - _CLOCK_ERROR_S
        self.append(f"early {entry}" if is_early else f"fired {entry}")
        await asyncio.sleep(0.1)
        if fails_once and entry not in self.workload.failed_reminders:
            self.workload.failed_reminders.add(entry)
            raise PermissionError

    @handler
    def erase(self, entry: str) -> None:
        self.delete()


class Journal(Writing, StoredActor[Entries], raises=PermissionError, shutdown=2):
    pass


class QuickJournal(Journal, save_every=INTERVAL_S):
    pass


class RowJournal(Writing, StoredActor[EntryRows], raises=PermissionError, shutdown=2):
    pass


class QuickRowJournal(RowJournal, save_every=INTERVAL_S):
    pass


KEYS = [(Journal, "ada"), (RowJournal, "bob"), (QuickJournal, "eve"), (QuickRowJournal, "max")]
METHODS = [
    *("read", "read", "read_by_error", "read_beside"),
    *("write", "write_pair", "write_early", "write_deferred", "write_and_stop", "write_beside"),
    *("write_by_timer_and_pipe", "write_by_stream", "save_and_fail", "fail", "fail_beside"),
    *("plan", "plan", "cancel"),
]


class View(NamedTuple):
    """The state that a call has shown to its caller."""

    method: str
    entry: str
    began_at: float
    ended_at: float
    items: list[str]


class Journals:
    """Calls all kinds of handlers. No confirmed change is lost: see `docs/stored-actors.md`."""

    def __init__(self, fleet):
        self.fleet = fleet
        self.sim = fleet.sim
        self.views = defaultdict(list)
        self.refused_entries = set()
        self.erased_keys = []
        self.failed_reminders = set()
        self.hosts_of_entries = {}  # Where and when each entry was made.
        self._numbers = count()

    async def run(self):
        fleet = self.fleet
        fleet.patch(Writing, "workload", self)
        await fleet.start([cls for cls, _ in KEYS])
        callers = [self.call_until_over() for _ in range(4)]
        await asyncio.gather(fleet.disturb(), self.erase_new_keys(), *callers)
        await self.wait_for_reminders()
        await fleet.stop_all()
        await self.check()

    # --- callers ---

    async def call_until_over(self):
        while not self.fleet.is_over:
            cls, key = pick(self.sim, "key", KEYS)
            method = pick(self.sim, "method", METHODS)
            await self.call(cls, self.fleet.ref(cls, key), self.views[key], method)
            await asyncio.sleep(pick(self.sim, "pause", (0, 0.1, 0.8)))

    async def call(self, cls, ref, views, method):
        entry = f"call-{next(self._numbers)}"
        message = getattr(cls, method)(entry)
        began_at = self.sim.time()

        def note(items):
            views.append(View(method, entry, began_at, self.sim.time(), items))

        try:
            if method == "write_by_stream":
                async for items in ref.stream(message, timeout=3):
                    note(items)
            elif method == "write" and self.sim.draw("tell", 2):
                ref.tell(message)
            else:
                note(await ref.ask(message, timeout=3))
        except PermissionError as error:
            note(error.args[0])
        except StoreUnavailable:
            if method != "save_and_fail":
                self.refused_entries.add(entry)
        except (KeyError, *EXPECTED_ERRORS):
            pass

    async def erase_new_keys(self):
        """Create keys and delete them, which a late copy of their first write must not undo."""
        while not self.fleet.is_over:
            key = f"session-{next(self._numbers)}"
            cls = pick(self.sim, "kind", (Journal, RowJournal))
            ref = self.fleet.ref(cls, key)
            with suppress(*EXPECTED_ERRORS):
                await ref.ask(cls.write(key), timeout=3)
                await ref.ask(cls.erase(key), timeout=3)
                self.erased_keys.append((cls, key))
            await asyncio.sleep(1)

    # --- the end ---

    async def read_stored(self, cls, key):
        return await entity_queries.describe_entity(self.fleet.store, cls.__name__, key)

    async def wait_for_reminders(self):
        """Wait until all retries have had their time, or no reminder is left."""
        for _ in range(40):
            await asyncio.sleep(10)
            if not any([(await self.read_stored(*key)).reminders for key in KEYS]):
                return

    async def check(self):
        dead_letters = await list_dead_letters(self.fleet.store, None)
        for cls, key in KEYS:
            fields = await read_fields(self.fleet.store, cls, key)
            final = list_entries(fields)
            views = self.views[key]
            check_no_entry_twice(final)
            check_reminders(final, sum(letter.key == key for letter in dead_letters))
            if cls in (QuickJournal, QuickRowJournal):
                self.check_saving_behind(key, views, final)
                continue
            check_views_are_kept(views, final)
            check_transactions_are_whole(final, self.refused_entries)
            check_views_are_fresh(views)
        for cls, key in self.erased_keys:
            assert not (await self.read_stored(cls, key)).exists, f"{key} has come back"
            entries = Name(cls.__name__, key).under(b"M")
            assert not any(row.startswith(entries) for row in self.fleet.rows)

    def check_saving_behind(self, key, views, final):
        """Check that nothing saved is lost, and nothing confirmed apart from a host's interval."""
        check_views_are_kept([view for view in views if "save" in view.method], final)
        has_sound_store = set(self.fleet.faults).isdisjoint(STORE_FAULTS)
        has_sound_hosts = set(self.fleet.faults).isdisjoint(HOST_FAULTS)
        if not (has_sound_store or has_sound_hosts):
            return
        for view in views:
            if view.entry in view.items and view.entry not in final:
                host, at = self.hosts_of_entries[view.entry]
                losses = self.fleet.losses[host]
                is_excused = any(start - INTERVAL_S - 1 <= at <= end + 8 for start, end in losses)
                assert is_excused, f"{key} has lost the confirmed {view.entry} of {host}"


def check_no_entry_twice(final):
    repeated = [entry for entry, times in Counter(final).items() if times > 1]
    assert not repeated, f"a change counts twice: {repeated}"


def check_views_are_kept(views, final):
    for view in views:
        lost = [entry for entry in view.items if entry not in final]
        assert not lost, f"{view.method} has shown a change that is lost: {lost}"
        assert view.items == final[: len(view.items)], f"{view.method} has shown another order"


def check_views_are_fresh(views):
    for view in views:
        earlier = [other for other in views if other.ended_at < view.began_at]
        newest_length = max((len(other.items) for other in earlier), default=0)
        assert len(view.items) >= newest_length, f"{view.method} of {view.entry} is stale"


def check_transactions_are_whole(final, refused_entries):
    for entry in final:
        assert not entry.startswith("undone "), f"a failed handler has left {entry!r}"
        assert entry not in refused_entries, f"a refused ask has left {entry!r}"
        is_half = entry.startswith("half ")
        assert not is_half or entry.split()[1] in final, f"a handler has left only {entry!r}"


def check_reminders(final, dead_letter_count):
    events = defaultdict(list)
    for entry in final:
        event, *names = entry.split()
        if event in ("planned", "cancelled", "fired", "early"):
            events[names[0]].append(event)
    unfinished = [name for name, history in events.items() if history == ["planned"]]
    assert len(unfinished) <= dead_letter_count, f"the reminders {unfinished} have not fired"
    for name, history in events.items():
        is_right = history[0] == "planned" and (
            history[1:] == ["fired"] or set(history[1:]) <= {"cancelled"}
        )
        assert is_right, f"the reminder {name} has this history: {history}"
