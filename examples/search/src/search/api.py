"""The flows to serve. Each works on the documents of its caller, and fails without one."""
# ruff: noqa: A002  # the parameter of a path field has the name of that field

import hmac
from sqlite3 import Connection
from typing import Annotated

from pydantic import Field

from holon_actors import Credentials, NotFound, Rejected, Unauthenticated, current_call, flow, needs
from holon_actors.integrations.http import FileResponse, Route, UploadFile
from search.pipelines import add, decode, find, split
from search.settings import Settings, settings
from search.store import Document, Query, Text, database

Id = Annotated[int, Field(ge=1, le=2**53)]


def authenticate(credentials: Credentials, *, settings: Settings = needs(settings)) -> str:
    """Return the user whose token the client has sent."""
    sent = (credentials.token or "").encode(errors="backslashreplace")
    for token, user in settings.users.items():
        if hmac.compare_digest(sent, token.encode()):
            return user
    raise Unauthenticated("a valid bearer token is required")


def read(file: UploadFile, name: str = "") -> Text:
    if not (name := name or file.filename):
        raise Rejected("the document needs a name")
    return split(name, decode(name, file.read()))


def query(
    text: Annotated[str, Field(min_length=1, max_length=500)],
    limit: Annotated[int, Field(ge=1, le=100)] = 5,
) -> Query:
    return Query(text, limit)


upload = flow(
    flow(read, isolation="thread") | add,
    name="upload",
    description="Store a text file, in place of an earlier one of its name.",
    http=Route("POST /documents", status=201, max_body="4MB", timeout="5min"),
)

search = flow(
    flow(query) | find,
    name="search",
    description="Return the passages that best match a text.",
    http="GET /search",
)


@flow(http="GET /documents/{id}")
def document(id: Id, *, db: Connection = needs(database)) -> Document:
    """Describe a document."""
    sql = "select name, passages from documents where id = ? and owner = ?"
    for name, passages in db.execute(sql, (id, current_call().caller)):
        return Document(id, name, passages)
    raise NotFound(f"no document {id}")


@flow(http="GET /documents/{id}/text")
def download(id: Id, *, db: Connection = needs(database)) -> FileResponse:
    """Return the text of a document, as a file in UTF-8."""
    sql = "select name, text from documents where id = ? and owner = ?"
    for name, text in db.execute(sql, (id, current_call().caller)):
        return FileResponse(text.encode(), "text/plain; charset=utf-8", filename=name)
    raise NotFound(f"no document {id}")


@flow(http=Route("DELETE /documents/{id}", status=204))
def delete(id: Id, *, db: Connection = needs(database)) -> None:
    """Delete a document."""
    sql = "delete from documents where id = ? and owner = ?"
    if not db.execute(sql, (id, current_call().caller)).rowcount:
        raise NotFound(f"no document {id}")
