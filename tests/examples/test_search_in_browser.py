"""`/docs` of the reference application, in a real browser."""

from __future__ import annotations

import json
import os

import pytest

from tests.examples.served_search import ADA, served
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


@pytest.fixture(params=["", "/search/v1"], ids=["at the root", "below a path"])
def base(request, tmp_path):
    with served(tmp_path, f"--root-path={request.param}") as said:
        yield said["http"] + request.param


async def authorize(page, token):
    await page.get_by_role("button", name="Authorize").click()
    dialog = page.locator(".modal-ux")
    await dialog.get_by_role("textbox").fill(token)
    await dialog.get_by_role("button", name="Apply credentials").click()
    await dialog.get_by_role("button", name="Close").last.click()


async def tried(page, name):
    operation = page.locator(f"#operations-default-{name}")
    await operation.locator(".opblock-summary-control").click()
    await operation.get_by_role("button", name="Try it out").click()
    return operation


async def executed(operation):
    await operation.get_by_role("button", name="Execute").click()
    answer = operation.locator(".live-responses-table .response")
    status = await answer.locator(".response-col_status").inner_text()
    return int(status), json.loads(await answer.locator(".highlight-code pre").inner_text())


async def test_a_user_enters_a_token_uploads_a_file_and_finds_it(base):
    requested = []
    # The browser logs the 401 of the document, which the page asks for before it has a token.
    async with opened(expected="status of 401") as page:
        page.on("request", lambda request: requested.append(request.url))
        await page.goto(f"{base}/docs")
        await page.get_by_text("to enter a token").wait_for()
        await authorize(page, ADA)

        upload = await tried(page, "upload")
        file = {"name": "bread.txt", "mimeType": "text/plain", "buffer": b"Knead the dough."}
        await upload.locator("input[type=file]").set_input_files(file)
        assert await executed(upload) == (201, {"id": 1, "name": "bread.txt", "passages": 1})
        assert await upload.locator(".response .model-example:visible").count() == 1

        search = await tried(page, "search")
        await search.get_by_placeholder("text").fill("dough")
        status, hits = await executed(search)
        assert (status, [hit["name"] for hit in hits]) == (200, ["bread.txt"])
    assert [url for url in requested if not url.startswith((f"{base}/", "data:"))] == []
