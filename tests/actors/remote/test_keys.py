"""Systems with keys: known peers can connect, and unknown peers are refused with the reason at both
ends.
"""

from __future__ import annotations

import logging
import shutil
from pathlib import Path
from typing import Any

import pytest
from holon_transports.keys import write_key_pair
from holon_transports.security import Curve

from holon_actors import ActorSystem, LinkDown, NodeUnreachable
from holon_actors.mesh import MeshNode, PeerDiscovery
from tests.actors.kit import PATIENT, Heard
from tests.actors.remote.kit import Account, Add, Total
from tests.support.waiting import until

pytestmark = pytest.mark.system


class Site:
    """The keys of a system, and its folder of known keys."""

    def __init__(self, folder: Path, name: str, *known: Site) -> None:
        self.name = name
        self.files = write_key_pair(folder / name, name)
        self.known = folder / name / "known"
        self.known.mkdir(mode=0o700)
        for other in known:
            self.learn(other)

    def learn(self, other: Site) -> None:
        shutil.copy(other.files.public_path, self.known / f"{other.name}.key")

    def system(self, bind: str | None = None, **options: Any) -> ActorSystem:
        return ActorSystem(
            self.name,
            bind=bind,
            security=Curve(key=self.files.secret_path, authorized=self.known),
            attach=False,
            **(PATIENT | options),
        )


@pytest.fixture(params=["ipc", "tcp"])
def bind(request: Any, tmp_path: Path) -> str:
    return {"ipc": f"ipc://{tmp_path}/bank.sock", "tcp": "tcp://127.0.0.1:0"}[request.param]


async def test_systems_that_know_each_other_talk(tmp_path: Path, bind: str) -> None:
    bank = Site(tmp_path, "bank")
    shop = Site(tmp_path, "shop", bank)
    bank.learn(shop)
    async with bank.system(bind) as there, shop.system() as here:
        ref = here.ref(there.spawn(Account, 5).address)
        ref.tell(Add(1))
        assert await ref.ask(Total()) == 6


async def test_a_stranger_is_refused_and_both_ends_say_why(
    tmp_path: Path, bind: str, caplog: pytest.LogCaptureFixture
) -> None:
    bank = Site(tmp_path, "bank")
    shop = Site(tmp_path, "shop", bank)
    caplog.set_level(logging.WARNING)
    async with bank.system(bind) as there, shop.system() as here:
        ref = here.ref(there.spawn(Account, 5).address)
        with pytest.raises(NodeUnreachable) as refused:
            await ref.ask(Total())
        assert "not authorised" in refused.value.reason
        await until(lambda: any("has its key" in record.getMessage() for record in caplog.records))


async def test_a_server_with_another_key_than_the_known_one_is_not_believed(
    tmp_path: Path, bind: str
) -> None:
    bank, stranger = Site(tmp_path, "bank"), Site(tmp_path / "elsewhere", "bank")
    shop = Site(tmp_path, "shop", stranger)
    bank.learn(shop)
    # The link fails in any case: by the handshake, or else by the short heartbeat.
    async with bank.system(bind) as there, shop.system(heartbeat=0.5) as here:
        ref = here.ref(there.spawn(Account, 5).address)
        with pytest.raises(NodeUnreachable) as unreachable:
            await ref.ask(Total(), timeout=30)
        assert unreachable.value.reason


async def test_a_key_is_rotated_while_nodes_with_either_key_work(tmp_path: Path) -> None:
    old, new = Site(tmp_path, "bank"), Site(tmp_path / "new", "bank")
    shop = Site(tmp_path, "shop", old)
    old.learn(shop)
    new.learn(shop)
    bind = "tcp://127.0.0.1:0"
    async with (
        shop.system(bind) as listener,
        shop.system() as dialler,
        old.system(bind) as old_bank,
        new.system(bind) as new_bank,
    ):
        losses = [Heard(system, LinkDown) for system in (listener, dialler)]

        async def call_both_ways(bank: ActorSystem) -> None:
            assert await dialler.ref(bank.spawn(Account, 5).address).ask(Total()) == 5
            assert await bank.ref(listener.spawn(Account, 6).address).ask(Total()) == 6

        await call_both_ways(old_bank)
        shutil.copy(new.files.public_path, shop.known / "bank.key_next")
        await call_both_ways(new_bank)
        await call_both_ways(old_bank)
        assert not any(losses)

        (shop.known / "bank.key_next").replace(shop.known / "bank.key")
        await until(lambda: all(losses))
        await call_both_ways(new_bank)
        assert {down.node for heard in losses for down in heard} == {f"bank@{old_bank.endpoint}"}


async def test_a_next_key_is_locked_out_with_the_key_file_of_its_name(tmp_path: Path) -> None:
    bank = Site(tmp_path, "bank")
    shop = Site(tmp_path, "shop", bank)
    shutil.copy(shop.files.public_path, bank.known / "shop.key_next")
    async with bank.system("tcp://127.0.0.1:0") as there, shop.system() as here:
        with pytest.raises(NodeUnreachable, match="not authorised"):
            await here.ref(there.spawn(Account).address).ask(Total())


async def test_peer_discovery_finds_a_node_that_has_keys(tmp_path: Path) -> None:
    shop = Site(tmp_path, "shop")
    shop.learn(shop)
    async with (
        shop.system("tcp://127.0.0.1:0") as system,
        MeshNode(
            "shop", flows={"length": len}, system=system, discovery=PeerDiscovery(system)
        ) as node,
    ):
        assert await node.call("length", "tea") == 3
