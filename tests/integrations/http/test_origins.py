"""Which requests of a web page reach a flow."""

from __future__ import annotations

import pytest

from holon_actors import flow
from tests.integrations.http.kit import in_process

OTHER = {"Origin": "https://other.example"}
FORM = {"Content-Type": "application/x-www-form-urlencoded"}


@flow(pure=True)
def ping() -> str:
    return "pong"


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        (OTHER, 403),
        (OTHER | FORM, 403),
        (OTHER | {"Content-Type": "TEXT/plain; charset=application/json"}, 403),
        (OTHER | {"Content-Type": "multipart/form-data; boundary=b"}, 403),
        (OTHER | FORM | {"Authorization": "Basic YTpi"}, 403),
        (FORM | {"Origin": "null"}, 403),
        (FORM | {"Origin": "http://127.0.0.1:8080"}, 403),
        (FORM | {"Origin": "http://127.0.0.1:8080", "Sec-Fetch-Site": "same-site"}, 403),
        (FORM, 200),
        (FORM | {"Origin": "http://127.0.0.1"}, 200),
        (FORM | {"Origin": "https://app.example", "Sec-Fetch-Site": "cross-site"}, 200),
        # The server's own pages, behind a proxy that replaces `Host`.
        (OTHER | FORM | {"Sec-Fetch-Site": "same-origin"}, 200),
        (OTHER | FORM | {"X-Forwarded-Host": "other.example"}, 200),
        # A browser sends these only after a preflight, which a proxy may have granted.
        (OTHER | {"Content-Type": "application/json"}, 200),
        (OTHER | FORM | {"Authorization": "Bearer tea"}, 200),
    ],
)
async def test_a_post_without_a_preflight_needs_an_allowed_origin(headers, status):
    async with in_process([ping], cors=["https://app.example"]) as http:
        assert (await http.post("/ping", headers=headers)).status_code == status
        assert (await http.get("/ping", headers=headers)).status_code == 200


async def test_cors_for_any_origin_admits_any_form():
    async with in_process([ping], cors="*") as http:
        assert (await http.post("/ping", headers=OTHER | FORM)).status_code == 200
