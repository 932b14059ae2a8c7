"""A command that knows only the name of a flow reads `--input` as `holon run` does."""

import asyncio
import json

import pytest

from holon_actors.cli.servers.durable_file import load_durable
from holon_actors.cli.servers.served_flows import flows_to_serve
from holon_actors.mesh import MeshNode, StaticDiscovery

FLOWS = """
from dataclasses import dataclass
from decimal import Decimal
from holon_actors import flow

@dataclass
class Line:
    item: str
    count: int = 1

@flow
def one(item: str) -> str:
    return repr(item)

@flow
def several(item: str, count: int = 1, tags: list[str] | None = None) -> str:
    return repr((item, count, tags))

@flow
def struct(line: Line) -> str:
    return repr(line)

@flow
def untyped(value) -> str:
    return repr(value)

@flow
def exact(price: Decimal) -> str:
    return repr(price)

@flow
def repeated(item: str, count: int):
    yield from [item] * count

piped = one | str.upper
"""
STORE = ("--store", "jobs.db")

# The flow, the values of `--input`, and the result.
CASES = [
    ("one", ["item=tea"], "'tea'"),
    ("one", ["item=2024"], "'2024'"),
    ("one", ["item=NaN"], "'NaN'"),
    ("one", ["item=a/b.csv"], "'a/b.csv'"),
    ("one", ["item="], "''"),
    ("one", ["item=a=b"], "'a=b'"),
    ("one", ['"a=b"'], "'a=b'"),
    ("one", ["a b=c"], "'a b=c'"),
    ("one", ["aGk="], "'aGk='"),
    ("one", ["aA=="], "'aA=='"),
    ("one", ["first", "last"], "'last'"),
    ("several", ["count=2", "item=7"], "('7', 2, None)"),
    ("exact", ["price=12345678901234567890.10"], "Decimal('12345678901234567890.10')"),
    ("piped", ["item=tea"], "'TEA'"),
    ("one", ['item="tea"'], "'tea'"),
    ("one", ["other="], "'other='"),
    ("several", ["item=true", 'tags=["hot"]'], "('true', 1, ['hot'])"),
    ("struct", ["item=1.50", "count=2"], "Line(item='1.50', count=2)"),
    ("struct", ['line={"item": "tea"}'], "Line(item='tea', count=1)"),
    ("untyped", ["value=2"], "2"),
]


@pytest.fixture(autouse=True)
def shop(write):
    write("shop.py", FLOWS)


def inputs(values):
    return [f"--input={value}" for value in values]


def result_of(ended):
    assert ended.code == 0, ended.err
    return json.loads(ended.out)


@pytest.fixture
def submit(holon):
    """Returns a function that submits a job while no worker runs, and then waits for its result."""

    async def work():
        async with load_durable("shop.py").engine(store="jobs.db") as engine:
            await asyncio.gather(engine.job("job"), return_exceptions=True)

    def submitted(name, values):
        assert holon("submit", name, *inputs(values), "--id", "job", *STORE).code == 0
        asyncio.run(work())
        return holon("jobs", "result", "job", *STORE)

    return submitted


@pytest.fixture
def call(holon, monkeypatch, tmp_path_factory):
    """Returns a function that calls a flow through a node that has to pass the call on."""
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path_factory.mktemp("run")))

    async def called(name, values):
        flows = flows_to_serve("shop.py")
        async with MeshNode("shop", flows=flows, bind="tcp://127.0.0.1:0") as shop:
            discovery = StaticDiscovery([shop.endpoint])
            async with MeshNode("entry", bind="tcp://127.0.0.1:0", discovery=discovery) as entry:
                options = ["--on", entry.endpoint, "--timeout", "30s"]
                return await asyncio.to_thread(holon, "call", name, *inputs(values), *options)

    return lambda name, values: asyncio.run(called(name, values))


@pytest.mark.parametrize(("name", "values", "result"), CASES)
def test_run_reads_the_values_by_the_types_of_the_flow(holon, name, values, result):
    assert result_of(holon("run", f"shop.py:{name}", *inputs(values))) == result


@pytest.mark.system
@pytest.mark.matrix
@pytest.mark.parametrize(("name", "values", "result"), CASES)
def test_a_job_that_is_submitted_by_name_gets_the_same_input(submit, name, values, result):
    assert result_of(submit(name, values)) == result


@pytest.mark.parametrize(("name", "values", "result"), CASES)
def test_a_flow_in_a_mesh_gets_the_same_input(call, name, values, result):
    assert result_of(call(name, values)) == result


@pytest.mark.slow
def test_a_generator_in_a_mesh_gets_named_values(call):
    assert call("repeated", ["item=7", "count=2"]).out == '"7"\n"7"\n'


@pytest.mark.system
def test_an_unknown_name_fails_the_job_and_the_call(submit, call):
    for ended in (submit("one", ["itme=tea"]), call("one", ["itme=tea"])):
        assert ended.code == 2
        assert "'itme'" in ended.err
        assert "no such parameter" in ended.err


def test_a_value_that_may_be_base64_or_an_empty_parameter_gets_a_note(holon):
    assert "'tag=' is read as text" in holon("submit", "one", "--input", "tag=", *STORE).err


@pytest.mark.parametrize(
    ("options", "reason"),
    [
        (inputs(["item=tea", "item=milk"]), "specified twice"),
        (inputs(["tea", "count=2"]), "not NAME=VALUE"),
        (inputs(["tags=[1,"]), "JSON"),
        (["--input", "item=oolong", "--max-input", "4"], "larger than"),
    ],
)
def test_invalid_values_submit_no_job(holon, options, reason):
    ended = holon("submit", "several", *options, *STORE)
    assert (ended.code, ended.out) == (2, "")
    assert reason in ended.err
