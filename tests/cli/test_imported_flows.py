"""Which jobs a worker or server runs beside those of its own flows, and what it says of others."""

from __future__ import annotations

import asyncio

import pytest

from holon_actors.cli.servers.durable_file import DurableFile, load_durable
from holon_actors.errors import ConfigError

LETTERS = """
from holon_actors import flow

@flow
async def stamp(cents: int) -> int: return cents + 1

@flow
def pages(count: int): yield count

async def fold(times: int) -> int: return times + 1
"""


@pytest.mark.parametrize(
    ("source", "name"),
    [
        ("from letters import stamp, pages", "stamp"),
        ("from letters import stamp as frank", "stamp"),
        ("import letters", "stamp"),
        ("from letters import flow, fold\ncrease = flow(fold)", "fold"),
    ],
)
def test_a_worker_runs_an_imported_or_renamed_flow(write, holon, source, name):
    write("letters.py", LETTERS)
    write("office.py", source)

    async def work():
        async with load_durable("office.py").engine(store=":memory:") as engine:
            return await (await engine.submit(name, 1))

    assert asyncio.run(work()) == 2


def test_a_name_of_two_imported_flows_stands_for_neither(write, holon, capsys):
    write("letters.py", LETTERS)
    write("parcels.py", LETTERS.replace("+ 1", "+ 2"))
    write("office.py", "import letters, parcels\nsize = letters.flow(len, name='size')")
    assert not load_durable("office.py").imported
    assert "several flows have the name 'stamp'" in capsys.readouterr().err


def test_a_server_runs_only_the_imported_flows_that_its_file_lists(write, holon):
    write("letters.py", LETTERS)
    write("plain.py", "from letters import stamp")
    write("listing.py", "from letters import stamp\nholon_jobs = [stamp]")
    write("wrong.py", "holon_jobs = ['stamp']")
    assert DurableFile.of("plain.py", []) == DurableFile([], [], [])
    assert [each.meta.name for each in DurableFile.of("listing.py", []).flows] == ["stamp"]
    with pytest.raises(ConfigError, match="a list of flows"):
        DurableFile.of("wrong.py", [])


def test_a_skipped_module_is_named_only_if_it_has_flows(write, holon, tmp_path, capsys):
    (tmp_path / "post").mkdir()
    write("post/__init__.py", LETTERS)
    write("post/test_prints.py", LETTERS)
    write("post/test_other.py", "raise SystemExit")
    load_durable(None, ["post"])
    (line,) = capsys.readouterr().err.splitlines()
    assert "--import post.test_prints" in line
