"""Seeded writes, deletes, deploys, rollbacks, drops and kills, with real SQL tables.

At each commit, each column that a query can name equals the stored states. In the end, all columns
of the last release are complete.
"""

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from itertools import count
from unittest import mock

from holon_actors import ActorError, ConfigError, StoredActor
from holon_actors.durable import StateUnreadable, StoreUnavailable
from holon_actors.persistence.connection import connect
from holon_actors.persistence.rows import EntityHead, Name, entity_layouts
from holon_actors.storage.store import Write
from holon_actors.stored.core.default_states import is_marked_as_default
from holon_actors.stored.sql import inspector, keeper
from holon_actors.stored.states.class_codecs import make_codec
from holon_actors.testing import Constant, Simulation, StoreProfile
from holon_actors.testing.delays import Exponential
from tests.stored.fleet import pick

TABLE = "holon_state_wallet"
KEYS = [f"w{number}" for number in range(8)]
EVENTS = ("deploy", "add host", "kill", "freeze", "drop", "join a fill", "flaky store", "commands")
MESSAGES = ("add", "add", "reward", "plan", "plan", "delete", "renew")
# A later write of a row repairs it. These choices leave the time for a wrong one to get its name.
UNCHANGED_ROWS = {"messages": ["plan"]}
RARE_LOOKS = {"poll_s": 8}
# After a rollback, the keys that the upgrade has written are unreadable.
_ERRORS = (ActorError, ConfigError, TimeoutError, StoreUnavailable, StateUnreadable)


def make_release(columns, *, has_points=False, version=1):
    @dataclass
    class Purse:
        cents: int = 0
        if has_points:
            points: int = 7

    class Wallet(StoredActor[Purse], columns=columns, version=version, idle_timeout=3):
        if version > 1:

            @classmethod
            def upgrade(cls, fields, _version):
                return fields | {"cents": 100 * fields["cents"]}

        def receive(self, message, sender):
            if message in ("delete", "renew"):
                self.delete()
            if message in ("add", "renew"):
                self.state.cents += 1
            if message == "reward" and has_points:
                self.state.points += 1
            if message == "plan":  # This writes the head, and leaves the row as it is.
                self.remind("later", "look", after=3_600)

    return Wallet


RELEASES = {
    "no columns": make_release([]),
    "cents": make_release(["cents"]),
    "points": make_release(["cents", "points"], has_points=True),
    "upgrade": make_release(["cents", "points"], has_points=True, version=2),
}
_CODECS = {release: make_codec(RELEASES[release]) for release in ("points", "upgrade")}


@cache
def _load(release, version, data):
    codec = _CODECS["upgrade" if release == "upgrade" or version > 1 else "points"]
    return codec.load(Name("Wallet", "any"), data, version).state


