"""Cookies, redirects and CORS with credentials, in a real browser."""

from __future__ import annotations

import os

import pytest

from holon_actors import Unauthenticated, current_call, flow
from holon_actors.integrations.http import Cookie, FileResponse, HttpServer, Response
from tests.viz.dashboard.browser import missing, opened

pytestmark = [
    pytest.mark.services("browser"),
    pytest.mark.timeout(180),
    pytest.mark.skipif(
        missing() is not None and os.environ.get("HOLON_REQUIRE_SERVICES") != "1",
        reason=missing() or "",
    ),
]

# PUT with JSON needs a preflight.
FETCH = """async ([url, method, credentials]) => {
  try {
    const headers = { "Content-Type": "application/json" };
    const response = await fetch(url, { method, credentials, headers });
    return [response.status, response.headers.get("X-Plan")];
  } catch { return "blocked"; }
}"""


@flow(http="PUT /session")
def log_in() -> Response[None]:
    cookies = [Cookie("session", "ada"), Cookie("theme", "dark", http_only=False)]
    return Response.redirect("/me", cookies=cookies)


@flow(http="DELETE /session")
def log_out() -> Response[None]:
    return Response(status=204, cookies=[Cookie("session", "", max_age=0)])


@flow(http="GET /me")
def me() -> Response[str]:
    if "session" not in current_call().cookies:
        raise Unauthenticated("log in", headers={"X-Plan": "none"})
    return Response(current_call().cookies["session"], headers={"X-Plan": "gold"})


@flow(http="GET /")
def home() -> FileResponse:
    return FileResponse(b"<!doctype html><link rel=icon href=data:,>", "text/html")


async def test_a_listed_page_logs_in_and_out_and_other_pages_are_blocked():
    served = [log_in, log_out, me]
    async with (
        HttpServer(flows=[home]) as listed,
        HttpServer(flows=[home]) as other,
        HttpServer(flows=served, cors=[listed.address], cors_credentials=True) as api,
        HttpServer(flows=served, cors=[listed.address]) as without_credentials,
        opened(expected="") as page,
    ):

        async def fetch(line, credentials="include", server=api):
            method, path = line.split()
            return await page.evaluate(FETCH, [server.address + path, method, credentials])

        await page.goto(listed.address)
        assert await fetch("GET /me") == [401, "none"]
        assert await fetch("PUT /session") == [200, "gold"]
        assert await page.evaluate("document.cookie") == "theme=dark"
        assert await fetch("GET /me", "omit") == [401, "none"]
        assert await fetch("GET /me", server=without_credentials) == "blocked"
        await page.goto(other.address)
        assert await fetch("DELETE /session") == "blocked"
        await page.goto(listed.address)
        assert await fetch("GET /me") == [200, "gold"]
        assert await fetch("DELETE /session") == [204, None]
        assert await fetch("GET /me") == [401, "none"]
