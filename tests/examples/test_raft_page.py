"""`docs/raft.md` and `docs/raft-operation.md` match the code."""

import re
from dataclasses import fields

import pytest
from holon_transports.keys import write_key_pair

import holon_actors.distributed.consensus as consensus
from holon_actors import Curve
from holon_actors.distributed.consensus import CoreSettings, RaftGroup, RaftSettings
from holon_actors.distributed.consensus.apply.snapshot_codec import SNAPSHOT_FORMAT
from holon_actors.distributed.consensus.machines import Add, Counter
from holon_actors.distributed.consensus.storage import StoreSettings, record_format
from tests.examples.pages import REPOSITORY

IN_USE = (REPOSITORY / "docs" / "raft.md").read_text()
IN_OPERATION = (REPOSITORY / "docs" / "raft-operation.md").read_text()


def section_of(page, heading):
    return page.split(f"# {heading}\n")[1].split("\n#")[0]


@pytest.mark.parametrize("settings", [RaftSettings, CoreSettings])
def test_the_reference_describes_every_setting(settings):
    described = re.findall(r"- `(\w+)`: ", settings.__doc__)
    assert described == [field.name for field in fields(settings)]


def test_the_formats_of_the_files_are_those_of_the_code():
    assert f"in format {record_format.VERSION}." in IN_OPERATION
    assert f"in format {SNAPSHOT_FORMAT}," in IN_OPERATION
    assert f"segments of {StoreSettings().segment_bytes >> 20} MiB" in IN_OPERATION


def test_every_error_that_it_names_exists():
    named = re.findall(r"^- `(\w+)`: ", section_of(IN_USE, "Error handling"), re.MULTILINE)
    assert len(named) > 4
    for name in named:
        assert issubclass(getattr(consensus, name), consensus.RaftError)


async def test_a_group_with_keys_takes_the_names_that_the_page_says(tmp_path):
    def keys_of(name):
        return Curve(tmp_path / f"{name}.key_secret", tmp_path)

    for name in ("a", "raft-client"):
        write_key_pair(tmp_path, name)
    members = {"a": f"ipc://{tmp_path}/a.sock"}
    async with (
        RaftGroup("a", members, Counter(), tmp_path / "a", security=keys_of("a")),
        RaftGroup.client(members, security=keys_of("raft-client")) as client,
    ):
        assert await client.propose(Add(2), timeout=20.0) == 2
