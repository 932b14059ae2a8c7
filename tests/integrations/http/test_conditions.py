"""Conditional requests for files and results."""

from __future__ import annotations

import os

import pytest

from holon_actors import flow
from holon_actors.integrations.http import Cookie, FileResponse, Response

BEFORE, AT, AFTER = (f"Sun, 09 Sep 2001 01:46:{second} GMT" for second in (39, 40, 41))


def conditions(tag):
    return [
        (304, {"If-None-Match": tag}),
        (304, {"If-None-Match": f'"other", W/{tag}'}),
        (304, {"If-None-Match": "*"}),
        (200, {"If-None-Match": '"other"', "If-Modified-Since": AT}),
        (304, {"If-Modified-Since": AT}),
        (304, {"If-Modified-Since": "Sun Sep  9 01:46:41 2001"}),
        (200, {"If-Modified-Since": BEFORE}),
        (200, {"If-Modified-Since": "yesterday"}),
        (200, {"If-Modified-Since": f"{AT}, {AFTER}"}),
        (200, {"If-Match": f'"other", {tag}', "If-Unmodified-Since": BEFORE}),
        (200, {"If-Match": "*"}),
        (412, {"If-Match": f"W/{tag}"}),
        (412, {"If-Match": '"other"', "If-None-Match": tag}),
        (412, {"If-Unmodified-Since": BEFORE, "Range": "bytes=999-"}),
        (200, {"If-Unmodified-Since": AT}),
        (200, {"If-Unmodified-Since": "Sun, 99 Sep 99999999999999999999 01:46:41 GMT"}),
    ]


@pytest.mark.parametrize("path", ["/file", "/result", "/content", "/stream"])
async def test_conditions_are_evaluated_in_the_order_of_rfc_9110(in_each_shell, tmp_path, path):
    (file := tmp_path / "a.txt").write_text("content")
    os.utime(file, (1e9 + 0.5, 1e9 + 0.5))
    own = {"etag": '"a,b"', "last-modified": AT}

    def stream():
        yield Response(1, headers=own)

    served = {
        "GET /file": lambda: FileResponse(file),
        "GET /result": flow(lambda: Response(1, headers=own), pure=True),
        "GET /content": lambda: Response(FileResponse(b"content"), headers=own),
        "GET /stream": stream,
    }
    async with in_each_shell(served) as http:
        tag = (await http.get(path)).headers["etag"]
        assert path == "/file" or tag == own["etag"]
        for status, headers in conditions(tag):
            for method in ("GET", "HEAD"):
                response = await http.request(method, path, headers=headers)
                assert response.status_code == status, headers
                assert status != 304 or (response.content, response.headers["etag"]) == (b"", tag)


async def test_the_tag_of_a_pure_flow_is_checked_by_if_match(in_each_shell):
    async with in_each_shell([flow(lambda x: x, name="same", pure=True)]) as http:
        known = {"If-Match": (await http.get("/same?x=1")).headers["etag"]}
        replies = [await http.get(f"/same?x={x}", headers=known) for x in (1, 2)]
    assert [each.status_code for each in replies] == [200, 412]


async def test_a_304_has_the_cookies_and_a_weak_tag_matches_only_weakly(in_each_shell):
    cookies = [Cookie("a", "1"), Cookie("b", "2")]
    made = Response(1, headers={"ETag": 'W/"1"', "Cache-Control": "private"}, cookies=cookies)
    async with in_each_shell({"GET /it": lambda: made}) as http:
        current = await http.get("/it", headers={"If-None-Match": '"1"'})
        assert (await http.get("/it", headers={"If-Match": 'W/"1"'})).status_code == 412
    assert (current.status_code, current.headers["cache-control"]) == (304, "private")
    assert len(current.headers.get_list("set-cookie")) == 2


async def test_writes_and_redirects_are_not_conditional(in_each_shell):
    served = {
        "PUT /it": lambda: Response(1, headers={"ETag": '"2"'}),
        "GET /it": lambda: Response.redirect("/next"),
    }
    async with in_each_shell(served) as http:
        for headers in ({"If-Match": '"1"'}, {"If-None-Match": "*"}):
            assert (await http.put("/it", headers=headers)).status_code == 200
            assert (await http.get("/it", headers=headers)).status_code == 303
