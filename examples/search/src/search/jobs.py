"""The API plus what needs a store: ingestion on request and every night, and users' sessions."""

from dataclasses import dataclass, field
from typing import Annotated

from pydantic import Field

from holon_actors import (
    Rejected,
    Request,
    StoredActor,
    as_caller,
    current_call,
    flow,
    flows,
    message,
)
from holon_actors.durable import JobUpdate, Schedule
from holon_actors.integrations.http import Route
from search import api
from search.ingest import ingest as add_directory
from search.ingest import locate, users

LIST_MAX = 20  # for each list in a session, as its whole state is written with every change

_api = api.upload, api.search, api.document, api.download, api.delete  # imports are not served
upload, search, document, download, delete = (each.with_meta() for each in _api)
ingest = flow(locate | add_directory, name="ingest", http="POST /ingest")


@flow(durable=True, name="reindex")
async def _reindex() -> None:
    for user in await flows.step(users):
        with as_caller(user):
            await flows.child(ingest)(".")


nightly = Schedule(_reindex, cron="30 2 * * *")


@dataclass
class Ingestion:
    job: str
    directory: str
    status: str = "running"
    totals: dict[str, int] | None = None


@dataclass
class Activity:
    waiting: list[str] = field(default_factory=list)
    ingestions: list[Ingestion] = field(default_factory=list)  # the newest first


@message(name="search.Enqueue")
class Enqueue(Request[Activity]):
    directory: str


@message(name="search.GetActivity")
class GetActivity(Request[Activity]):
    pass


class Session(StoredActor[Activity]):
    """Ingests a user's directories one after another, and remembers how each job has ended."""

    def receive(self, message: Enqueue | GetActivity | JobUpdate, sender: object) -> Activity:
        waiting, ingestions = self.state.waiting, self.state.ingestions
        match message:
            case Enqueue(directory) if directory not in waiting:
                if len(waiting) == LIST_MAX:
                    raise Rejected(f"{LIST_MAX} directories are waiting already")
                waiting.append(directory)
            case JobUpdate():
                for each in ingestions:
                    if each.job == message.id:
                        each.status, each.totals = message.status, message.result
        if waiting and all(each.status != "running" for each in ingestions):
            directory = waiting.pop(0)
            with as_caller(self.key):  # the job belongs to the user
                job = self.submit(ingest, directory, notify=True)
            self.state.ingestions = [Ingestion(job, directory), *ingestions][:LIST_MAX]
        return self.state


holon_entities = [Session]


@flow(http=Route("POST /session/ingestions", status=202))
async def enqueue(directory: Annotated[str, Field(max_length=1_000)] = ".") -> Activity:
    """Ingest a directory after those that the caller has asked for before."""
    return await Session.ref(current_call().caller).ask(Enqueue(directory))


@flow(http="GET /session")
async def session() -> Activity:
    """Return the caller's waiting directories and latest ingestions."""
    return await Session.ref(current_call().caller).ask(GetActivity())
