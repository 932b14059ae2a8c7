"""The manual as a site, in a real browser. A file that a page cannot load fails the test too."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from tests.examples.pages import REPOSITORY
from tests.viz.dashboard.browser import missing, opened

pytestmark = [
    pytest.mark.services("browser"),
    pytest.mark.timeout(300),
    pytest.mark.skipif(
        missing() is not None and os.environ.get("HOLON_REQUIRE_SERVICES") != "1",
        reason=missing() or "",
    ),
]

# The theme's script wraps each table in an element that scrolls.
ARE_WRAPPED = """() => [...document.querySelectorAll(".rst-content table")].every(
    (table) => table.parentElement.matches(".wy-table-responsive"))"""
TABLES = """() => [...document.querySelectorAll(".wy-table-responsive")].map((box) => ({
    header: box.querySelector("tr").innerText,
    hidden: box.scrollWidth - box.clientWidth,
}))"""


@pytest.fixture
def site(tmp_path):
    """The directory of the built site."""
    build = [sys.executable, "-m", "mkdocs", "build", "--quiet", "--site-dir", tmp_path]
    subprocess.run(build, cwd=REPOSITORY, check=True)
    return tmp_path


async def without_highlighting(route):
    """Stand in for highlight.js and its style, which the theme loads from the internet."""
    is_script = route.request.resource_type == "script"
    await route.fulfill(body="window.hljs = {highlightAll() {}};" if is_script else "")


async def test_no_table_needs_sideways_scrolling_at_1440_pixels(site):
    paths = [path for path in sorted(site.rglob("*.html")) if "<table" in path.read_text()]
    assert paths
    application = web.Application()
    application.router.add_static("/", site)
    clipped = []
    async with TestServer(application, host="127.0.0.1") as server, opened(width=1440) as page:
        root = str(server.make_url("/"))
        await page.route(lambda url: not url.startswith(root), without_highlighting)
        for path in paths:
            name = path.relative_to(site).as_posix()
            await page.goto(root + name)
            await page.wait_for_function(ARE_WRAPPED)
            await page.evaluate("document.fonts.ready")
            tables = await page.evaluate(TABLES)
            assert tables, name
            clipped += [(name, table) for table in tables if table["hidden"] > 0]
    assert clipped == []
