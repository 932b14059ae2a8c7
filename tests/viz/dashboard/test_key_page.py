"""The page of one key in a real browser, with a host and without one."""

import asyncio

from holon_actors import ActorSystem, transact
from holon_actors.stored.core import batches, work_failures
from tests.viz.dashboard.halls import JAMMED, Theatre, open_theatre
from tests.viz.dashboard.test_alerts_of_stores import BROKEN, Mailer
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
    monkeypatch.setattr(work_failures, "RETRY_DELAYS_S", (1.0,) * 100)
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


async def test_a_key_in_a_transaction_shows_the_key_that_it_waits_for(store_url, monkeypatch):
    # A transaction would otherwise free its first key before the page has looked.
    monkeypatch.setattr(batches, "PATIENCE_S", 600)
    async with ActorSystem("host", slow_handler=600) as host:
        host.cluster.host(Mailer, store=store_url)
        ada, bob = (host.cluster.ref(Mailer, key) for key in ("ada", "bob"))
        await bob.ask(Mailer.deliver(), 60)
        async with watching(host, store=store_url) as operator:
            BROKEN.add("bob")
            try:
                bob.tell(Mailer.hang())
                both = transact((ada, Mailer.plan(600)), (bob, Mailer.plan(600)), timeout=600)
                transaction = asyncio.ensure_future(both)
                await operator.page.goto(f"{operator.dashboard.address}/#/keys/Mailer/ada")
                await operator.read("its transaction waits for /keyed/Mailer/bob")
            finally:
                BROKEN.clear()
            await transaction
            await operator.page.get_by_text("its transaction").wait_for(state="detached")


async def test_a_found_entry_follows_the_state_and_its_search_survives_a_reload(store_url):
    async with ActorSystem("host", slow_handler=600) as host:
        host.cluster.host(Theatre, store=store_url)
        theatre = host.cluster.ref(Theatre, "east")
        await theatre.ask(Theatre.open(200), 60)
        async with watching(host, store=store_url) as operator:
            page = operator.page
            await page.goto(f"{operator.dashboard.address}/#/keys/Theatre/east")
            await operator.unlock()
            await page.get_by_label("Key in seats contains").fill("seat-177")
            await operator.read("owner-177")
            page.set_default_timeout(30_000)
            await theatre.ask(Theatre.resell("seat-177", "the next owner"), 60)
            await operator.read("the next owner")
            await page.reload()
            await operator.read("the next owner")
