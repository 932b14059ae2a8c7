"""Served flows that ask entities."""

import asyncio
import json
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

from holon_actors import ActorSystem, blocking, flow, needs
from holon_actors.durable import DurableEngine
from holon_actors.integrations.http import HttpServer
from tests.durable.bank import Account, Deposit, action


@flow
async def deposit(amount: int) -> int:
    return await Account.ref("ada").ask(Deposit(amount))


@flow(isolation="thread")
def deposit_in_thread(amount: int) -> int:
    return blocking.EntityRef.of(Account.ref("ada")).ask(Deposit(amount))


async def post(server, name, value):
    def call():
        body, kind = json.dumps(value).encode(), {"Content-Type": "application/json"}
        try:
            with urlopen(Request(f"{server.address}/{name}", body, kind)) as response:
                return response.status, json.load(response)
        except HTTPError as error:
            with error:
                return error.code, json.load(error)["detail"]

    return await asyncio.to_thread(call)


@pytest.mark.system
async def test_a_server_hosts_entities_and_one_with_only_an_address_asks_them(tmp_path):
    store, served = tmp_path / "bank.db", [deposit, deposit_in_thread]
    async with ActorSystem("host", bind="tcp://127.0.0.1:0") as system:
        engine = DurableEngine(store, entities=[Account], system=system)
        async with (
            HttpServer(flows=served, port=0, store=engine) as host,
            HttpServer(flows=served, port=0, store=store) as other,
        ):
            calls = [(server, each.meta.name) for server in (host, other) for each in served]
            assert [await post(*call, 1) for call in calls] == [(200, at) for at in (1, 2, 3, 4)]
            assert 'holon_keyed_actors{name="Account"} 1' in host.metrics()


@pytest.mark.system
async def test_the_errors_of_entities_have_their_statuses(tmp_path):
    release = asyncio.Event()
    waits = action(lambda account: release.wait())

    @flow
    async def fail(how: str, engine=needs(DurableEngine)) -> object:
        ada = Account.ref("ada")
        match how:
            case "late":
                return await Account.ref("slow").ask(waits, timeout=0.01)
            case "missing":
                return await engine.ref("Cart", "secret").ask(1)
            case "reused":
                return [await ada.ask(Deposit(amount), id="same") for amount in (1, 2)]
        return await ada.ask("reject")

    engine = DurableEngine(tmp_path / "bank.db", entities=[Account])
    async with HttpServer(flows=[fail], port=0, store=engine) as server:
        assert await post(server, "fail", "rejected") == (422, "not wanted")
        assert (await post(server, "fail", "reused"))[0] == 422
        assert (await post(server, "fail", "late"))[0] == 504
        missing = await post(server, "fail", "missing")
        assert missing == (503, "flow 'fail' failed: a stored actor has no running host")
        release.set()
