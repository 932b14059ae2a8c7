"""Dead letters in a real Redis."""

from __future__ import annotations

import asyncio
import json
import os
import pty
import signal
import subprocess
import sys
from collections import Counter
from typing import Any

import pytest
from click.testing import CliRunner
from redis.asyncio import Redis

from holon_actors import ConfigError, flow
from holon_actors.cli.main import cli
from holon_actors.integrations.consuming.letters import LetterNotFound
from holon_actors.integrations.redis import RedisDeadLetters, RedisStreamConsumer
from holon_actors.util.values.secret_types import MASK
from tests.integrations.dead_letters import dlq, listed
from tests.promises.secret_flows import NO_USER, SECRET, WHOLE, Login
from tests.support.waiting import until


async def test_letters_are_listed_given_back_to_their_group_alone_and_dropped(
    client: Redis, redis_url: str
) -> None:
    ran, mended = Counter[Any](), set[str]()

    def consumer(group: str) -> RedisStreamConsumer:
        @flow
        def check(x: int) -> None:
            ran[group, x] += 1
            if group not in mended:
                raise ValueError(f"{x} in {group}")

        return RedisStreamConsumer(
            url=redis_url, stream="sold", group=group, flow=check, dlq="sold.dead", max_attempts=1
        )

    for number in range(3):
        await client.xadd("sold", {"data": f"{number}", "shop": "west"})
    mended.add("b")
    async with consumer("a") as first, consumer("b") as second:
        await until(lambda: first.counts["dead"] == 3 and second.counts["done"] == 3)
        place = ["--redis", redis_url, "--stream", "sold", "--group", "a", "--dlq", "sold.dead"]
        letters = await asyncio.to_thread(dlq, "list", place)
        assert {letter["value"] for letter in letters} == {"0", "1", "2"}
        assert {letter["error"] for letter in letters} >= {"ValueError: 1 in a"}
        assert letters[0]["headers"] == {"shop": "west"}
        assert len(await asyncio.to_thread(dlq, "list", place, "--limit", "2")) == 2
        mended.add("a")
        told = await asyncio.to_thread(dlq, "replay", place, "--limit", "1", "--dry-run")
        assert told == {"replayed": [letters[0]["id"]], "dry_run": True}
        assert first.counts["done"] == 0
        await asyncio.to_thread(dlq, "replay", place, letters[1]["id"])
        await until(lambda: first.counts["done"] == 1)
        marks = dict(await asyncio.to_thread(listed, place))
        assert marks == {letter["value"]: letter is letters[1] for letter in letters}
        await asyncio.to_thread(dlq, "replay", place)  # those that were not given back before
        await until(lambda: first.counts["done"] == 3)
    assert [ran["b", number] for number in range(3)] == [1, 1, 1]
    assert [ran["a", number] for number in range(3)] == [2, 2, 2]
    await asyncio.to_thread(dlq, "drop", place, letters[0]["id"])
    assert len(await asyncio.to_thread(listed, place)) == 2
    shown = await asyncio.to_thread(CliRunner().invoke, cli, ["dlq", "show", *place])
    assert "ValueError" in shown.stdout
    assert ", in check\n" in shown.stdout
    await asyncio.to_thread(dlq, "drop", place)
    assert await client.xlen("sold.dead") == 0


def test_an_unknown_letter_and_a_wrong_word_are_named(redis_url: str) -> None:
    place = ["--redis", redis_url, "--stream", "none", "--group", "a", "--dlq", "none.dead"]
    ended = CliRunner().invoke(cli, ["dlq", "show", "1-1", *place])
    assert ended.exit_code == 3
    assert "dead letter '1-1'" in ended.output
    ended = CliRunner().invoke(cli, ["dlq", "burn", *place])
    assert ended.exit_code == 2
    assert "list, show, replay or drop" in ended.output
    ended = CliRunner().invoke(cli, ["dlq", "list", *place])
    assert ended.stdout == "(no dead letters)\n"


async def test_a_letter_that_somebody_has_dropped_meanwhile_is_named(
    client: Redis, redis_url: str
) -> None:
    fields = {"data": "1", "source": "gone", "group": "a", "error": "no"}
    await client.xadd("gone.dead", dict(fields))
    place = {"url": redis_url, "stream": "gone", "group": "a", "dlq": "gone.dead"}
    async with RedisDeadLetters(**place) as letters:
        found = await letters.read()
        await letters.drop(found)
        with pytest.raises(LetterNotFound, match="already been dropped"):
            await letters.replay(found)


async def test_fields_named_like_those_of_a_letter_survive_two_failures(
    client: Redis, redis_url: str
) -> None:
    names = "error", "source", "group", "entry", "deliveries", "letter", "holon-original-error"
    own = {name: f"my {name}" for name in names}
    failures = [ValueError("second"), ValueError("first")]

    def check(x: int) -> int:
        if failures:
            raise failures.pop()
        return x

    await client.xadd("clash", {"data": "1", **own})
    place: Any = {"url": redis_url, "stream": "clash", "group": "a", "dlq": "clash.dead"}
    consumer = RedisStreamConsumer(flow=check, output="clash.out", max_attempts=1, **place)
    async with consumer, RedisDeadLetters(**place) as letters:
        for count, text in enumerate(("first", "second"), 1):
            await until(lambda count=count: consumer.counts["dead"] == count)
            letter = (await letters.read())[-1]
            assert (letter.error, letter.headers) == (f"ValueError: {text}", own)
            await letters.replay([letter])
        await until(lambda: consumer.counts["done"])
    ((_, result),) = await client.xrange("clash.out")
    assert {name.decode(): value.decode() for name, value in result.items()} == {"data": "1", **own}


