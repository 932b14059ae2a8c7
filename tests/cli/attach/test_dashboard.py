"""`holon dashboard` as a process of its own."""

from __future__ import annotations

import asyncio
import json
import signal
import sys

import aiohttp
import pytest

from tests.cli.conftest import REPOSITORY
from tests.support.web import get

SHOP = "python examples/shop.py &"
DASHBOARD = "holon dashboard shop"
COMMANDS = [SHOP, DASHBOARD]  # of the manual


def started(start_holon, *options):
    """Start a dashboard; returns its process and the line that it prints."""
    process = start_holon("dashboard", "--port", "0", *options)
    line = process.stdout.readline()
    assert line, process.stderr.read()
    return process, line.strip()


async def news_of(address, wanted):
    """Read news until `wanted(news)` is true."""
    async with (
        asyncio.timeout(50),
        aiohttp.ClientSession() as session,
        session.get(f"{address}/news") as answer,
    ):
        while True:
            event = await answer.content.readuntil(b"\n\n")
            news = json.loads(event.split(b"data: ", 1)[1])
            if wanted(news):
                return news


def names_in(news):
    """The names of the actors that are new."""
    return [row[2] for row in news.get("actors", {}).get("added", ())]


@pytest.mark.full
@pytest.mark.system
async def test_the_page_of_the_manual_shows_its_shop(start_holon, environment, runtime_dir):
    environment["XDG_RUNTIME_DIR"] = str(runtime_dir)
    _python, program, _background = SHOP.split()
    shop = start_holon(executable_and_args=[sys.executable, REPOSITORY / program])
    assert await asyncio.to_thread(shop.stdout.readline)
    process, line = await asyncio.to_thread(started, start_holon, *DASHBOARD.split()[2:])
    shown, _, address = line.rpartition(" ")
    assert "shop (pid " in shown
    status, page = await asyncio.to_thread(get, f"{address}/")
    assert (status, "<title>Holon</title>" in page) == (200, True)
    await news_of(address, lambda news: "mailer" in names_in(news))
    process.send_signal(signal.SIGTERM)
    assert await asyncio.to_thread(process.wait, 30) == 0


@pytest.mark.system
async def test_it_shows_what_blocks_the_event_loop(
    start_holon, environment, bank, runtime_dir, monkeypatch
):
    # An open connection keeps the limit that it has. Only the hog's block is looked for.
    monkeypatch.setattr("holon_actors.actors.admin._local_server.BLOCKED_S", 0.2)
    environment["XDG_RUNTIME_DIR"] = str(runtime_dir)
    _, line = await asyncio.to_thread(started, start_holon, "--json")
    address = json.loads(line)["address"]
    bank.hog.tell("x")
    news = await news_of(address, lambda news: (news["trouble"] or {}).get("path") == "/user/hog")
    assert news["trouble"]["kind"] == "blocked"
    assert "conftest.py" in news["trouble"]["stack"][0]
    news = await news_of(address, lambda news: "actors" in news)  # a page that is opened only now
    assert "hog" in [row[2] for row in news["actors"]["added"]]
    bank.let_go.set()
    await news_of(address, lambda news: news["trouble"] is None)


@pytest.mark.system
async def test_it_goes_on_when_the_system_is_started_again(
    start_holon, environment, run_system, runtime_dir
):
    environment["XDG_RUNTIME_DIR"] = str(runtime_dir)
    first = run_system("shop")
    _, line = await asyncio.to_thread(started, start_holon)
    address = line.rpartition(" ")[2]
    await news_of(address, lambda news: "actors" in news)
    await asyncio.to_thread(first.close)
    await news_of(address, lambda news: (news["trouble"] or {}).get("kind") == "lost")
    run_system("shop")
    await news_of(address, lambda news: "ada" in names_in(news))


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        (["--control"], "--control needs --token"),
        (["--control", "--token", " , "], "--control needs --token"),
        (["--token", "x"], "--token requires --control"),
        (["shop", "/user/ada"], "unexpected argument"),
        (["--security", "key"], "--security and --authorized"),
    ],
)
def test_a_wrong_command_line_is_refused(holon, arguments, reason):
    ended = holon("dashboard", *arguments)
    assert ended.code == 2
    assert reason in ended.err


def test_without_a_system_there_is_no_page(holon):
    ended = holon("dashboard", "nobody")
    assert ended.code == 4
    assert "no system 'nobody'" in ended.err
