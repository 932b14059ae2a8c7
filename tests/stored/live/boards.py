"""A workload for live keys: boards with stored lines, an unstored draft, bans and members.

Browsers follow the boards through all kinds of callers, and come and go. These must hold:

- Each item fits the view before it. No browser sees a line before the store has it.
- A browser gets only its own snapshots, and no item from behind its ban.
- At the end, each view equals the key's, and the members are the open browsers.
- A host's move or crash makes nobody leave in the hook.
"""

import asyncio
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from itertools import count

from holon_actors import ClusterClient, Rejected, StoredActor, handler, transact
from holon_actors.stored.core.feeds import KEPT_ITEMS_MAX
from tests.stored.fleet import EXPECTED_ERRORS, pick

KEYS = ("kept", "other", "erased")  # Only the last one is ever deleted.
STEADY = ["ada", "bob"]  # These follow each board from the start to the end.
# Under other faults, a browser's own process may be cut off from the host.
FAULTS_OF_HOSTS_ALONE = {"deploy", "hurried deploy", "crash", "engine restart"}


@dataclass
class Text:
    lines: list[str] = field(default_factory=list)
    banned: list[str] = field(default_factory=list)


@dataclass
class View:
    user: str
    lines: list[str]
    draft: str
    present: list[str]  # What the hook of this actor object has last seen.


@dataclass(frozen=True)
class Line:
    index: int
    text: str
    banned: list[str]


@dataclass(frozen=True)
class Token:
    line_count: int
    offset: int
    text: str


@dataclass(frozen=True)
class Present:
    members: list[str]


class Board(StoredActor[Text], keep_events=5):
    draft = ""
    present = ()
    note_hook = None

    def members_changed(self) -> None:
        type(self).note_hook(self.key, self.members)
        self.present = self.members
        self.broadcast(Present(self.members))

    @handler
    def read(self, user: str) -> View:
        if user in self.state.banned:
            raise Rejected("banned")
        return View(user, self.state.lines, self.draft, list(self.present))

    @handler
    def list_members(self) -> list[str]:
        return self.members

    @handler
    def type(self, text: str, times: int = 1) -> None:
        for _ in range(times):
            self.broadcast(Token(len(self.state.lines), len(self.draft), text))
            self.draft += text

    @handler
    def write(self, text: str, fails: bool = False) -> None:
        self.type("<")
        self.emit(Line(len(self.state.lines), text, self.state.banned))
        self.state.lines.append(text)
        self.type(">")
        if fails:
            raise Rejected("undone")

    @handler
    async def write_slowly(self, text: str, fails: bool) -> None:
        self.type("(")
        await asyncio.sleep(0.05)
        self.write(text)
        await asyncio.sleep(0.05)
        if fails:
            raise Rejected("undone")

    @handler(concurrent=3)
    async def dictate(self) -> None:
        for letter in "abc":
            self.type(letter)
            await asyncio.sleep(0.03)

    @handler
    def refuse(self) -> None:
        raise Rejected("no")

    @handler
    def ban(self, user: str) -> None:
        self.state.banned.append(user)
        self.refresh_followers()

    @handler
    def erase(self) -> None:
        self.delete()

    @handler
    def rest(self) -> None:
        self.stop()


class Browser:
    """Follows a board, and applies each item to its view."""

    def __init__(self, fleet, ref, user, pause_s=0.0):
        self.key = ref.key
        self.user = user
        self.pause_s = pause_s
        self.view = None
        self.seen_lines = set()
        self._require = fleet.require
        self._rows = fleet.rows
        self.task = asyncio.create_task(self._follow(ref))

    async def _follow(self, ref):
        try:
            async with aclosing(ref.follow(Board.read(self.user), member=self.user)) as items:
                async for item in items:
                    self._apply(item)
                    if self.pause_s:
                        await asyncio.sleep(self.pause_s)
        except Exception as error:  # noqa: BLE001
            is_banned = isinstance(error, Rejected) and self.user not in STEADY
            self._require(is_banned, f"a follower has raised {error!r}")

    def _is_stored(self, line):
        return self.key == "erased" or any(
            line.encode() in row.value for row in self._rows.values()
        )

    def _apply(self, item):
        view = self.view
        match item:
            case View():
                self._require(item.user == self.user, f"{self.user} has the view of {item.user}")
                self.view = item
                self.seen_lines.update(item.lines)
            case Line() if item.index == len(view.lines):
                self._require(self.user not in item.banned, f"{self.user} reads despite a ban")
                self._require(self._is_stored(item.text), f"the store lacks {item.text}")
                view.lines.append(item.text)
                self.seen_lines.add(item.text)
            case Token() if (item.line_count, item.offset) == (len(view.lines), len(view.draft)):
                self._require(item.text != "?", "a browser has a token of a refused transaction")
                view.draft += item.text
            case Present():
                view.present = item.members
            case _:
                self._require(False, f"{item} does not fit the view of {self.user}")
        undone = [line for line in self.view.lines if line.startswith("undone")]
        self._require(not undone, f"a browser has the lines {undone}")


