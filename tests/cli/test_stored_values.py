"""The commands show a stored actor's events and messages as text, and without hidden fields."""

import asyncio
import json

import pytest

from holon_actors import ActorSystem
from tests.support.guestbook import CONTROLS, MARKUP, SECRET, TEXT, sign_guestbook

pytestmark = pytest.mark.slow


@pytest.fixture
def store(tmp_path):
    async def fill():
        async with ActorSystem("hotel") as system:
            await sign_guestbook(system, file)

    file = tmp_path / "guests.db"
    asyncio.run(fill())
    return f"--store={file}"


@pytest.mark.parametrize("options", [(), ("--json",)], ids=["text", "json"])
def test_no_command_prints_a_control_character_or_a_hidden_field(holon, store, options):
    (letter,) = json.loads(holon("dlq", "list", store, "--json").out)
    for command in (
        ("entities", "show", "Guestbook", TEXT),
        ("entities", "show", "Archive", "all"),
        ("entities", "history", "Guestbook", TEXT),
        ("entities", "list", "Guestbook"),
        ("dlq", "list"),
        ("dlq", "show", letter["id"]),
        ("entities", "drop", "Archive", "all"),
    ):
        ended = holon(*command, store, *options)
        printed = ended.out + ended.err
        assert ended.code == 0, printed
        assert MARKUP in printed
        assert not set(CONTROLS) & set(printed), printed
        assert SECRET not in printed


def test_show_does_not_present_the_newest_number_as_a_count_of_events(holon, store):
    events = json.loads(holon("entities", "history", "Guestbook", TEXT, store, "--json").out)
    assert [event["number"] for event in events] == [2, 3]
    assert events[0]["value"] == TEXT
    show = ("entities", "show", "Guestbook", TEXT, store)
    assert "events     up to number 3\n" in holon(*show).out
    assert json.loads(holon(*show, "--json").out)["events"] == 3
