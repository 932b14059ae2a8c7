"""The dashboard as a server: pages, news, details and orders."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import socket
import subprocess
import sys
from collections.abc import AsyncIterator
from typing import Any

import aiohttp
import pytest
from holon_transports import EndpointInUse

from holon_actors import Actor, ActorSystem, ConfigError, MissingExtra
from holon_actors.actors.admin import GetActorChanges, PauseActor
from holon_actors.viz import Dashboard
from holon_actors.viz.dashboard.page_files import PAGE
from holon_actors.viz.dashboard.routes import OwnSystem
from tests.actors.kit import Echo, Scripted
from tests.support.account import Account, Balance
from tests.viz.dashboard.conftest import TOKEN

pytestmark = pytest.mark.system


@pytest.fixture
async def client(dashboard: Dashboard) -> AsyncIterator[aiohttp.ClientSession]:
    async with aiohttp.ClientSession(dashboard.address) as session:
        yield session


async def read_news(answer: aiohttp.ClientResponse) -> tuple[str, dict[str, Any]]:
    """Return the id and the data of the next event."""
    event = (await answer.content.readuntil(b"\n\n")).decode().splitlines()
    return event[0].removeprefix("id: "), json.loads(event[1].removeprefix("data: "))


async def test_every_file_of_the_page_is_served_under_a_strict_policy(
    client: aiohttp.ClientSession,
) -> None:
    files = [path.relative_to(PAGE).as_posix() for path in PAGE.rglob("*.*")]
    assert len(files) > 10
    for name in files:
        url = {"index.html": "/"}.get(name, "/page.css" if name.endswith(".css") else f"/{name}")
        async with client.get(url) as answer:
            assert answer.status == 200
            assert (PAGE / name).read_text() in await answer.text()
            assert "default-src 'none'" in answer.headers["Content-Security-Policy"]


async def test_news_go_on_where_a_page_has_stopped(
    shop: ActorSystem, client: aiohttp.ClientSession
) -> None:
    shop.spawn(Echo, name="first")
    async with client.get("/news") as answer:
        _, news = await read_news(answer)
        assert "first" in [row[2] for row in news["actors"]["added"]]
        assert news["parts"]["system"]["name"] == "shop"
        cursor, news = await read_news(answer)
    assert news["parts"]["mesh"] == []
    shop.spawn(Echo, name="second")
    for url, headers in (("/news", {"Last-Event-ID": cursor}), (f"/news?{cursor}", {})):
        async with client.get(url, headers=headers) as answer:
            _, news = await read_news(answer)
        assert [row[2] for row in news["actors"]["added"]] == ["second"]


async def test_details_of_an_actor_are_those_of_holon_ps(
    shop: ActorSystem, client: aiohttp.ClientSession
) -> None:
    shop.spawn(Echo, name="echo")
    async with client.get("/actor", params={"path": "/user/echo"}) as answer:
        detail = await answer.json()
    assert detail["class_name"] == "tests.actors.kit.Echo"
    assert "mailbox_page" not in detail
    async with client.get("/actor", params={"path": "/user/nobody"}) as answer:
        assert await answer.json() == {"error": "no actor at /user/nobody"}


async def test_unread_messages_are_shown_and_a_pause_goes_on_only_with_the_token(
    shop: ActorSystem, client: aiohttp.ClientSession
) -> None:
    shop.spawn(Echo, name="echo")
    admin = shop.lookup("/system/admin")
    assert admin is not None
    await admin.ask(PauseActor("/user/echo"))
    shop.ref("holon://shop/user/echo").tell("x")

    async def look(headers: dict[str, str]) -> dict[str, Any]:
        async with client.get("/actor?path=/user/echo", headers=headers) as answer:
            found: dict[str, Any] = await answer.json()
            return found

    assert "mailbox_page" not in await look({})
    detail = await look({"Authorization": f"Bearer {TOKEN}"})
    assert detail["mailbox_page"]["messages"][0]["text"] == "'x'"


async def test_unread_messages_need_the_token(
    shop: ActorSystem, client: aiohttp.ClientSession
) -> None:
    class Busy(Actor):
        async def receive(self, message: Any, sender: Any) -> None:
            await asyncio.Event().wait()

    busy = shop.spawn(Busy, name="busy")
    busy.tell("first")
    busy.tell("4111")
    for headers in ({}, {"Authorization": f"Bearer {TOKEN}"}):
        async with client.get("/actor?path=/user/busy", headers=headers) as answer:
            assert ("'4111'" in await answer.text()) == bool(headers)


async def test_the_pause_of_an_actor_without_messages_goes_on_too(
    shop: ActorSystem, client: aiohttp.ClientSession
) -> None:
    shop.spawn(Echo, name="echo")
    await OwnSystem(shop).ask(PauseActor("/user/echo"))
    allowed = {"Authorization": f"Bearer {TOKEN}"}
    async with client.get("/actor?path=/user/echo", headers=allowed) as answer:
        assert (await answer.json())["mailbox_page"]["paused"]  # to read it renews the pause


async def test_orders_are_carried_out_with_a_token_only(
    shop: ActorSystem, client: aiohttp.ClientSession
) -> None:
    ada = shop.spawn(Account, name="ada")
    deposit = {"do": "tell", "path": "/user/ada", "message": '{"type": "Deposit", "amount": 5}'}
    async with client.post("/control", json=deposit) as answer:
        assert answer.status == 403
    assert await ada.ask(Balance()) == 0
    allowed = {"Authorization": f"Bearer {TOKEN}"}
    async with client.get("/control", headers=allowed) as answer:
        assert await answer.json() == {"possible": True, "allowed": True}
    async with client.post("/control", json=deposit, headers=allowed) as answer:
        assert answer.status == 200
    assert await ada.ask(Balance()) == 5
    async with client.post(
        "/control", json={"do": "stop", "path": "/user/ada"}, headers=allowed
    ) as answer:
        assert answer.status == 200
    assert not ada.is_alive
    for body in (b"{", b"\xff", b"[]"):
        async with client.post("/control", data=body, headers=allowed) as answer:
            assert answer.status == 400


async def test_pages_that_name_another_host_are_refused(client: aiohttp.ClientSession) -> None:
    async with client.get("/news", headers={"Host": "shop.example"}) as answer:
        assert answer.status == 403
    async with client.get("/nothing") as answer:
        assert answer.status == 404
        assert "Content-Security-Policy" in answer.headers


async def test_a_page_that_is_open_does_not_hold_up_the_end(shop: ActorSystem) -> None:
    async with aiohttp.ClientSession() as session:
        dashboard = Dashboard(shop)
        await dashboard.start()
        async with session.get(f"{dashboard.address}/news") as answer:
            await read_news(answer)
            assert "pages 1" in dashboard.metrics()
            await asyncio.wait_for(dashboard.stop(), 30)
            assert not dashboard.ready
            await answer.content.read()


class Slow(OwnSystem):
    """Answers requests of one kind only when the test says so."""

    def __init__(self, system: ActorSystem, kind: type) -> None:
        super().__init__(system)
        self.kind, self.asked, self.let_go = kind, asyncio.Event(), asyncio.Event()

    async def ask(self, request: Any, timeout_s: float | None = None) -> Any:
        if isinstance(request, self.kind):
            self.asked.set()
            await self.let_go.wait()
        return await super().ask(request, timeout_s)


async def test_a_system_that_does_not_answer_does_not_hold_up_the_end(shop: ActorSystem) -> None:
    source = Slow(shop, GetActorChanges)
    async with (
        Dashboard(source) as dashboard,
        aiohttp.ClientSession() as session,
        session.get(f"{dashboard.address}/news"),
    ):
        await source.asked.wait()
        await asyncio.wait_for(dashboard.stop(), 30)


async def test_a_stop_during_the_start_leaves_nothing_listening(shop: ActorSystem) -> None:
    source = Slow(shop, object)
    dashboard = Dashboard(source)
    starting = asyncio.create_task(dashboard.start())
    await source.asked.wait()
    stopping = asyncio.create_task(dashboard.stop())
    await asyncio.sleep(0)
    source.let_go.set()
    await asyncio.gather(starting, stopping)
    was_ready = dashboard.ready
    await dashboard.stop()
    assert not was_ready


async def test_a_start_that_fails_in_any_way_is_not_ready(shop: ActorSystem) -> None:
    dashboard = Dashboard(shop, port=70_000)
    with pytest.raises((OverflowError, OSError)):
        await dashboard.start()
    assert not dashboard.ready


async def test_a_port_that_is_taken_is_an_error(shop: ActorSystem, dashboard: Dashboard) -> None:
    second = Dashboard(shop, port=dashboard.port)
    with pytest.raises(EndpointInUse):
        await second.start()
    with pytest.raises(ConfigError, match="started before"):
        await dashboard.start()


async def test_without_aiohttp_the_error_names_the_extra(
    shop: ActorSystem, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sys.modules, "aiohttp", None)
    with pytest.raises(MissingExtra, match=r"holon-actors\[viz\]"):
        await Dashboard(shop).start()


async def test_a_system_that_lets_nobody_attach_has_no_dashboard() -> None:
    async with ActorSystem("closed", attach=False) as system:
        with pytest.raises(ConfigError, match="attach=False"):
            await Dashboard(system).start()


async def test_a_stuck_actor_is_in_the_news(
    shop: ActorSystem, client: aiohttp.ClientSession
) -> None:
    async def for_ever(me: Any, message: Any, sender: Any) -> None:
        await asyncio.Event().wait()

    shop.spawn(Scripted, for_ever, name="stuck").tell("x")
    async with client.get("/news") as answer:
        _, news = await read_news(answer)
    number = next(row[0] for row in news["actors"]["added"] if row[2] == "stuck")
    (row,) = [row for row in news["actors"]["changed"] if row[0] == number]
    assert row[5] == "str"


@pytest.mark.skipif(
    sys.platform != "linux" or os.geteuid() != 0 or shutil.which("curl") is None,
    reason="root can be another user, on Linux and with curl",
)
@pytest.mark.parametrize("host", ["127.0.0.1", "[::ffff:127.0.0.1]"])
async def test_other_users_of_the_machine_are_refused(dashboard: Dashboard, host: str) -> None:
    if host.startswith("["):
        try:
            socket.create_connection((host[1:-1], dashboard.port)).close()
        except OSError:
            pytest.skip("this machine has no IPv6")
    url = f"http://{host}:{dashboard.port}/control"
    command = ["curl", "--silent", "--globoff", "--noproxy", "*", "-H", "Host: localhost", url]

    def ask_as(user: int) -> str:
        ended = subprocess.run(command, user=user, capture_output=True, text=True, check=True)
        return ended.stdout

    assert "possible" in await asyncio.to_thread(ask_as, os.getuid())
    assert "only to the user" in await asyncio.to_thread(ask_as, 65534)
