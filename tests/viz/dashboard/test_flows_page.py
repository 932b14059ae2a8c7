"""The Flows view in a real browser."""

from __future__ import annotations

import asyncio
import time

import pytest

from holon_actors import ActorSystem, Engine, flow
from holon_actors.integrations.http import HttpServer
from holon_actors.viz import Dashboard
from tests.actors.kit import Echo
from tests.viz.dashboard import test_page
from tests.viz.dashboard.application import FLOWS, RAISING_LINE, Order, checkout
from tests.viz.dashboard.browser import AXE, opened, violations
from tests.viz.dashboard.conftest import TOKEN
from tests.viz.dashboard.test_page import HOSTILE, sees
from tests.viz.dashboard.watching import Operator

pytestmark = test_page.pytestmark


@pytest.mark.full
async def test_two_clicks_lead_to_the_line_that_raised_before_the_page_was_opened(
    shop: ActorSystem, dashboard: Dashboard
) -> None:
    async with Engine(system=shop) as engine, HttpServer(flows=FLOWS, engine=engine):
        for card in ("visa", "amex") * 3:
            await asyncio.gather(
                engine.submit(checkout, Order("ada", card, "4711")), return_exceptions=True
            )
        async with opened() as page:
            await page.goto(dashboard.address)
            for shown, clicked in ((".flow-list a", "#findings a"), (".cause", ".cause a")):
                await sees(page, "Flow checkout: 3 of 6 calls (50%) failed", "#findings")
                await page.wait_for_selector(shown)
                assert not AXE.exists() or await violations(page) == []
                await page.click(clicked)
            await sees(page, RAISING_LINE, ".raised")
            await sees(page, "in charge_card", ".traceback")
            await sees(page, "reserve_stock", ".waterfall .succeeded")
            await sees(page, "charge_card", ".waterfall .failed")
            await sees(page, "Inputs are shown only with control rights.")
            await page.click("text=Unlock control")
            await page.fill("#token", TOKEN)
            await page.keyboard.press("Enter")
            await sees(page, "Order(customer='ada', card='amex')")
            await page.reload()
            await sees(page, RAISING_LINE, ".raised")
            await page.set_viewport_size({"width": 390, "height": 800})
            await page.emulate_media(color_scheme="dark")
            assert not AXE.exists() or await violations(page) == []
            assert await page.evaluate("document.documentElement.scrollWidth") <= 390


@pytest.mark.full
async def test_an_alert_names_the_flow_that_has_blocked_the_event_loop() -> None:
    @flow(isolation="inline")
    def hog(seconds: float) -> None:
        time.sleep(seconds)

    async with (
        ActorSystem("depot", slow_handler=0.01) as depot,
        Engine(system=depot) as engine,
        Dashboard(depot) as dashboard,
        opened() as page,
    ):
        await engine.execute(hog, 0.02)
        await page.goto(dashboard.address)
        await page.get_by_role("link", name="Flow hog blocked the event loop").click()
        await sees(page, "Flows / hog", "#view")
        operator = Operator(page, dashboard)
        await operator.reload_with(RECENT_S=0)
        await operator.see_end("blocked the event loop")


async def test_names_stay_text_and_holons_actors_are_folded_away(
    shop: ActorSystem, dashboard: Dashboard
) -> None:
    @flow(name=f"a/b?c#d% {HOSTILE}")
    def odd(text: str) -> None:
        raise ValueError(text)

    shop.spawn(Echo, name="ada")
    async with Engine(system=shop) as engine, opened() as page:
        with pytest.raises(ValueError, match="img"):
            await engine.execute(odd, HOSTILE)
        await page.goto(dashboard.address)
        await sees(page, "ada", ".rows")
        await page.click("nav >> text=Flows")
        await page.click(".flow-list a")
        await page.click(".cause a")
        await sees(page, f"ValueError: {HOSTILE}", ".traceback")
        assert await page.locator("img[src=x]").count() == 0
        await page.click("nav >> text=Actors")
        await sees(page, "ada", ".rows")
        assert "EngineSupervisor" not in await page.inner_text(".rows")
        await page.check("#own")
        await sees(page, "EngineSupervisor", ".rows")
