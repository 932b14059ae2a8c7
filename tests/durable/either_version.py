"""Flows and an entity that 0.2.0 can run too. Their results name the version that ran them."""

from dataclasses import dataclass, field

from holon_actors import __version__, flow, flows
from holon_actors.durable import Entity


@flow
async def version() -> str:
    return __version__


@flow(durable=True)
async def around_event() -> list[str]:
    before = await version()
    await flows.wait_for_event("go")
    return [before, await flows.child(version)()]


@dataclass
class Lines:
    lines: list[str] = field(default_factory=list)


class Notebook(Entity[Lines]):
    def receive(self, message, sender):
        if message is not None:
            self.state.lines.append(f"{message} on {__version__}")
        return self.state.lines