def drop_on_a_terminal(place: list[str], answer: bytes, number: signal.Signals | None) -> int:
    """Return the exit code after the question has got a signal, if any, and then an answer."""
    ours, theirs = pty.openpty()
    command = [sys.executable, "-m", "holon_actors.cli", "dlq", "drop", *place]
    with (
        open(ours, "r+b", buffering=0) as terminal,  # noqa: PTH123  # no path
        subprocess.Popen(command, stdin=theirs, stdout=theirs, stderr=theirs) as process,
    ):
        os.close(theirs)
        shown = b""
        while b"drop 1 dead letter?" not in shown:
            shown += terminal.read(1000)
        if number is not None:
            process.send_signal(number)
        terminal.write(answer)
        return process.wait()


@pytest.mark.matrix
@pytest.mark.parametrize(
    ("number", "answer", "left"),
    [(None, b"y\n", 0), (None, b"n\n", 1), (signal.SIGTERM, b"y\n", 1)],
)
async def test_letters_are_dropped_on_a_terminal_only_after_a_yes_that_no_signal_came_before(
    client: Redis, redis_url: str, number: signal.Signals | None, answer: bytes, left: int
) -> None:
    await client.delete("asked.dead")
    await client.xadd("asked.dead", {"data": "1", "source": "asked", "group": "a"})
    place = ["--redis", redis_url, "--stream", "asked", "--group", "a", "--dlq", "asked.dead"]
    code = await asyncio.to_thread(drop_on_a_terminal, place, answer, number)
    assert (bool(code), await client.xlen("asked.dead")) == (bool(left), left)


def test_a_stream_that_takes_its_own_letters_is_refused() -> None:
    with pytest.raises(ConfigError, match="dlq='in' is read by this consumer"):
        RedisStreamConsumer(url="redis://127.0.0.1:1", stream="in", group="g", flow=str, dlq="in")


def test_a_stream_that_takes_its_own_results_is_warned_of(caplog: pytest.LogCaptureFixture) -> None:
    RedisStreamConsumer(url="redis://127.0.0.1:1", stream="in", group="g", flow=str, output="in")
    assert "output='in' is the source itself" in caplog.text


async def test_a_letter_is_shown_without_its_secrets_and_replayed_with_them(
    client: Redis, redis_url: str
) -> None:
    passwords = list[str]()

    @flow
    def log_in(form: Login) -> None:
        passwords.append(form.password.get_secret_value())
        raise RuntimeError("no account")

    for data in (json.dumps(WHOLE), json.dumps(NO_USER), json.dumps(WHOLE)[:-1]):
        await client.xadd("logins", {"data": data})
    place = ["--redis", redis_url, "--stream", "logins", "--group", "a", "--dlq", "logins.dead"]
    settings: dict[str, Any] = {"stream": "logins", "group": "a", "dlq": "logins.dead"}
    async with RedisStreamConsumer(url=redis_url, flow=log_in, max_attempts=1, **settings) as made:
        await until(lambda: made.counts["dead"] == 3)
        letters = await asyncio.to_thread(dlq, "list", place)
        await asyncio.to_thread(dlq, "replay", place)
        await until(lambda: made.counts["dead"] == 6)
    masked = {json.dumps(each | {"password": MASK}) for each in (WHOLE, NO_USER)}
    assert {letter["value"] for letter in letters} == {*masked, MASK}
    assert SECRET not in repr(await asyncio.to_thread(dlq, "list", place))
    assert passwords == [SECRET, SECRET]


async def test_drop_deletes_only_the_replays_that_are_processed_and_dropped(
    client: Redis, redis_url: str
) -> None:
    retries = "{paid}.g.retry"
    await client.xgroup_create(retries, "g", "0", mkstream=True)
    for value in ("kept", "done", "running", "unread"):
        await client.xadd("paid.dead", {"data": value, "source": "paid", "group": "g"})

    async def left() -> list[bytes]:
        return [fields[b"data"] for _, fields in await client.xrange(retries)]

    async with RedisDeadLetters(url=redis_url, stream="paid", group="g", dlq="paid.dead") as dead:
        letters = await dead.read()
        await dead.replay(letters)
        ids = [each for each, _ in await client.xrange(retries)]
        await client.xreadgroup("g", "member", {retries: ">"}, count=3)
        await client.xack(retries, "g", *ids[:2])
        await dead.drop(letters[1:])
        assert await left() == [b"kept", b"running", b"unread"]
        await client.xack(retries, "g", ids[2])
        await dead.drop(letters[:1])
        assert await left() == [b"unread"]
