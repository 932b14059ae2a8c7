"""The manual as a site, in a real browser. A file that a page cannot load fails the test too."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from contextlib import asynccontextmanager
from urllib.parse import urlsplit

import pytest
import yaml
from aiohttp import web
from aiohttp.test_utils import TestServer

from tests.examples.pages import REPOSITORY
from tests.viz.dashboard.browser import missing, opened

pytestmark = [
    pytest.mark.full,
    pytest.mark.services("browser"),
    pytest.mark.timeout(300),
    pytest.mark.skipif(
        missing() is not None and os.environ.get("HOLON_REQUIRE_SERVICES") != "1",
        reason=missing() or "",
    ),
]

QUESTIONS = {
    "How do I enqueue from Django?": "/how-to/django/",
    "Retry after a 429?": "/how-to/retry-after/",
    "Limit one customer?": "/how-to/tenants/",
    "Show progress?": "/durable/",
    "Test a wait of three days?": "/how-to/testing-jobs/",
    "Deploy changed code safely?": "/code-changes/",
    "Why did a step run twice?": "/durable/",
    "How do I add a machine?": "/how-to/add-a-machine/",
}

# The theme's script wraps each table in an element that scrolls.
ARE_WRAPPED = """() => [...document.querySelectorAll("article table")].every(
    (table) => table.closest(".md-typeset__scrollwrap"))"""
CLIPPED_TABLES = """() => [...document.querySelectorAll(".md-typeset__scrollwrap, article table")]
    .filter((box) => box.scrollWidth > box.clientWidth)
    .map((box) => box.querySelector("tr").innerText)"""
IS_TOO_WIDE = "document.body.scrollWidth > window.innerWidth"


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """The directory of the built site. The gate passes the one that it has built already."""
    if "HOLON_SITE" in os.environ:
        return REPOSITORY / os.environ["HOLON_SITE"]
    directory = tmp_path_factory.mktemp("site")
    build = [sys.executable, "-m", "mkdocs", "build", "--site-dir", directory]
    subprocess.run(build, cwd=REPOSITORY, check=True)
    return directory


@asynccontextmanager
async def reading(site, *, search=False):
    """A browser on the served site. A request to another host is blocked, and fails the test."""

    async def respond(request):
        path = site / request.match_info["path"]
        if path.parent.name == "workers" and not search:  # it would index the site for each page
            return web.Response(content_type="text/javascript")
        return web.FileResponse(path / "index.html" if path.is_dir() else path)

    async def block(route):
        foreign.append(route.request.url)
        await route.abort()

    foreign = []
    application = web.Application()
    application.router.add_get("/{path:.*}", respond)
    async with TestServer(application, host="127.0.0.1") as server:
        root = str(server.make_url("/"))
        async with opened(base_url=root) as page:
            await page.context.route(re.compile(f"^(?!{re.escape(root)})"), block)
            yield page
            assert foreign == []


async def test_the_first_hit_of_the_search_answers_each_question(site):
    first = {}
    async with reading(site, search=True) as page:
        await page.goto("/")
        box, hit = page.locator(".md-search__input"), page.locator(".md-search-result__link").first
        for question in QUESTIONS:
            await box.fill(question)
            await box.press("End")  # the theme searches when a key is released
            first[question] = urlsplit(await hit.evaluate("(link) => link.href")).path
            await box.clear()
            await box.press("End")
            await hit.wait_for(state="detached")
    assert first == QUESTIONS


async def test_tables_fit_at_1440_pixels_and_do_not_widen_their_page_on_a_phone(site):
    paths = [path for path in sorted(site.rglob("index.html")) if "<table" in path.read_text()]
    assert paths
    problems = []
    async with reading(site) as page:
        for name in (path.relative_to(site).as_posix() for path in paths):
            await page.goto(name)
            await page.wait_for_function(ARE_WRAPPED)
            await page.set_viewport_size({"width": 1440, "height": 900})
            problems += [(name, header) for header in await page.evaluate(CLIPPED_TABLES)]
            await page.set_viewport_size({"width": 375, "height": 700})
            if await page.evaluate(IS_TOO_WIDE):
                problems.append((name, "wider than a phone"))
    assert problems == []


async def test_the_site_is_dark_for_a_reader_who_prefers_that(site):
    async with reading(site) as page:
        await page.emulate_media(color_scheme="dark")
        await page.goto("/")
        color = await page.evaluate("getComputedStyle(document.body).backgroundColor")
    assert color.startswith("rgb(")
    assert max(map(int, re.findall(r"\d+", color))) < 64


async def test_the_old_address_of_a_page_leads_to_the_new_one_with_its_anchor(site):
    redirects = yaml.safe_load((REPOSITORY / "mkdocs.yml").read_text())["extra"]["redirects"]
    assert redirects
    async with reading(site) as page:
        for old, new in redirects.items():
            await page.goto(f"/{old.removesuffix('.md')}/#rules", wait_until="commit")
            await page.wait_for_url(f"/{new.partition('.md')[0]}/#rules")
