"""The application of the smoke test."""

import signal
import threading
from dataclasses import dataclass
from pathlib import Path

from holon_actors import Actor, flow, flows, remotable
from holon_actors.durable import Entity, Schedule
from holon_actors.integrations.http import FileResponse


@flow
def total(prices: list[float]) -> float:
    return sum(prices)


@flow
def greet(name: str) -> str:
    return f"Olá, {name} ✓"


@flow
def source() -> FileResponse:
    return FileResponse(__file__)


@flow
async def press_ctrl_c() -> None:
    signal.raise_signal(signal.SIGINT)


@dataclass
class Balance:
    cents: int = 0


class Account(Entity[Balance]):
    def receive(self, cents, sender):
        self.state.cents += cents
        return self.state.cents


def ship() -> None:
    """Hang in the first attempt, so that the test can kill the worker."""
    if not Path("shipping").exists():
        Path("shipping").touch()
        threading.Event().wait()


@flow(durable=True)
async def order(cents: int) -> int:
    balance = await Account.ref("ada").ask(cents)
    await flows.step(ship)
    return balance


@flow(http=True)
def tick() -> None:
    Path("ticked").touch()


often = Schedule(tick, every="1s", name="often")
mornings = Schedule(tick, cron="0 7 * * *", tz="Europe/Lisbon", name="mornings")


@remotable
class Divider(Actor):
    def receive(self, number, sender):
        return f"{60 // number} from {self.system.name}"
