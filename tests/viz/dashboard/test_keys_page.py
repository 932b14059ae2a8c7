"""An operator looks at keyed and stored actors, in a real browser."""

import asyncio
from urllib.parse import quote

from holon_actors import ActorSystem
from holon_actors.persistence.rows import Name
from holon_actors.viz import Dashboard
from tests.cli.attach import till_host
from tests.stored.kit import Account, leave_call
from tests.stored.live.rooms import Room, Watcher
from tests.support import guestbook
from tests.viz.dashboard.browser import AXE, opened, violations
from tests.viz.dashboard.conftest import TOKEN
from tests.viz.dashboard.test_page import HOSTILE, pytestmark, sees

__all__ = ["pytestmark"]

KEY = f"a/b?#%20  {HOSTILE}"
ALERTS = """
async (surveys) => {
  const { keyedAlerts } = await import("/js/keys/alerts.js");
  const titles = (names) => keyedAlerts({ keyed: { names } }).map((a) => `${a.level} ${a.title}`);
  return surveys.map(titles);
}
"""


async def check_page(page):
    assert await page.locator("img[src=x]").count() == 0
    assert not AXE.exists() or await violations(page) == []


async def test_an_operator_finds_a_hot_key_and_sees_its_state_only_with_a_token(shop, tmp_path):
    store = tmp_path / "bank.db"
    shop.cluster.host(Account, store=store)
    await shop.cluster.ref(Account, "quiet").ask(Account.add(1), 60)
    for message in (Account.note("a secret"), Account.plan("interest", 4711, 3600)):
        await shop.cluster.ref(Account, KEY).ask(message, 60)
    await shop.cluster.ref(Account, KEY).ask(Account.plan_monthly("fee", -1), 60)
    await leave_call(store, Name("Account", KEY))
    shop.cluster.ref("Acount", KEY).tell("hello")

    async with Dashboard(shop, store=store, tokens=[TOKEN]) as dashboard, opened() as page:
        await page.goto(dashboard.address)
        await sees(page, "Acount: 1 message waiting", "#findings")
        await sees(page, "no member has called cluster.host for 'Acount'", "#view")
        await sees(page, "valid", "#view")
        await sees(page, "Clients", "#view")
        await check_page(page)

        await page.locator("a[href='#/keys/Account']").click()
        busiest = page.get_by_role("group", name="Busiest keys of Account").get_by_role("link")
        await busiest.first.wait_for()
        assert await busiest.all_text_contents() == [KEY, "quiet"]
        await check_page(page)

        await busiest.first.click()
        await sees(page, "Actor on shop", "#view")
        await sees(page, "interest", "#view")
        await sees(page, "0 1 1 * * (Europe/Berlin)", "#view")
        await sees(page, 'event "approved"', "#view")
        await sees(page, "shown only with control rights", "#view")
        assert "a secret" not in await page.content()
        assert "4711" not in await page.get_by_role("group", name="Reminders").inner_text()
        await page.get_by_role("button", name="Unlock control").click()
        await page.get_by_label("Token").fill(TOKEN)
        await page.keyboard.press("Enter")
        await sees(page, "a secret", "#view")
        await sees(page, "4711", "#view")
        await check_page(page)

        await page.get_by_label("Key of Account").fill("nobody")
        await page.keyboard.press("Enter")
        await sees(page, "its next message starts one", "#view")
        await sees(page, "None is stored", "#view")
        assert "nobody" not in shop._keyed.names["Account"].host.slots

        await page.get_by_role("link", name="Keys", exact=True).click()
        await sees(page, "Stored keys", "#view")


async def test_a_store_alone_shows_the_hosts_of_a_stored_actor(shop, tmp_path):
    store = tmp_path / "bank.db"
    shop.cluster.host(Account, store=store)
    await shop.cluster.ref(Account, "ada").ask(Account.add(1), 60)
    async with Dashboard(store=store) as dashboard, opened() as page:
        await page.goto(f"{dashboard.address}/#/keys")
        await sees(page, "listed", "#view")
        await page.goto(f"{dashboard.address}/#/keys/Account/ada")
        await sees(page, "Version of the state", "#view")
        await sees(page, "Nothing needs attention")


async def test_events_and_messages_stay_text_and_hide_their_hidden_fields(shop, tmp_path):
    store = tmp_path / "guests.db"
    await guestbook.sign_guestbook(shop, store)
    key = quote(guestbook.TEXT, safe="")
    async with Dashboard(shop, store=store, tokens=[TOKEN]) as dashboard, opened() as page:
        await page.goto(dashboard.address)
        await page.get_by_role("button", name="Unlock control").click()
        await page.get_by_label("Token").fill(TOKEN)
        await page.keyboard.press("Enter")
        texts_by_route = {
            f"keys/Guestbook/{key}": "History (up to number 3)",
            "keys/Archive/all": "Waiting messages (1)",
            "store/dead-letters": "Rejected",
        }
        for route, text in texts_by_route.items():
            await page.goto(f"{dashboard.address}/#/{route}")
            await sees(page, text, "#view")
            await sees(page, f'"text": "{guestbook.MARKUP}', "#view")
            shown = await page.locator("#view").text_content()
            assert not set(guestbook.CONTROLS) & set(shown), shown
            assert guestbook.SECRET not in await page.content()
            await check_page(page)