class Deploys:
    """The hosts of one run. Each calls the keys, until it ends."""

    def __init__(self, sim, releases, messages):
        self.sim = sim
        self.store = sim.store(sql=True)
        self.releases = releases
        self.messages = messages
        self.running = {}  # The systems of the hosts, by their names.
        self.problems = []
        self._release_of = {}
        self._reader = None  # The states count as the release of the latest writer loads them.
        self._numbers = count()
        self._usual = StoreProfile(delay=self.pick(Constant(0.03), Exponential(0.06)))
        sim.store().profile = self._usual
        self.store.watch(self._check)
        self._query = self.store.query
        self.store.query = self._query_and_check

    def pick(self, *options):
        return pick(self.sim, "deploys", options)

    # --- the promise ---

    def list_complete(self):
        names = self.store.sql("SELECT name FROM pragma_table_info(?)", TABLE)
        return [name for (name,) in names if not name.startswith("holon_")]

    def _read_heads(self):
        all_heads = entity_layouts.select_heads("Wallet", "", None)
        (heads,) = self.store.table.read(0, [all_heads], []).rows
        return heads

    async def _query_and_check(self, run):
        """Check after each query too, as a query gives a column its name."""

        def run_and_check(queries):
            result = run(queries)
            self._check(None, [])
            return result

        return await self._query(run_and_check)

    def _check(self, node, writes):
        if any(write.permit for write in writes):
            self._reader = self._release_of[node]
        columns = self.list_complete()
        if self.problems or not columns:
            return
        expected = []
        for head in [EntityHead.of(row.value) for row in self._read_heads()]:
            if head.version and not is_marked_as_default(head.state):
                state = _load(self._reader, head.version, head.state)
                expected.append((head.key, *[getattr(state, name) for name in columns[1:]]))
        query = f"SELECT {', '.join(columns)} FROM {TABLE}"
        wrong = set(self.store.sql(query)).symmetric_difference(expected)
        if wrong:
            self.problems.append(f"at {self.sim.time():.3f} s, {columns} are wrong: {wrong}")

    # --- hosts ---

    def add_host(self, release):
        name = f"host-{next(self._numbers)}"
        self._release_of[name] = release
        pause_s = self.pick(0.05, 0.1, 3)

        async def start(system):
            system.cluster.host(RELEASES[release], store=self.sim.store())
            await asyncio.gather(*[self._call(system, release, pause_s) for _ in range(2)])

        self.running[name] = self.sim.node(name, start=start)

    async def _call(self, system, release, pause_s):
        while True:
            await asyncio.sleep(pause_s)
            message = self.pick(*self.messages)
            with suppress(*_ERRORS):
                ref = system.cluster.ref(RELEASES[release], self.pick(*KEYS))
                await ref.ask(message, timeout=2)

    async def end_host(self, name, *, is_killed):
        system = self.running.pop(name)
        if not is_killed:
            await system.shutdown()
        self.sim.crash(name)

    async def deploy(self, release):
        for name in list(self.running):
            self.add_host(release)
            await asyncio.sleep(self.pick(0, 0.5, 2))
            await self.end_host(name, is_killed=self.pick(False, False, True))

    # --- events ---

    async def create_keys(self):
        """One key keeps its cents, so that the comparison for the upgrade always finds a change."""
        release = self._release_of["first"] = self.pick("no columns", "cents")
        system = self.sim.node("first")
        system.cluster.host(RELEASES[release], store=self.sim.store())
        for key in ["kept", *KEYS]:
            await system.cluster.ref(RELEASES[release], key).ask("add", timeout=60)
        await system.shutdown()
        for _ in range(2):
            self.add_host(release)
        await asyncio.sleep(0.5)

    async def inject(self, event):
        name = self.pick(*self.running)
        if event == "deploy":
            await self.deploy(self.pick(*self.releases))
        elif event == "add host":
            self.add_host(self.pick(*self.releases))
            await asyncio.sleep(self.pick(1, 3, 5))
            await self.end_host(list(self.running)[-1], is_killed=False)
        elif event == "kill":
            await self.end_host(name, is_killed=True)
            self.add_host(self._release_of[name])
        elif event == "join a fill":
            await self._begin_fill()
            await self.inject("add host")
        elif event == "freeze":
            self.sim.pause(name)
            await asyncio.sleep(self.pick(1, 3, 12))
            self.sim.resume(name)
        elif event == "drop":
            self.drop(self.pick("key", "key", "cents", "points"))
            await self.deploy(self.pick(*self.releases))
        elif event == "flaky store":
            self.sim.store().profile = StoreProfile(no_response=0.2, late=0.3)
            await asyncio.sleep(2)
            self.sim.store().profile = self._usual
        else:
            await self._begin_fill()
            await self._run_commands()

    async def _begin_fill(self):
        """Drop the table, and wait a little for the first rows of the next one."""
        self.drop("key")
        await self.deploy(self.releases[-1])
        exists = "SELECT 1 FROM sqlite_master WHERE name = 'holon_filling_wallet'"
        for _ in range(50):
            if not self.store.sql(exists):
                return
            if self.store.sql("SELECT 1 FROM holon_filling_wallet"):
                return
            await asyncio.sleep(0.1)

    def drop(self, column):
        if column in self.list_complete():
            drop_column = f"ALTER TABLE {TABLE} DROP COLUMN {column}"
            self.store.sql(f"DROP TABLE {TABLE}" if column == "key" else drop_column)

    async def _run_commands(self):
        """Change the versions of heads as an operator's command does, which writes no row."""
        new_version = connect(self.sim.store()).new_row_version
        for _ in range(60):
            head = self.pick(*self._read_heads())
            stamp = entity_layouts.make_command_version(head.stamp, new_version())
            self.store.table.commit([Write(head.key, head.stamp, stamp, head.value)])
            await asyncio.sleep(0.05)

    async def finish(self):
        """Deploy the newest release, with the cure that the upgrade needs."""
        release = self.releases[-1]
        if release == "upgrade":
            for name in list(self.running):
                await self.end_host(name, is_killed=True)
            await asyncio.sleep(15)  # The commits that are on their way arrive.
            self.store.sql(f"DROP TABLE IF EXISTS {TABLE}")
            self.store.sql("DROP TABLE IF EXISTS holon_filling_wallet")
            self.add_host(release)
        else:
            await self.deploy(release)
        ends_at = self.sim.time() + 120
        while len(self.list_complete()) < 3 and not self.problems:
            assert self.sim.time() < ends_at, "the fill does not end"
            await asyncio.sleep(0.5)
        await asyncio.sleep(1)


def check_seed(seed, events=EVENTS, releases=None, messages=MESSAGES, poll_s=1):
    """Run a deploy, and four of some events. Raises `AssertionError`."""

    async def scenario(sim):
        chosen = releases or [*RELEASES][: pick(sim, "releases", (3, 3, 4))]
        deploys = Deploys(sim, chosen, messages)
        await deploys.create_keys()
        for event in ["deploy", *[deploys.pick(*events) for _ in range(4)]]:
            await deploys.inject(event)
            await asyncio.sleep(deploys.pick(0.1, 0.5, 1, 2, 4))
            assert not deploys.problems, deploys.problems[0]
        await deploys.finish()
        assert not deploys.problems, deploys.problems[0]

    with (
        mock.patch.object(inspector, "PAGE_KEYS", 1),
        mock.patch.object(keeper, "_POLL_S", poll_s),
    ):
        Simulation(seed=seed, steps_max=10**7).run(scenario)
