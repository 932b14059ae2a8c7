"""Causes the faults of a program in a simulation. The method `_cause_KIND` makes each kind."""

import asyncio
import contextvars
from contextlib import suppress
from dataclasses import replace

from holon_actors.durable import StoreUnavailable, admin
from holon_actors.persistence.connection import connect
from holon_actors.testing import StoreProfile
from tests.stored.generated.programs import CHANGES, Fault
from tests.stored.generated.records import FaultSpan

OPERATOR = "scenario"  # The store sees the commands of an operator come from this node.
_USUAL_SECONDS = {"pause": 8, "outage": 4, "store_loss": 0.3}
_RESTART_S = 0.5
_DROPS = 4
_FOLLOWING_S = 2  # A fault waits so long for the attempt that it follows.
# These need a host that no other of them disturbs.
_HOST_FAULTS = ("crash", "power_cut", "late_commit", "pause", "deploy", "engine_restart")


class Faults:
    def __init__(self, world):
        self._world = world
        self._sim = world.sim
        self._network = world.sim.network
        self._hosts = world.hosts
        self._disturbed = set()
        self._context = contextvars.copy_context()  # This belongs to no node.

    async def cause(self, fault):
        await asyncio.sleep(fault.at_s)
        host = self._hosts.get(fault.host)
        if fault.follows is not None:
            host = await self._wait_for_attempt(fault) or host
        span = self._begin_span(replace(fault, host=self._hosts.all.index(host)))
        seconds = fault.seconds or _USUAL_SECONDS.get(fault.kind, _RESTART_S)
        await self._cause_at(host, fault.kind, fault, seconds)
        span.end_s = self._sim.time()

    async def _wait_for_attempt(self, fault):
        """Return the host for a fault that follows an attempt, or None if none has come."""
        ended = asyncio.get_running_loop().create_future()

        def watch(attempt):
            has_change = any(done.op in CHANGES for done in attempt.steps)
            if attempt.kind == fault.follows and has_change and not ended.done():
                ended.set_result(attempt)

        self._world.session.attempt_watchers.append(watch)
        await asyncio.wait([ended], timeout=_FOLLOWING_S)
        if not ended.done():
            return None
        await asyncio.sleep(fault.lag_s)
        own_host = self._hosts.find(ended.result().host)
        return self._hosts.get(self._hosts.all.index(own_host) + fault.host)

    def _begin_span(self, fault):
        span = FaultSpan(fault, self._sim.time(), self._sim.time())
        self._world.run.fault_spans.append(span)
        return span

    async def _cause_at(self, host, kind, fault, seconds):
        cause = getattr(self, f"_cause_{kind}")
        if kind not in _HOST_FAULTS:
            await cause(host, fault, seconds)
        elif host.caller is not None and host not in self._disturbed:
            self._disturbed.add(host)
            await cause(host, fault, seconds)
            self._disturbed.remove(host)

    def crash_by_handler(self, name):
        host = self._hosts.find(name)
        self._begin_span(Fault(0, "crash")).end_s += _RESTART_S
        host.crash()
        loop = asyncio.get_running_loop()
        loop.call_later(_RESTART_S, host.restart, host.release, context=self._context)

    # --- processes ---

    async def _cause_crash(self, host, fault, seconds):
        host.crash()
        await asyncio.sleep(seconds)
        host.restart(host.release)

    async def _cause_power_cut(self, host, fault, seconds):
        """No peer sees the host's connections close."""
        peers = self._list_peers(host)
        for peer in peers:
            self._network.cut(host.name, peer)
        await self._cause_crash(host, fault, seconds)
        for peer in peers:
            self._network.mend(host.name, peer)

    async def _cause_late_commit(self, host, fault, seconds):
        """The last commits of a host reach the store after its crash."""
        self._network.clog(host.name, "store", seconds, one_way=True)
        await asyncio.sleep(0.2)
        await self._cause_crash(host, fault, seconds)

    async def _cause_pause(self, host, fault, seconds):
        self._sim.pause(host.name)
        await asyncio.sleep(seconds)
        self._sim.resume(host.name)

    # --- deploys ---

    async def _cause_deploy(self, host, fault, seconds):
        await host.stop()
        await asyncio.sleep(seconds)
        host.restart(fault.release)

    async def _cause_deploy_all(self, _host, fault, seconds):
        deploys = [self._cause_at(host, "deploy", fault, seconds) for host in self._hosts.all]
        await asyncio.gather(*deploys)

    async def _cause_join(self, _host, fault, seconds):
        self._hosts.add(fault.release)

    async def _cause_engine_restart(self, host, fault, seconds):
        if host.has_engine:
            await host.restart_engine(seconds)

    # --- links ---

    def _list_peers(self, host):
        return [name for name in self._sim.nodes if name != host.name]

    def _name_peer(self, host, fault):
        if fault.peer is None:
            return "web"
        peer = self._hosts.get(self._hosts.all.index(host) + fault.peer)
        return "web" if peer is host else peer.name

    async def _cause_split(self, host, fault, seconds):
        """The host reaches only the store."""
        peers = self._list_peers(host)
        for peer in peers:
            self._network.cut(host.name, peer)
        await asyncio.sleep(seconds)
        for peer in peers:
            self._network.mend(host.name, peer)

    async def _cause_held_link(self, host, fault, seconds):
        self._network.clog(host.name, self._name_peer(host, fault), seconds, one_way=True)
        await asyncio.sleep(seconds)

    async def _cause_reset(self, host, fault, seconds):
        """The connection breaks, with what the host has sent meanwhile."""
        peer = self._name_peer(host, fault)
        self._network.cut(host.name, peer, one_way=True)
        await asyncio.sleep(seconds)
        self._network.reset(host.name, peer)
        self._network.mend(host.name, peer)

    # --- the store ---

    async def _cause_held_store(self, host, fault, seconds):
        self._network.clog(host.name, "store", seconds, one_way=True)
        await asyncio.sleep(seconds)

    async def _cause_store_loss(self, _host, fault, seconds):
        await self._disturb_store(seconds, loss=0.15, late=0.25, no_response=0.15)

    async def _cause_outage(self, _host, fault, seconds):
        await self._disturb_store(seconds, loss=1)

    async def _disturb_store(self, seconds, **chances):
        world = self._world
        world.store.profile = StoreProfile(delay=world.profile.delay, **chances)
        await asyncio.sleep(seconds)
        world.store.profile = world.profile

    # --- an operator ---

    async def _cause_drop(self, _host, fault, seconds):
        """Do what `holon entities drop` does, a few times."""
        letter, key = fault.key.split("/")
        class_name = self._world.session.classes[letter].__name__
        connection = connect(self._world.store)
        for _ in range(_DROPS):
            with suppress(admin.MessageNotFound, StoreUnavailable):
                await admin.drop_messages(connection, class_name, key)
            await asyncio.sleep(seconds / _DROPS)

    async def _cause_replay(self, _host, fault, seconds):
        """Do what `holon dlq replay` does, for all messages and reminders."""
        connection = connect(self._world.store)
        with suppress(StoreUnavailable):
            letters = await admin.dead_letters.list_dead_letters(connection)
            ids = [letter.id for letter in letters if letter.kind in ("message", "reminder")]
            await admin.replay_dead_letters(connection, ids)

    async def _cause_drop_table(self, _host, fault, seconds):
        if self._world.has_sql:
            self._world.sql(f"DROP TABLE IF EXISTS {self._world.name_table(fault.key[0])}")
