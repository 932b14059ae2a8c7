"""A client that `openapi-python-client` generates can call flows of the commonest signatures."""

import asyncio
import base64
import io
import json
from collections.abc import Iterator
from enum import Enum
from typing import Generic, Literal, TypeVar

import httpx
import pytest
from pydantic import BaseModel, computed_field

from holon_actors import flow
from holon_actors.integrations.http import FileResponse, HttpServer, UploadFile
from tests.support.generated_client import generated_client

T = TypeVar("T")


class Colour(Enum):
    RED = "red"
    BLUE = "blue"


class Item(BaseModel):
    name: str
    colour: Colour = Colour.RED
    note: str | None = None


class Line(BaseModel):
    price: int
    count: int

    @computed_field
    @property
    def total(self) -> int:
        return self.price * self.count


class Page(BaseModel, Generic[T]):
    items: list[T]


def save(item: Item) -> Item:
    return item


def priced(line: Line) -> Line:
    return line


def add(x: int, y: int = 1) -> int:
    return x + y


@flow(http="PUT /items/{name}")
def replace(name: str, item: Item, *, note: str | None = None) -> Item | None:
    return item.model_copy(update={"name": name, "note": note})


@flow(http="GET /items")
def items(
    names: list[str], colour: Colour = Colour.RED, order: Literal["up", "down"] = "up"
) -> Page[Item]:
    names = sorted(names, reverse=order == "down")
    return Page(items=[Item(name=name, colour=colour) for name in names])


def lines(page: Page[Line]) -> Page[Line]:
    return page


def opposite(colour: Colour) -> Colour:
    return Colour.RED if colour is Colour.BLUE else Colour.BLUE


def raw(size: int) -> bytes:
    return b"\xff" * size


def stream(count: int) -> Iterator[Item]:
    for number in range(count):
        yield Item(name=str(number))


def sizes(files: list[UploadFile]) -> dict[str, int]:
    return {file.filename: file.size for file in files}


def post(text: str, picture: UploadFile | None = None) -> str:
    return text if picture is None else f"{text} {picture.filename}"


@flow(http="GET /report")
def report() -> FileResponse:
    return FileResponse(b"a,b\n", filename="report.csv")


FLOWS = [save, priced, add, replace, items, lines, opposite, raw, stream, sizes, post, report]


def call_all(url, directory):
    document = httpx.get(f"{url}/openapi.json", trust_env=False, timeout=None).json()
    with (
        generated_client(document, directory) as api,
        api.Client(url, httpx_args={"trust_env": False}) as client,
    ):
        models = api.models

        def call(name, *path, **others):
            return getattr(api, name).sync(*path, client=client, **others)

        def file(name):
            return api.File(io.BytesIO(b"abc"), name, "text/plain")

        item = models.Item(name="pen", colour=models.Colour.BLUE, note=None)
        assert call("save", body=item) == item
        assert call("add", body=models.AddBody(x=2)) == 3
        replaced = call("replace", "a b", body=item, note="new")
        assert (replaced.name, replaced.note) == ("a b", "new")
        assert call("opposite", body=models.Colour.RED) is models.Colour.BLUE

        line = models.LineInput(price=2, count=3)
        assert call("priced", body=line) == models.Line(price=2, count=3, total=6)
        assert call("lines", body=models.PageLineInput(items=[line])).items[0].total == 6
        page = call("items", names=["a", "b"], colour=item.colour, order=models.ItemsOrder.DOWN)
        assert [(each.name, each.colour) for each in page.items] == [("b", "blue"), ("a", "blue")]
        assert [each.name for each in call("items", names=["a"]).items] == ["a"]

        assert base64.b64decode(call("raw", body=3)) == b"\xff" * 3
        streamed = api.stream.sync_detailed(client=client, body=2).content
        assert [json.loads(each)["name"] for each in streamed.splitlines()] == ["0", "1"]

        several = models.SizesBody([file("a"), file("b")])
        assert call("sizes", body=several).to_dict() == {"a": 3, "b": 3}
        assert call("sizes", body=models.SizesBody([file("a")])).to_dict() == {"a": 3}
        assert call("post", body=models.PostBody("123")) == "123"
        assert call("post", body=models.PostBody("see", file("a.png"))) == "see a.png"
        assert call("report").payload.read() == b"a,b\n"


@pytest.mark.system
@pytest.mark.timeout(180)
async def test_a_generated_client_calls_flows_of_the_commonest_signatures(tmp_path):
    async with HttpServer(flows=FLOWS) as server:
        await asyncio.to_thread(call_all, f"http://127.0.0.1:{server.port}", tmp_path)
