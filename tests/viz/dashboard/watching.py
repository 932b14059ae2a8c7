"""An operator who clicks the alerts of a page, in a real browser."""

import re
from contextlib import asynccontextmanager

from holon_actors.viz import Dashboard
from tests.viz.dashboard.browser import opened
from tests.viz.dashboard.conftest import TOKEN


class Operator:
    def __init__(self, page, dashboard):
        self.page = page
        self.dashboard = dashboard

    def find_alert(self, text):
        return self.page.locator("#findings .finding", has_text=re.compile(text))

    async def notice(self, alert):
        await self.find_alert(alert).first.wait_for()

    async def follow(self, alert, cause):
        """Click an alert, and find its cause below the alerts."""
        await self.find_alert(alert).first.click()
        await self.read(cause)

    async def read(self, text):
        views = self.page.locator("#view, #system")
        await views.get_by_text(text).filter(visible=True).first.wait_for()

    async def see_end(self, alert):
        await self.page.locator("#attention[data-level]:not([data-level=unknown])").wait_for()
        await self.find_alert(alert).first.wait_for(state="detached")

    async def reload_with(self, **seconds):
        """Load the page with other limits, so that a test need not wait for minutes."""

        async def replace_limits(route):
            response = await route.fetch()
            script = await response.text()
            for name, limit in seconds.items():
                script, count = re.subn(rf"const {name} = \d+;", f"const {name} = {limit};", script)
                assert count
            await route.fulfill(response=response, body=script)

        await self.page.route("**/page.js", replace_limits)
        await self.page.reload()

    async def see_all_end_with_time(self):
        await self.reload_with(RECENT_S=0)
        await self.page.get_by_text("Nothing needs attention").wait_for()

    async def unlock(self):
        await self.page.get_by_role("button", name="Unlock control").click()
        await self.page.get_by_label("Token").fill(TOKEN)
        await self.page.keyboard.press("Enter")
        await self.page.get_by_role("button", name="Lock control", exact=True).wait_for()

    async def press(self, button):
        """Press a button, and confirm."""
        await (
            self.page.locator("#main").get_by_role("button", name=button, exact=True).first.click()
        )
        await self.page.click("#confirm-yes")


@asynccontextmanager
async def watching(system=None, *, store=None, expected=None):
    async with (
        Dashboard(system, store=store, tokens=[TOKEN]) as dashboard,
        opened(1280, 800, expected=expected) as page,
    ):
        await page.goto(dashboard.address)
        yield Operator(page, dashboard)