async def check_last_cells(page, node, texts):
    """Wait until the row of a host of tills has some texts for its messages and its followers."""
    from playwright.async_api import expect

    row = page.locator("#view tr", has=page.locator("td[data-label=Lease]"), has_text=node)
    await expect(row.locator("td:nth-last-child(-n+2)")).to_have_text(texts, timeout=60_000)


async def test_a_host_shows_its_followers(tmp_path):
    store = tmp_path / "tills.db"
    async with ActorSystem("fresh", bind="tcp://127.0.0.1:0") as fresh, opened() as page:
        fresh.cluster.host(till_host.Till, store=store)
        following = asyncio.create_task(anext(fresh.cluster.ref("Till", "a").history(follow=True)))
        async with Dashboard(fresh) as dashboard:
            await page.goto(f"{dashboard.address}/#/keys/Till")
            await check_last_cells(page, "fresh", ["none", "1"])
            await check_page(page)
            await page.goto("about:blank")
        following.cancel()


async def test_the_page_of_a_key_shows_its_followers_and_members(tmp_path):
    from playwright.async_api import expect

    async with ActorSystem("fresh", bind="tcp://127.0.0.1:0") as fresh, opened() as page:
        fresh.cluster.host(Room, store=tmp_path / "rooms.db")
        watchers = [Watcher(fresh.cluster.ref(Room, "tea"), member=name) for name in "aab"]
        async with Dashboard(fresh) as dashboard:
            await page.goto(f"{dashboard.address}/#/keys/Room/tea")
            for label, number in {"Followers": "3", "Members": "2"}.items():
                value = page.locator(f"dt:text-is('{label}') + dd")
                await expect(value).to_have_text(number, timeout=60_000)
            await page.goto("about:blank")
        for watcher in watchers:
            watcher.task.cancel()


def describe(name="Room", waits=(), stored=None, **host):
    healthy = {
        "rivals": [],
        "unsaved": 0,
        "slow_writes": [],
        "conflict_age_s": None,
        "reminder_delay_s": 0,
    }
    row = {"node": "east", "has_lease": True, "fence": None, "stored": healthy | (stored or {})}
    waiting = [{"node": "east", "messages": 2, "reason": "", "age_s": age_s} for age_s in waits]
    return {"name": name, "hosts": [row | host], "waiting": waiting}


async def test_each_problem_of_a_name_has_its_alert_and_a_good_day_has_none(dashboard):
    def write(age_s):
        return {"unsaved": 7, "slow_writes": [{"key": "ada", "age_s": age_s}]}

    silent_host = {"node": "east", "actors": None}
    table = [
        (describe(waits=[1], stored=write(2) | {"reminder_delay_s": 9}), None),
        (describe(fence={"age_s": 400}, stored={"conflict_age_s": 400}), None),
        ({"name": "Room", "hosts": [silent_host], "waiting": []}, None),
        (describe(fence={"age_s": 9, "keys": 3}), "warn Room: 1 host was fenced recently"),
        (describe() | {"takeovers": [{"age_s": 400}]}, None),
        (describe() | {"takeovers": [{"age_s": 9}]}, "warn Room: 1 host was taken over recently"),
        (describe(has_lease=False), "bad Room: 1 host has no lease"),
        (describe(stored={"problem": "down"}), "bad Room: 1 host cannot use the store"),
        (describe(slow_handlers=[{"key": "ada", "age_s": 3}]), None),
        (
            describe(slow_handlers=[{"key": "ada", "age_s": 8}]),
            "bad Room: a key has been handling one message for 8.0 s",
        ),
        (describe(waits=[4, 1]), "warn Room: 2 messages waiting, for up to 4.0 s"),
        (describe(waits=[4, 20]), "bad Room: 4 messages waiting, for up to 20.0 s"),
        (describe(stored=write(8)), "bad Room: 7 keys unsaved, for up to 8.0 s"),
        (describe(stored={"conflict_age_s": 0}), "warn Room: writes have conflicted recently"),
        (
            describe(stored={"reminder_delay_s": 90}),
            "warn Room: reminders are overdue by up to 1m 30s",
        ),
        (describe(stored={"message_age_s": 9}), None),
        (
            describe(stored={"message_age_s": 90}),
            "warn Room: a stored message has waited for 1m 30s",
        ),
    ]
    many_names = [
        describe(f"N{number}", has_lease=False, address=str(number)) for number in range(50)
    ]
    of_one_host = [describe(name) | {"takeovers": [{"age_s": 9, "address": "a"}]} for name in "AB"]
    async with opened() as page:
        await page.goto(dashboard.address)
        surveys = [[entry] for entry, _ in table]
        *alerts, of_many_names = await page.evaluate(ALERTS, [*surveys, many_names])
        (merged,) = await page.evaluate(ALERTS, [of_one_host])
    assert alerts == [[] if title is None else [title] for _, title in table]
    assert len(of_many_names) == 3
    assert merged == ["warn A, B: 1 host was taken over recently"]
