"""The page of one key in a real browser, with a host and without one."""

from holon_actors import ActorSystem
from holon_actors.persistence.rows import key_buffer
from tests.viz.dashboard.halls import JAMMED, open_theatre
from tests.viz.dashboard.test_keys_page import check_page
from tests.viz.dashboard.test_page import pytestmark
from tests.viz.dashboard.watching import watching

__all__ = ["pytestmark"]


async def test_the_store_alone_has_all_of_a_key_and_finds_any_entry(store_url):
    async with ActorSystem("host") as host:
        await open_theatre(host, store_url, 5_000)
    async with watching(store=store_url) as operator:
        page = operator.page
        for name in ("Keys", "Theatre", "main"):
            await page.get_by_role("link", name=name, exact=True).click()
        for text in ("the bank is down", "Theatre office", "doors", "tickets-main", "History"):
            await operator.read(text)
        await operator.read("seats (5,000 entries)")
        assert "owner-" not in await page.content()
        await check_page(page)

        await operator.unlock()
        await operator.read("owner-49")
        await page.get_by_role("button", name="Next").click()
        await operator.read("owner-99")
        await page.get_by_label("Key in seats contains").fill("SEAT-4321")
        await operator.read("owner-4321")
        assert "HIDDEN" not in await page.content()
        await check_page(page)
        await page.get_by_role("link", name="All its jobs").click()
        await operator.read("Newest first")
        await operator.read("tickets-main")


async def test_the_alert_of_a_failing_message_leads_to_it_and_its_sender(store_url, monkeypatch):
    monkeypatch.setattr(key_buffer, "RETRY_DELAYS_S", (1.0,) * 100)
    async with ActorSystem("host", heartbeat=1, slow_handler=600) as host:
        await open_theatre(host, store_url, 1)
        async with watching(host, store=store_url) as operator:
            await operator.follow('a message of "main" has failed', "Actor on host")
            row = operator.page.locator("#view tr", has_text="Theatre office")
            await row.get_by_text("failed").wait_for()
            assert "refund" in await row.inner_text()
            JAMMED.clear()
            await operator.see_end("has failed")
            await row.wait_for(state="detached")