class Boards:
    def __init__(self, fleet):
        self.fleet = fleet
        self._sim = fleet.sim
        self._browsers = []
        self._numbers = count()
        self._expects_steady_members = False
        fleet.patch(Board, "note_hook", self._note_hook)

    def _pick(self, *options):
        return pick(self._sim, "board", options)

    def _note_hook(self, key, members):
        if self._expects_steady_members:
            self.fleet.require(set(STEADY) <= set(members), f"the hook of {key} sees {members}")

    def _open(self, ref, user, pause_s=0.0):
        self._browsers.append(Browser(self.fleet, ref, user, pause_s))
        return self._browsers[-1]

    async def run(self):
        fleet = self.fleet
        await fleet.start([Board])
        doomed = ClusterClient(store=self._sim.store(), system=self._sim.node("doomed", bind=None))
        for key in KEYS:
            self._open(fleet.client.ref(Board, key), "ada")
            self._open(fleet.engine.ref(Board, key), "bob")
        lost_browsers = [Browser(fleet, doomed.ref(Board, key), "eve") for key in KEYS]
        await asyncio.sleep(5)
        self._expects_steady_members = set(fleet.faults) <= FAULTS_OF_HOSTS_ALONE
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(fleet.disturb())
            tasks.create_task(self._come_and_go())
            for _ in range(3):
                tasks.create_task(self._edit())
        self._sim.crash("doomed")
        for browser in self._browsers:
            browser.pause_s = 0.0
        await asyncio.sleep(45)
        for key in KEYS:
            await self._check(key)
        await self._check_leaving()
        for browser in lost_browsers:
            browser.task.cancel()

    async def _come_and_go(self):
        guests = []
        while not self.fleet.is_over:
            ref = self.fleet.ref(Board, self._pick(*KEYS))
            # Some guests have several tabs.
            user = f"guest-{next(self._numbers) // 3}"
            guests.append(self._open(ref, user, self._pick(0.0, 0.0, 0.02, 2.0)))
            if len(guests) > 4:
                guests.pop(self._sim.draw("guest", len(guests))).task.cancel()
            await asyncio.sleep(self._pick(0.001, 0.1, 2))

    async def _edit(self):
        while not self.fleet.is_over:
            with suppress(Rejected, *EXPECTED_ERRORS):
                await self._make_call()
            await asyncio.sleep(self._pick(0, 0.02, 0.3, 1.5))

    def _make_call(self):
        caller = self._pick(*self.fleet.callers)
        key = self._pick(*KEYS)
        board = caller.ref(Board, key)
        other = caller.ref(Board, self._pick(*[other for other in KEYS if other != key]))
        text = f"line {next(self._numbers)}."
        undone = f"undone {text}"
        guests = [browser.user for browser in self._browsers if browser.key == key]
        ban = Board.ban(guests[-1]) if guests[-1] not in STEADY else Board.type("x")
        messages = [
            *[Board.type("x"), Board.write(text)] * 3,
            Board.write(undone, fails=True),
            Board.write_slowly(text, fails=False),
            Board.write_slowly(undone, fails=True),
            Board.dictate(),
            ban,
            Board.erase() if key == "erased" else Board.rest(),
        ]
        transactions = [
            [(board, Board.write(text)), (other, Board.type("!"))],
            [(board, Board.type("?")), (other, Board.refuse())],
            [(board, Board.write(undone)), (other, Board.refuse())],
            [(board, ban), (board, Board.write(text))],
        ]
        kind = self._sim.draw("call", 40)
        if kind == 39:
            return board.ask(Board.type("y", KEPT_ITEMS_MAX + 1), 3)
        if kind >= 28:
            return transact(*self._pick(*transactions), timeout=3)
        return board.ask(self._pick(*messages), 3)

    def _list_open(self, key):
        return [each for each in self._browsers if each.key == key and not each.task.done()]

    async def _check(self, key):
        require = self.fleet.require
        board = self.fleet.client.ref(Board, key)
        await board.ask(Board.type("."), 60)  # A stopped actor starts, which is a gap.
        await asyncio.sleep(3)
        browsers = self._list_open(key)
        members = sorted({browser.user for browser in browsers})
        for browser in browsers:
            view = browser.view
            truth = await board.ask(Board.read(browser.user), 60)
            require(view == truth, f"a browser shows {view!r:.300}, and {key} has {truth!r:.300}")
            require(truth.present == members, f"the hook has seen {truth.present}, not {members}")
        if key != "erased":
            seen = set().union(*(each.seen_lines for each in self._browsers if each.key == key))
            lost = seen.difference(truth.lines)
            require(not lost, f"browsers have seen {lost}, which {key} lacks")

    async def _check_leaving(self):
        self._expects_steady_members = False
        for users in ({"bob"}, set()):
            for browser in self._browsers:
                if browser.user not in users:
                    browser.task.cancel()
            await asyncio.sleep(1)
            for key in KEYS:
                members = await self.fleet.client.ref(Board, key).ask(Board.list_members(), 60)
                self.fleet.require(members == sorted(users), f"{members} have not left {key}")
