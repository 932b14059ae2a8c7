"""Nodes that answer as a test tells them, in the simulation: its clock makes waiting free."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from typing import Any

from holon_actors import Actor, ActorRef, ActorSystem
from holon_actors.mesh import NodeAddress, Router, StaticDiscovery
from holon_actors.mesh.messages import Answered, CallFlow, Offer, Offers, Subscribe
from holon_actors.serving import Code
from holon_actors.testing import Simulation

__all__ = [
    "LOST",
    "OVERLOADED",
    "Listed",
    "Script",
    "ScriptedNode",
    "done",
    "lose",
    "refuse",
    "run",
]

OVERLOADED = Answered(Code.OVERLOADED.value, None, None, 2.0)
LOST = Answered(Code.CANCELLED.value)  # the node has cancelled it, as it ended
# None: no answer.
Script = Callable[[CallFlow], Answered | Awaitable[Answered] | None]


def done(call: CallFlow) -> Answered:
    return Answered(Code.OK.value, call.input)


def refuse(_: CallFlow) -> Answered:
    return OVERLOADED


def lose(_: CallFlow) -> Answered:
    return LOST


class Listed(StaticDiscovery):
    """A discovery that tells of some nodes, and notes what it is told."""

    announced = withdrawn = False

    def __init__(self, *nodes: str) -> None:
        super().__init__(nodes)

    async def announce(self, node: NodeAddress, service: str, instance: str) -> None:
        self.announced = True

    async def withdraw(self, node: NodeAddress) -> None:
        self.withdrawn = True


class ScriptedNode(Actor):
    """Offers flows, and notes the calls that come."""

    def __init__(
        self, instance: str, script: Script, calls: list[CallFlow], offers: tuple[Offer, ...]
    ) -> None:
        self._offers = Offers("scripted", instance, ready=True, added=offers, complete=True)
        self._script = script
        self._calls = calls

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> Any:
        match message:
            case Subscribe() if sender is not None:
                sender.tell(self._offers, self.ref)
            case CallFlow():
                self._calls.append(message)
                answer = self._script(message)
                if answer is None:
                    self.defer_reply()
                return answer
        return None


def run(
    scripts: dict[str, Script],
    scenario: Callable[[Simulation, Router], Awaitable[None]],
    *,
    flows: Iterable[str] = ("work",),
    at_most_once: bool = False,
    **options: Any,
) -> list[CallFlow]:
    """Run a scenario with a router and a node for each script. Returns the calls that came."""
    calls: list[CallFlow] = []
    offers = tuple(
        Offer(name, idempotent=not at_most_once, at_most_once=at_most_once) for name in flows
    )

    async def main(sim: Simulation) -> None:
        for name, script in scripts.items():

            async def start(system: ActorSystem, script: Script = script) -> None:
                system.spawn(ScriptedNode, system.name, script, calls, offers, name="mesh")

            sim.node(name, start=start)
        discovery = StaticDiscovery([f"sim://{name}" for name in scripts])
        async with Router(discovery=discovery, system=sim.node("client"), **options) as router:
            await scenario(sim, router)

    Simulation(1).run(main)
    return calls
