"""The page in a real browser."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator
from itertools import product
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from holon_actors import Actor, ActorSystem, Engine, Remote, __version__, flow, remotable
from holon_actors.distributed import Consensus, Coordinator, Worker
from holon_actors.mesh import MeshNode
from holon_actors.viz import Dashboard
from tests.actors.kit import Collector, Echo
from tests.support.account import Account, Balance
from tests.support.services.server import kept_port
from tests.support.waiting import until
from tests.viz.dashboard.browser import AXE, missing, opened, violations
from tests.viz.dashboard.conftest import TOKEN
from tests.viz.dashboard.pictures import FOLDER, take_pictures
from tests.viz.dashboard.proxy import CREDENTIALS, proxy_for

if TYPE_CHECKING:
    from playwright.async_api import Page

pytestmark = [
    pytest.mark.services("browser"),
    pytest.mark.timeout(180),
    pytest.mark.skipif(
        missing() is not None and os.environ.get("HOLON_REQUIRE_SERVICES") != "1",
        reason=missing() or "",
    ),
]

HOSTILE = "<img src=x onerror=alert(1)>"
IN_BACKGROUND = """
window.setHidden = (value) => {
  Object.defineProperty(document, "hidden", { value, configurable: true });
  document.dispatchEvent(new Event("visibilitychange"));
};
setHidden(true);
"""


class Stuck(Actor):
    """Waits for ever."""

    async def receive(self, message: object, sender: object) -> None:
        await asyncio.Event().wait()


class Fails(Actor):
    """Fails with markup in its text."""

    def receive(self, message: object, sender: object) -> None:
        raise ValueError(HOSTILE)


@flow(name=f"flow {HOSTILE}")
def hostile(number: int) -> int:
    return number


@pytest.fixture
async def page(dashboard: Dashboard) -> AsyncIterator[Page]:
    async with opened() as page:
        await page.goto(dashboard.address)
        yield page


async def sees(page: Page, text: str, within: str = "body") -> None:
    """Wait until a text is to be seen."""
    await page.locator(within).get_by_text(text).first.wait_for()


async def test_what_is_wrong_comes_first_and_leads_to_the_stack(
    shop: ActorSystem, page: Page
) -> None:
    from playwright.async_api import expect

    await sees(page, "Nothing needs attention")
    shop.spawn(Fails, name="till").tell("pay")
    await sees(page, "/user/till failed once recently")
    stuck = shop.spawn(Stuck, name="mailer")
    for word in ("welcome", "statement"):
        stuck.tell(word)
    await page.get_by_text("/user/mailer has been handling str for").click()
    await sees(page, "await asyncio.Event().wait()", "#detail")
    assert await page.get_attribute("[aria-selected=true]", "data-number")
    await expect(page).to_have_title("(2) shop · Holon", timeout=60_000)


async def test_text_of_users_stays_text(shop: ActorSystem, page: Page) -> None:
    shop.spawn(Fails, name="till").tell("pay")
    async with Engine(system=shop, name=HOSTILE) as engine:
        await page.wait_for_selector("#flows:not([hidden])")
        await engine.execute(hostile, 1)
        await sees(page, f"flow {HOSTILE}", "#flows")
        await sees(page, HOSTILE, "#event-lines")
        await sees(page, HOSTILE, "#log-lines")
        await sees(page, HOSTILE, "#findings")
    assert await page.locator("img[src=x]").count() == 0


@pytest.mark.full
async def test_the_tree_is_used_by_keyboard(shop: ActorSystem, page: Page) -> None:
    for name in ("ada", "bob"):
        shop.spawn(Echo, name=name)
    await sees(page, "bob")
    await page.focus("[role=treegrid]")
    selected = "[role=row][aria-selected=true]"

    async def press(key: str) -> str:
        await page.keyboard.press(key)
        return await page.inner_text(f"{selected} .text")

    assert await press("Home") == "user"
    assert await press("ArrowRight") == "ada"
    assert await press("ArrowDown") == "bob"
    await sees(page, "tests.actors.kit.Echo", "#detail")
    assert await press("ArrowLeft") == "user"
    await page.keyboard.press("ArrowLeft")
    await page.wait_for_selector("text=bob", state="detached")
    await page.keyboard.press("/")
    await page.keyboard.type("ADA echo")
    await sees(page, "/user/ada", ".rows")
    assert await page.locator(".rows [role=row]").count() == 1


@pytest.mark.full
async def test_of_ten_thousand_actors_only_those_in_view_are_elements(
    shop: ActorSystem, page: Page
) -> None:
    actors = [shop.spawn(Collector, []) for _ in range(10_000)]
    actors[-1].tell("x")
    await sees(page, "10,000", ".tile")
    await page.select_option("#order", "rate")
    await page.focus("[role=treegrid]")
    await page.keyboard.press("End")
    await page.wait_for_selector("[aria-selected=true]")
    assert int(await page.get_attribute("[role=treegrid]", "aria-rowcount") or 0) > 10_000
    assert await page.locator(".rows [role=row]").count() < 60


@pytest.mark.full
async def test_a_page_that_was_frozen_has_everything_afterwards(
    shop: ActorSystem, page: Page
) -> None:
    await sees(page, "live")
    await page.click("#freeze")
    await sees(page, "frozen")
    shop.spawn(Echo, name="meanwhile")
    await page.click("#freeze")
    await sees(page, "meanwhile", ".rows")


@pytest.mark.full
async def test_a_background_tab_has_no_stream_and_catches_up_when_it_is_shown(
    shop: ActorSystem, dashboard: Dashboard
) -> None:
    async with opened() as page:
        await page.add_init_script(IN_BACKGROUND)  # a headless browser shows all tabs
        await page.goto(dashboard.address)
        for name in ("ada", "bob"):
            await sees(page, "frozen", "#state")
            await until(lambda: "pages 0" in dashboard.metrics())
            shop.spawn(Fails, name=name).tell("pay")
            await page.evaluate("setHidden(false)")
            await sees(page, f"/user/{name} failed once", "#findings")
            await page.evaluate("setHidden(true)")
        await sees(page, "/user/ada failed once", "#findings")


@pytest.mark.full
async def test_an_alert_leads_to_an_actor_of_another_process_also_behind_a_proxy(
    shop: ActorSystem,
) -> None:
    async with (
        ActorSystem("depot", slow_handler=600) as depot,
        Dashboard({"a": shop, "b": depot}) as dashboard,
        proxy_for(dashboard.address) as address,
        opened(http_credentials=CREDENTIALS) as page,
    ):
        depot.spawn(Fails, name="crane").tell("lift")
        await page.goto(address)
        await sees(page, "shop", "h1")
        await page.get_by_role("link", name="b: /user/crane failed once recently").click()
        await sees(page, "depot", "h1")
        await sees(page, f"ValueError: {HOSTILE}", "#detail")
        assert page.url.startswith(address)


async def test_control_needs_the_token(shop: ActorSystem, page: Page) -> None:
    ada = shop.spawn(Account, name="ada")
    await page.click(".rows >> text=ada")
    await sees(page, "tests.support.account.Account", "#detail")
    assert await page.locator("#detail button:visible").count() == 0
    await page.click("text=Unlock control")
    await page.fill("#token", "guess")
    await page.keyboard.press("Enter")
    await sees(page, "Invalid token.")
    await page.fill("#token", TOKEN)
    await page.keyboard.press("Enter")
    await page.fill("#message", '{"type": "Deposit", "amount": 5}')
    await page.keyboard.press("Enter")
    await sees(page, "Done.", "#detail")
    assert await ada.ask(Balance()) == 5
    await page.click("#follow")
    await page.wait_for_selector("#follow[aria-pressed=true]")
    ada.tell("hello")
    await sees(page, "/user/ada tell 'hello' handled", "#message-lines")
    await page.click("#follow")
    await page.click("#detail >> text=Pause")
    await sees(page, "/user/ada is paused")
    ada.tell("news")
    await sees(page, "tell 'news'", "#detail")
    await page.click("#detail >> text=Step")
    await sees(page, "'news': handled", "#detail")
    await page.click("#detail >> text=Resume")
    await sees(page, "Nothing needs attention")
    await page.click("#detail >> text=Stop")
    await page.click("#confirm-yes")
    await sees(page, "no actor at /user/ada", "#detail")
    assert not ada.is_alive


@pytest.mark.full
async def test_a_click_is_not_lost_when_news_come_while_the_button_is_down(
    shop: ActorSystem, page: Page
) -> None:
    shop.spawn(Echo, name="ada")
    await page.hover(".rows >> text=ada")
    await page.mouse.down()
    shop.spawn(Echo, name="bob")
    await page.locator(".tile", has_text="Actors").get_by_text("2", exact=True).wait_for()
    await page.mouse.up()
    await sees(page, "/user/ada", "#detail")
    await sees(page, "bob", ".rows")


@pytest.mark.full
async def test_the_page_goes_on_with_a_system_that_was_started_again(shop: ActorSystem) -> None:
    port = kept_port(shop)
    # The browser logs an error for each attempt while nobody listens.
    async with Dashboard(shop, port=port) as first, opened(expected="net::ERR_") as page:
        await page.goto(first.address)
        await sees(page, "shop", "h1")
        await first.stop()
        await sees(page, "connection lost")
        async with ActorSystem("shop-2") as system, Dashboard(system, port=port):
            system.spawn(Echo, name="new")
            await sees(page, "shop-2", "h1")
            await sees(page, "new", ".rows")


async def test_axe_finds_nothing(shop: ActorSystem, dashboard: Dashboard) -> None:
    if not AXE.exists() and os.environ.get("HOLON_REQUIRE_SERVICES") != "1":
        pytest.skip("axe-core is not there: see .ci/run")
    shop.spawn(Fails, name="till").tell("pay")
    stuck = shop.spawn(Stuck, name="mailer")
    for word in ("welcome", "statement"):
        stuck.tell(word)
    async with Engine(system=shop) as engine, opened() as page:
        await page.goto(f"{dashboard.address}/#/actors")
        await page.wait_for_selector("#flows:not([hidden])")
        await engine.execute(hostile, 1)
        await page.wait_for_selector("#flows .graph")
        await page.click(".rows >> text=mailer")
        await page.wait_for_selector("#detail pre")
        await sees(page, "/user/mailer has been handling str for")
        for width, theme in product((1440, 420), ("light", "dark")):
            await page.set_viewport_size({"width": width, "height": 900})
            await page.emulate_media(color_scheme=theme)
            assert await violations(page) == [], (width, theme)


async def test_a_mesh_jobs_and_a_raft_group_are_shown_as_they_are(tmp_path: Path) -> None:
    address = f"ipc://{tmp_path}/c.sock"
    consensus = Consensus(members=[address], data_dir=tmp_path / "jobs")
    async with (
        ActorSystem("town", bind=address) as system,
        Coordinator(consensus=consensus, system=system) as coordinator,
        Worker(join=[address], flows=[hostile]),
        MeshNode("calculator", instance="calculator-1", system=system, flows=[hostile]),
        Dashboard(system, port=0) as dashboard,
        opened() as page,
    ):
        assert await (await coordinator.submit(hostile, 1, id=HOSTILE)) == 1
        await page.goto(f"{dashboard.address}/#/actors")
        for text in (HOSTILE, "done"):
            await sees(page, text, "#jobs")
        for text in ("calculator-1", f"flow {HOSTILE}"):
            await sees(page, text, "#mesh")
        for text in ("jobs", "leader"):
            await sees(page, text, "#raft tbody")
        assert await page.locator("img[src=x]").count() == 0
        if AXE.exists():  # without it, another test is skipped or fails
            assert await violations(page) == []


@pytest.mark.full
async def test_the_nodes_of_a_cluster_are_shown_with_their_versions(tmp_path: Path) -> None:
    first, second = f"ipc://{tmp_path}/a.sock", f"ipc://{tmp_path}/b.sock"
    async with (
        ActorSystem("a", bind=first) as system,
        ActorSystem("b", bind=second) as other,
        Dashboard(system) as dashboard,
        opened() as page,
    ):
        await other.cluster.join(first)
        await page.goto(dashboard.address)
        await page.locator("#nodes tbody tr", has_text=__version__).nth(1).wait_for()


@pytest.mark.full
async def test_the_pictures_of_the_manual_can_be_taken_anew(tmp_path: Path) -> None:
    for path in await take_pictures(tmp_path, history_s=0):
        assert (FOLDER / path.name).exists()
        assert path.stat().st_size > 30_000  # an empty page has a sixth of it


@remotable
class Hosted(Actor):
    """Runs on another node."""


@pytest.mark.full
async def test_a_remote_child_shows_that_it_waits_and_then_its_host() -> None:
    node = {"bind": "tcp://127.0.0.1:0", "heartbeat": 30}
    async with (
        ActorSystem("home", **node) as home,
        ActorSystem("host", **node) as host,
        Dashboard(home) as dashboard,
        opened() as page,
    ):
        home.spawn(Hosted, name="far", dispatcher=Remote())
        await page.goto(dashboard.address)
        await sees(page, "/user/far is waiting for a host")
        await host.cluster.join(f"tcp://{home.endpoint}", 30)
        await sees(page, f"Hosted on tcp://{host.endpoint}", ".tree")
        await page.locator(".tree .row", has_text="far").click()
        await page.locator("dd", has_text=f"tcp://{host.endpoint}").wait_for()


@pytest.mark.full
async def test_the_filter_leads_to_the_list_and_a_reload_keeps_the_actor(shop, page):
    shop.spawn(Fails, name="till").tell("pay")
    await sees(page, "till", ".rows")
    await page.keyboard.press("/")
    await page.keyboard.type("till")
    await page.keyboard.press("ArrowDown")
    await sees(page, "Last failure", "#detail")
    await page.reload()
    await page.locator("#detail pre").select_text()
    async with page.expect_response("**/actor?*"), page.expect_response("**/api/facts?*"):
        pass
    await page.evaluate("new Promise(requestAnimationFrame)")
    assert "ValueError" in await page.evaluate("String(getSelection())")
