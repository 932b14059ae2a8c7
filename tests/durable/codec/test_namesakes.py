"""A stored value keeps its masks, also if another module has a class of the same name."""

import sys
from types import ModuleType

import httpx
import pytest

from holon_actors import HttpServer, flow, flows

pytestmark = pytest.mark.system

IMPORTS = "from pydantic import BaseModel, Field, field_serializer\n"
MASKED = """
    iban: str
    @field_serializer("iban")
    def mask(self, iban):
        return iban[:2]
"""
STORED = {
    "Masked": (MASKED, {"iban": "DE"}),
    "Excluded": ("    iban: str = Field(exclude=True)", {}),
    "Wider": ("    iban: str\n    bank: str = 'Tea'", {"iban": "DE02", "bank": "Tea"}),
}


@pytest.mark.parametrize(
    "other", ["    iban: str", MASKED.replace("[:2]", "[:4]")], ids=["plain", "masked"]
)
@pytest.mark.parametrize("kind", STORED)
async def test_a_client_sees_the_progress_as_its_own_class_shows_it(kind, other, monkeypatch):
    def define(module_name, body):
        module = ModuleType(module_name)
        monkeypatch.setitem(sys.modules, module_name, module)
        exec(f"{IMPORTS}class {kind}Payee(BaseModel):\n{body}", vars(module))
        return getattr(module, f"{kind}Payee")

    body, shown = STORED[kind]
    namesake = define("payee_forms", other)
    stored = define("payee_views", body)

    @flow(durable=True)
    async def register(payee: namesake) -> None:
        pass

    @flow
    async def report() -> None:
        flows.set_progress(stored(iban="DE02"))

    @flow(durable=True)
    async def transfer() -> None:
        await report()

    server = HttpServer(flows=[register, transfer], store=":memory:")
    async with server, httpx.AsyncClient(base_url=server.address, timeout=60) as client:
        job = (await client.post("/transfer")).headers["Location"]
        await client.get(f"{job}/stream")  # The stream ends with the job.
        assert (await client.get(job)).json()["progress"] == shown
