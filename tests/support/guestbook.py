"""A stored actor whose texts could harm a terminal or a page, and whose values hide fields."""

from dataclasses import dataclass, field

from pydantic import BaseModel, Field

from holon_actors import Rejected, StoredActor, handler
from tests.support.waiting import until

MARKUP = "<img src=x onerror=alert(1)>[red]"
CONTROLS = "\x1b\x07\x9b\u202e"
TEXT = MARKUP + CONTROLS
SECRET = "open-sesame"


class Card(BaseModel):
    holder: str
    number: str = Field(exclude=True)


@dataclass
class Entry:
    text: str
    card: Card
    password: str = field(repr=False)


@dataclass
class Pages:
    entries: list[Entry] = field(default_factory=list)


class Guestbook(StoredActor[Pages], keep_events=2, raises=Rejected):
    @handler
    def sign(self, entry: Entry) -> None:
        self.state.entries.append(entry)
        for event in ("removed", entry.text, entry):
            self.emit(event)
        self.remind(entry.text, Guestbook.refuse(entry), after="1h")
        self.send(self.ref, Guestbook.refuse(entry))
        self.send(Archive.ref("all"), Archive.keep(entry))

    @handler
    def refuse(self, entry: Entry) -> None:
        raise Rejected(entry.text)

    @handler
    async def flush(self) -> None:
        await self.save()


class Archive(StoredActor[Pages]):
    """It has no host, so its messages wait."""

    @handler
    def keep(self, entry: Entry) -> None:
        self.state.entries.append(entry)


async def sign_guestbook(system, store):
    """Give the key `TEXT` a state, events, a reminder, a sent message and a dead letter."""
    system.cluster.host(Guestbook, store=store)
    guestbook = system.cluster.ref(Guestbook, TEXT)
    entry = Entry(TEXT, Card(holder="ada", number=SECRET), SECRET)
    await guestbook.ask(Guestbook.sign(entry), 60, id=TEXT)
    counts = system._keyed.names["Guestbook"].host.states.counts
    await until(lambda: counts.messages["dead-letter"])
    await guestbook.ask(Guestbook.flush(), 60)
