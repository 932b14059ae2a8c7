"""The page of `examples/market`, in a real browser."""

import os

import pytest

from tests.examples.served_market import serve_market
from tests.viz.dashboard.browser import missing, opened

pytestmark = [
    pytest.mark.services("browser"),
    pytest.mark.timeout(300),
    pytest.mark.skipif(
        missing() is not None and os.environ.get("HOLON_REQUIRE_SERVICES") != "1",
        reason=missing() or "",
    ),
    pytest.mark.full,
]


async def bid(page, user, cents, answer):
    await page.get_by_label("User").fill(user)
    await page.get_by_label("Cents").fill(str(cents))
    await page.get_by_role("button", name="Bid").click()
    await page.get_by_role("status").get_by_text(answer).wait_for()


async def test_a_bid_in_one_tab_appears_in_another():
    with serve_market("market.db") as market:
        market.sell_the_vase_of_the_readme()
        # The browser logs the status of each refusal.
        async with opened(800, 400, expected="status of 4") as page:
            watcher = await page.context.new_page()
            for tab in (page, watcher):
                await tab.goto(f"{market.url}/?auction=vase")
            await bid(page, "bob", 300, "700 cents are left")
            await bid(page, "bob", 200, "the bid is too low")
            await bid(page, "b b", 400, "should match pattern")
            await bid(page, "bob", 400, "cents are left")
            await watcher.get_by_text("bob bids 400 cents").wait_for()
            bids = await watcher.get_by_role("listitem").all_inner_texts()
            assert bids == ["bob bids 400 cents", "bob bids 300 cents"]
