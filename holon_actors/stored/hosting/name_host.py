"""Builds all that one name has on a host, and passes the host's requests on to those parts.

A *name* is that of a stored class. The constructor of `NameHost` shows each part, and what it gets.
No part gets the `NameHost` itself. The host of keyed actors knows it as `KeyStates`.

Transactions, followers, listings and SQL tables are imported at their first use, for a fast start.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Coroutine
from contextvars import Context
from functools import cached_property
from typing import TYPE_CHECKING, Any, cast

from holon_actors.actors.keyed import open_test
from holon_actors.actors.keyed.key_states import LedTransactions, TableFill
from holon_actors.actors.keyed.stored_messages import (
    Enlist,
    FeedPage,
    LeaveFeed,
    ListStates,
    PollFeed,
    PrepareKeys,
    RunShare,
    TakeSnapshot,
    Transact,
    TransactionNews,
)
from holon_actors.actors.keyed.waiting import Pending
from holon_actors.errors import ConfigError
from holon_actors.flows.clock import store_clock
from holon_actors.persistence.rows import Name
from holon_actors.stored.actor import StoredActor
from holon_actors.stored.history.history_serving import Histories
from holon_actors.stored.hosting.cleanup import Cleanup
from holon_actors.stored.hosting.table_opener import TableOpener
from holon_actors.stored.inbox.wake import Wake, hide_wakes
from holon_actors.stored.shared.hosted_name import HostedName
from holon_actors.stored.shared.roster_rows import name_permit
from holon_actors.stored.shared.shared_store import SharedStore
from holon_actors.stored.states.baseline import Baseline
from holon_actors.stored.states.class_codecs import make_codec
from holon_actors.stored.states.codec import StateCodec
from holon_actors.stored.turns.message_copies import MessageCopies
from holon_actors.stored.turns.observing import find_simulation
from holon_actors.stored.writes.features import Features
from holon_actors.stored.writes.key_services import KeyServices
from holon_actors.stored.writes.key_state import StoredKey
from holon_actors.stored.writes.loading import Loader

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.behaviours import Handler
    from holon_actors.actors.keyed.host import Host
    from holon_actors.actors.system import ActorSystem
    from holon_actors.stored.for_engines.driven_hosts import DrivenHosts
    from holon_actors.stored.for_engines.surroundings import Surroundings
    from holon_actors.stored.hosting.state_pages import StatePages
    from holon_actors.stored.joint.desk import Desk
    from holon_actors.stored.live.feeds import Feeds
    from holon_actors.stored.turns.instance import Instance


class _StoreWithDesk(SharedStore):
    """A store that owns the *desk*, which takes the transactions of all names on that store.

    A transaction may have keys of several names, and the host of one name may close alone.
    """

    desk: Desk | None = None  # Most hosts never get a transaction.

    def open_desk(self, system: ActorSystem, has_lease: Callable[[], bool]) -> Desk:
        """Return what takes the transactions of all names."""
        from holon_actors.stored.joint.desk import Desk  # noqa: PLC0415

        if self.desk is None:
            self.desk = Desk(system, self, has_lease)
        return self.desk

    def close(self) -> None:
        """Send the waiting transactions back to their callers, and close the store."""
        if self.desk is not None:
            self.desk.close()
        super().close()


class NameHost:
    """One name on one host. The constructor raises `ConfigError`."""

    def __init__(self, cls: type[StoredActor[Any]], host: Host) -> None:
        _require_store(cls, host)
        self._host = host
        self._surroundings = cast("Surroundings | None", host.hosting.surroundings)
        self._test_hosts = _find_test_hosts(self._surroundings)
        self._tasks: dict[asyncio.Task[Any], None] = {}
        self._registration = 0  # The keys are loaded under this one at present.
        self._permit = name_permit(0)  # Each write under that registration requires this row.
        self._accepted_shards = 0  # This mask is as of the last call of `follow_shards`.
        self._gained_keys_at = -math.inf  # When the host has last accepted further shards.

        # The facts. A class that is refused must not leave an open store behind.
        codec = make_codec(cls)
        message_copies = MessageCopies(cls)
        self.store = self._open_store()
        hosted = self.hosted = self._describe(codec)

        # The features.
        self.histories = Histories(hosted)
        self.feeds: Feeds | None = None  # The first follower makes these.
        self._pages: StatePages | None = None  # The first listing makes these.
        self._cleanup = Cleanup(hosted, lambda: self.services.jobs, self._wake)
        features = Features(
            answer_probe=_answer_probe,
            run_snapshot=self._run_snapshot,
            note_events=self.histories.note_write,
            start_cleanup=self._cleanup.start,
            start_due_cleanup=self._cleanup.start_if_due,
        )

        # The keys.
        observer = self._test_hosts or find_simulation(host.system.loop, self._surroundings)
        services = KeyServices(hosted, features, message_copies, self._surroundings, observer)
        self.services = services
        self.tables = TableOpener(hosted, services)
        self._loader = Loader(
            services.store_access, self._start_task, self._prepare_load, self.store.identify_server
        )

        # What the host and the callers in its process read.
        self.connection = hosted.connection
        self.context = self._make_context()
        self.copy_message: Callable[[Any], Any] = message_copies.copy
        self.counts = services.counts
        self.mailbox = hide_wakes(host.hosting.mailbox)
        self.nudge_class: type = Wake
        self.refusal: str | None = None
        self.roster_rows = self.store.roster
        self.test_clock = hosted.clock if hosted.is_in_test else None
        self._start()

    def _open_store(self) -> _StoreWithDesk:
        """Return the store of another name on this host if that is the same, or else a new one."""
        system = self._host.system
        address = self._host.hosting.store if self._test_hosts is None else self._test_hosts.store
        for other in system._keyed_actors.list_states():
            if isinstance(other, NameHost) and other.store.is_at(address):
                return other.store
        is_private = address == ":memory:" or self._test_hosts is not None
        is_private |= self._surroundings is not None and self._surroundings.has_private_store
        return _StoreWithDesk(address, system, is_private=is_private)

    def _describe(self, codec: StateCodec) -> HostedName:
        system = self._host.system
        connection = self.store.connection
        is_in_test = self._test_hosts is not None
        retention_s = codec.cls._holon_retention_s
        if codec.cls._holon_is_entity and self._surroundings is not None:
            retention_s = self._surroundings.retention_s
        return HostedName(
            codec=codec,
            baseline=Baseline(codec),
            host=self._host,
            system=system,
            store=self.store,
            connection=connection,
            background=connection.background,
            clock=connection.now if is_in_test else system._dispatcher.clock,
            is_in_test=is_in_test,
            retention_s=retention_s,
            start_task=self._start_task,
        )

    def _make_context(self) -> Context:
        system = self.hosted.system
        if self._surroundings is None:
            context = system._context.copy()
        else:
            context = self._surroundings.make_context(system, self.hosted.codec.name)
        # An engine has its own estimate of the store's time, by which a reminder may seem early.
        context.run(store_clock.set, self.connection.now)
        return context

    # --- background work ---

    def _start(self) -> None:
        if self._test_hosts is None:  # A test makes the polls itself.
            self.services.waker.start()
        self._start_task(self.hosted.baseline.establish(self.hosted.background))
        if self._test_hosts is not None:
            self._test_hosts.add(self)

    def _start_task(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        """Run work that belongs to no actor, until it ends or the host does."""
        system = self._host.system
        task = system._start_task(work, system._context.copy())
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)
        return task

    def _wake(self, key: str) -> Awaitable[bool]:
        return self.services.waker.wake(key, Wake())

    # --- keys ---

    def load(self, key: str, registration: int, on_change: Callable[[], None]) -> StoredKey:
        """Begin to load a state, which is written only while the store has that `registration`.

        `on_change` is called when it is ready, when it has an error, and when it has been saved
        after the end of its actor.
        """
        if registration != self._registration:
            self._registration = registration
            self._permit = name_permit(registration)  # All keys share these bytes.
        self.roster_rows.on_use()
        name = Name(self.hosted.codec.name, key)
        stored_key = StoredKey(self.hosted, self.services, name, self._permit, on_change)
        self._loader.add(stored_key)
        return stored_key

    async def _prepare_load(self) -> None:
        await self.hosted.baseline.establish(self.connection)
        await self.tables.wait_for_entry(self._registration)

    def list_states(self, request: ListStates, reply: Any) -> None:
        """Answer the reader of a list from the store."""
        if self._pages is None:
            from holon_actors.stored.hosting.state_pages import StatePages  # noqa: PLC0415

            self._pages = StatePages(self.hosted)
        self._start_task(self._pages.answer(request, reply))

    # --- followers ---

    def take_poll(self, key: str, request: PollFeed, reply: Any) -> None:
        """Answer the followers of a key in one process, now or later."""
        if self.feeds is None:
            from holon_actors.stored.live.feeds import Feeds  # noqa: PLC0415

            self.feeds = Feeds(self.hosted, lambda: self._gained_keys_at)
            self.services.use_feeds(self.feeds)
        self.feeds.take_poll(key, request, reply)

    def _run_snapshot(
        self, instance: Instance, handler: Handler, request: TakeSnapshot, reply: Any
    ) -> Any:
        if self.feeds is None:
            return FeedPage(0, 0, [])  # The request is for the feed of an earlier host.
        return self.feeds.run_snapshot(instance, handler, request, reply)

    def follow_shards(self) -> None:
        """Note that the host may have gained or given up some shards."""
        before = self._accepted_shards
        self._accepted_shards = self._host.ownership.accepting
        if self._accepted_shards & ~before:
            self._gained_keys_at = self.hosted.system.clock()
        if before & ~self._accepted_shards:
            self.histories.end_lost_polls()
            if self.feeds is not None:
                self.feeds.close_lost()

    # --- transactions across keys ---

    @cached_property
    def _desk(self) -> Desk:
        """What takes the transactions. All names of the store share it."""
        return self.store.open_desk(self.hosted.system, self._host.has_lease)

    def take_transaction(self, key: str, request: Transact | RunShare, reply: Any) -> None:
        """Lead a transaction, take a round of another host's batch, or have a key probed."""
        asked = (self._host.hosting.name, key)
        if isinstance(request, Enlist):
            self._desk.enlist(asked, request, reply)
        elif isinstance(request, RunShare):
            self._desk.run_share(request, reply)
        else:
            self._host.pass_to_actor(Pending(key, request, None, reply, None))

    def take_notice(self, key: str, notice: TransactionNews | PrepareKeys | LeaveFeed) -> None:
        """Take what the leader of a batch tells this host."""
        if isinstance(notice, LeaveFeed):
            if self.feeds is not None:
                self.feeds.take_leave(key, notice)
            return
        from holon_actors.stored.joint.preparing import prepare_own_keys  # noqa: PLC0415

        if isinstance(notice, TransactionNews):
            self._desk.take_news(notice)
        else:
            prepare_own_keys(self._host, notice.ids_by_key)

    def count_transactions(self) -> LedTransactions:
        """Return what this host has done as a leader, for the callers that have asked this name."""
        desk = self.store.desk
        if desk is None:
            return LedTransactions()
        name = self._host.hosting.name
        return LedTransactions(
            desk.lines.counts[name], desk.batch_counts[name], desk.shed_counts[name]
        )

    # --- the store and its SQL tables ---

    @property
    def store_id(self) -> bytes:
        """What tells the store from others. It is empty until the store has been reached."""
        return self.store.id

    @property
    def store_problem(self) -> str | None:
        """Why the store is unavailable, or None. The text names no address."""
        return self.connection.why_unavailable

    @property
    def is_checking_table(self) -> bool:
        """True until the host knows whether it can keep the SQL table that the name may have."""
        return self.tables.is_checking

    @property
    def table_refusal(self) -> str | None:
        """Why it cannot, and so takes no keys, or None."""
        keeper = self.tables.keeper
        return None if keeper is None else keeper.refusal

    @property
    def table_fill(self) -> TableFill | None:
        """What is still to be filled, or None."""
        keeper = self.tables.keeper
        return None if keeper is None else keeper.fill_report

    # --- the end of a host ---

    @property
    def has_backlog(self) -> bool:
        """True if a host that leaves has to call `save_backlog` before it stops its actors."""
        return self.services.interval.has_backlog

    async def save_backlog(self, get_end: Callable[[], float]) -> None:
        """Save the changes that wait for `save_every`, until the time of `get_end` at most."""
        await self.services.interval.save_backlog(get_end)

    def allow_work(self, *, is_allowed: bool) -> None:
        """Let the keys take stored messages and reminders, or leave those to a later host."""
        self.services.allow_work(is_allowed=is_allowed)

    def close(self) -> None:
        """End all background work."""
        for task in list(self._tasks):
            task.cancel()
        self.services.interval.close()
        self.histories.close()
        if self.feeds is not None:
            self.feeds.close()
        if self.tables.keeper is not None:
            self.tables.keeper.close()
        if self._test_hosts is not None:
            self._test_hosts.remove(self)


def _require_store(cls: type[StoredActor[Any]], host: Host) -> None:
    if host.hosting.store is None:
        raise ConfigError(
            f'cluster.host({cls.__name__}): a stored actor needs store=, such as "actors.db",'
            " or the --store of holon node; on several machines, give all hosts the same"
            " PostgreSQL"
        )


def _find_test_hosts(surroundings: Surroundings | None) -> DrivenHosts | None:
    """Return the hosts of the test to which a new host belongs, or None outside of a test."""
    if surroundings is not None:
        return surroundings.test_hosts
    return cast("DrivenHosts | None", open_test.hosts)


def _answer_probe(instance: Instance, request: Transact, reply: Any) -> Awaitable[None]:
    from holon_actors.stored.joint.probes import answer_probe  # noqa: PLC0415

    return answer_probe(instance, request, reply)
