"""Which flows of a file `holon serve` takes for stages, steps or scheduled flows."""

from __future__ import annotations

import pytest

from holon_actors import ConfigError
from holon_actors.cli.servers.inner_flows import check_endpoints, flows_for_grpc
from holon_actors.cli.servers.served_flows import flows_to_serve

HEAD = """
from holon_actors import Schedule, flow, flows

@flow({options})
async def wire(cents: int = 0) -> int:
    return cents
"""
JOB = "@flow(durable=True)\nasync def pay(order):\n    "
INNER = {
    "stage": "pay = flow(abs) | wire",
    "retried": "pay = flows.retry(wire, 3)",
    "step": JOB + "await wire(1)",
    "step in a comprehension": JOB + "return [await wire(cents) for cents in order]",
    "step of a helper": JOB + "await _send()\nasync def _send():\n    await wire(1)",
    "step in a table": JOB + "await STEPS[order](1)\nSTEPS = {'wire': wire}",
    "step in a pipe": JOB + "await _checked(1)\n_checked = flow(abs) | wire",
    "scheduled": "nightly = Schedule(wire, every='1d')",
}
ENDPOINTS = {
    "alone": "",
    "called by an endpoint": "@flow\nasync def total():\n    return await wire(1)",
    "name of an attribute": JOB + "return order.wire",
    "job that submits itself": JOB + "return pay",
    "second name": "transfer = wire.with_meta(name='transfer')",
}


@pytest.fixture
def load(tmp_path):
    def load(source, options="", flow_name=""):
        file = tmp_path / "bank.py"
        file.write_text(HEAD.format(options=options) + source)
        target = f"{file}:{flow_name}" if flow_name else str(file)
        flows = flows_to_serve(target)
        check_endpoints(target, flows)
        return [served.meta.name for served in flows_for_grpc(target, flows)]

    return load


@pytest.mark.parametrize("source", INNER.values(), ids=INNER)
def test_an_inner_flow_without_http_is_refused(load, source):
    with pytest.raises(ConfigError, match=r"(?s)\n  wire: .*http=False.*http=True.*FILE:FLOW"):
        load(source)


@pytest.mark.parametrize("source", ENDPOINTS.values(), ids=ENDPOINTS)
@pytest.mark.parametrize("options", ["", "http=False"])
def test_any_other_flow_is_served_over_grpc(load, source, options):
    assert "wire" in load(source, options)


@pytest.mark.parametrize(
    ("options", "names"),
    [("http=False", ["pay"]), ("http=True", ["wire", "pay"]), ("http='PUT /a'", ["wire", "pay"])],
)
def test_http_decides_whether_grpc_has_an_inner_flow(load, options, names):
    assert load(INNER["step"], options) == names


def test_one_flow_of_a_file_is_served_as_it_is_named(load):
    assert load(INNER["scheduled"], flow_name="wire") == ["wire"]
