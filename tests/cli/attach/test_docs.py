"""The statements of `docs/reference/commands.md` about running systems are true."""

import json
import re
from dataclasses import fields
from pathlib import Path

import pytest

from holon_actors.actors.admin import _history, _local_server, _trace_buffer
from holon_actors.actors.admin.messages import SystemEvent
from holon_actors.distributed.consensus import ForcedGroup, RaftStatus
from holon_actors.distributed.consensus.wire.requests import LogLine

WRAPPED = (Path(__file__).parents[3] / "docs" / "reference" / "commands.md").read_text()
PAGE = re.sub(r"(?<=.)\n(?=.)", " ", WRAPPED)
FIELDS = dict(re.findall(r"^JSON of (`.+?`): (.+)", PAGE, re.MULTILINE))


def test_the_numbers_of_the_page_are_those_of_the_code():
    assert f"the last {_history._EVENTS_MAX}" in PAGE
    assert f"At most {_trace_buffer._PER_SECOND:,} messages a second" in PAGE
    source = Path(_local_server.__file__).read_text()
    assert "BLOCKED_S = 0.5" in source
    assert "half a second" in PAGE


@pytest.mark.parametrize(
    ("row", "words"),
    [
        ("`ls`, `tree`, `ps`, `top`", ("ls",)),
        ("`ls`, `tree`, `ps`, `top`", ("top", "--count", "1")),
        ("`ls --systems`", ("ls", "--systems")),
        ("`dump`", ("dump", "bank.json")),
        ("`attach settings`", ("attach", "settings")),
        ("`attach statistics`", ("attach", "statistics")),
        ("`keygen`", ("keygen", "keys")),
    ],
)
def test_the_page_has_the_fields_of_the_json(holon, bank, row, words):
    printed = json.loads(holon(*words, "--json").out)
    each = printed[0] if isinstance(printed, list) else printed
    assert list(each) == re.findall(r"`(\w+)`", FIELDS[row])


@pytest.mark.parametrize(
    ("row", "kind"),
    [
        ("`attach events`", SystemEvent),
        ("`raft status`", RaftStatus),
        ("`raft log`", LogLine),
        ("`raft force-new-group`", ForcedGroup),
    ],
)
def test_the_page_has_the_fields_that_a_message_has(row, kind):
    assert [field.name for field in fields(kind)] == re.findall(r"`(\w+)`", FIELDS[row])


def test_the_page_has_the_fields_of_one_actor(holon, bank):
    (detail,) = json.loads(holon("ps", "/user/ada", "--json").out)
    shown = FIELDS["`ls`, `tree`, `ps`, `top`"] + FIELDS["`ps PATH`"]
    assert list(detail) == re.findall(r"`(\w+)`", shown)


def test_the_page_has_the_fields_of_a_trace(holon, bank):
    bank.keep_telling("hello")
    printed = json.loads(holon("trace", "/user/ada", "--count", "1", "--json").out)
    assert list(printed) == re.findall(r"`(\w+)`", FIELDS["`trace`"])
