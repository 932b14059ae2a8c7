"""Options from files and from the environment."""

from __future__ import annotations

import asyncio
import re
from contextlib import AbstractAsyncContextManager, nullcontext
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import click
import pytest
import yaml
from holon_transports.keys import write_key_pair

from holon_actors.cli.commands import consume, coordinator, node, serve, worker
from holon_actors.cli.commands.node import command as node_command
from holon_actors.cli.main import cli
from holon_actors.cli.options.configuration import SECRETS, VARIABLES
from holon_actors.cli.servers import served_file

DOCS = Path(__file__).parents[2] / "docs"
FLOWS = "from holon_actors import flow\nadd = flow(max, name='add')\n"


@pytest.fixture
def values(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    """Return a function that runs `holon node`, and returns the arguments of its `MeshNode`."""
    monkeypatch.chdir(tmp_path)
    (tmp_path / "flows.py").write_text(FLOWS)

    def run(*args: str) -> dict[str, Any]:
        found: dict[str, Any] = {}

        def serve(make: Any, options: Any, announce: Any, **_: Any) -> None:
            found.update(vars(options))

            async def enter() -> None:
                async with make():
                    pass

            asyncio.run(enter())

        def started(name: str, **more: Any) -> AbstractAsyncContextManager[Any]:
            found.update(more, name=name)
            system = SimpleNamespace(_keyed=None, cluster=SimpleNamespace(), clock=lambda: 0.0)
            return nullcontext(SimpleNamespace(_fatal=None, system=system))

        monkeypatch.setattr(served_file.mesh, "MeshNode", started)
        monkeypatch.setattr(served_file, "serve", serve)
        with node_command.make_context("node", list(args)) as ctx:
            node_command.invoke(ctx)
        return found

    return run


def test_all_that_stands_on_a_command_line_may_stand_in_a_file(values: Any, tmp_path: Path) -> None:
    (tmp_path / "holon.toml").write_text(
        """
        [node]
        file = "flows.py"
        port = 3000
        name = "calculator"
        discovery = ["tcp://127.0.0.1:3001", "tcp://127.0.0.1:3002"]
        drain_timeout = "5s"
        drain-delay = 2
        health = 8080
        insecure = true

        [raft]
        """
    )
    found = values("--config", "holon.toml", "--name", "other")
    assert (found["name"], found["port"], found["insecure"]) == ("other", 3000, True)
    assert (found["drain_timeout"], found["drain_delay"]) == (5.0, 2.0)
    assert found["health"] == ("127.0.0.1", 8080)
    assert len(found["discovery"].nodes) == 2


def test_the_command_line_counts_more_than_the_environment_and_that_more_than_a_file(
    values: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "holon.toml").write_text('[node]\nport = 1\nname = "file"\ninstance = "file"\n')
    monkeypatch.setenv("HOLON_CONFIG", "holon.toml")
    assert values("flows.py")["port"] == 1
    monkeypatch.setenv("HOLON_INSTANCE", "environment")
    monkeypatch.setenv("HOLON_BIND", "tcp://127.0.0.1:2")
    found = values("flows.py")
    assert (found["name"], found["instance"]) == ("file", "environment")
    assert (found["port"], found["bind"]) == (None, "tcp://127.0.0.1:2")
    found = values("flows.py", "--port", "3", "--instance", "line")
    assert (found["port"], found["bind"], found["instance"]) == (3, None, "line")


def test_a_secret_may_stand_in_a_file_of_its_own(
    values: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "secret").write_text("tcp://127.0.0.1:3001\n")
    monkeypatch.setenv("HOLON_DISCOVERY_FILE", "secret")
    assert values("flows.py", "--port", "0")["discovery"].nodes[0].url == "tcp://127.0.0.1:3001"
    monkeypatch.setenv("HOLON_DISCOVERY", "zeroconf")
    with pytest.raises(click.UsageError, match="either HOLON_DISCOVERY or HOLON_DISCOVERY_FILE"):
        values("flows.py", "--port", "0")
    monkeypatch.delenv("HOLON_DISCOVERY")
    monkeypatch.setenv("HOLON_DISCOVERY_FILE", "nowhere")
    with pytest.raises(FileNotFoundError, match="HOLON_DISCOVERY_FILE 'nowhere': no such file"):
        values("flows.py", "--port", "0")


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ('[node]\ndrain-timeot = "5s"', r"\[node\] .*unknown option 'drain-timeot'"),
        ('[node]\nconfig = "x"', r"unknown option 'config'"),
        ("[nod]\nport = 1", "'nod' is not a command"),
        ("port = 1", "'port' is not a command"),
        ("node = 1", r"'node' is not a table: write \[node\]"),
        ("[node.port]\nx = 1", r"\[node\] has a table for 'port'"),
        ("[node", "holon.toml"),
    ],
)
def test_a_file_that_is_wrong_is_named_with_the_reason(
    values: Any, tmp_path: Path, text: str, reason: str
) -> None:
    (tmp_path / "holon.toml").write_text(text)
    with pytest.raises(ValueError, match=reason):
        values("flows.py", "--port", "0", "--config", "holon.toml")


@pytest.mark.parametrize(
    ("text", "address"),
    [
        ("8080", ("127.0.0.1", 8080)),
        ("0.0.0.0:8080", ("0.0.0.0", 8080)),  # nobody listens there
        ("[::]:0", ("::", 0)),
    ],
)
def test_health_is_told_at_a_port_or_an_address(
    values: Any, text: str, address: tuple[str, int]
) -> None:
    assert values("flows.py", "--port", "0", "--health", text)["health"] == address


@pytest.mark.parametrize("text", ["80800", "-1", "x", "host:", ":80", "²", "localhost"])
def test_a_health_address_that_is_none_is_refused(values: Any, text: str) -> None:
    with pytest.raises(click.BadParameter, match="port from 0 to 65535"):
        values("flows.py", "--port", "0", f"--health={text}")


def test_no_variable_is_one_that_kubernetes_sets_by_itself() -> None:
    """It makes them of the names of services: HOLON_NODE_PORT for `holon-node`."""
    of_kubernetes = re.compile(r".*_(PORT|SERVICE_HOST|SERVICE_PORT|PORT_\d.*|SERVICE_PORT_.*)")
    for variable in VARIABLES.values():
        assert variable.startswith("HOLON_")
        assert not of_kubernetes.fullmatch(variable)


def test_each_variable_belongs_to_an_option_and_is_in_the_manual() -> None:
    assert VARIABLES.keys() >= SECRETS
    serving = (node, serve, worker, coordinator, consume)
    flags = {flag for one in serving for each in one.command.params for flag in each.opts}
    assert VARIABLES.keys() <= flags
    manual = (DOCS / "reference" / "commands.md").read_text()
    assert [variable for variable in VARIABLES.values() if f"`{variable}`" not in manual] == []


def test_commands_that_end_by_themselves_take_nothing_from_the_environment() -> None:
    run = cli.get_command(click.Context(cli), "run")
    assert run is not None
    assert not any(each.envvar for each in run.params)


@pytest.mark.slow
def test_the_deployment_in_the_manual_starts_nodes(
    values: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    text = (DOCS / "deploy/kubernetes/mesh.yaml").read_text()
    service, deployment = yaml.safe_load_all(text)
    pod = deployment["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    files = write_key_pair(tmp_path, "calculator")
    files.secret_path.chmod(pod["volumes"][0]["secret"]["defaultMode"])
    (tmp_path / "known").mkdir()
    here = {
        "/keys/own": str(tmp_path),
        "/keys/known": str(tmp_path / "known"),
        "$(POD_IP)": "127.0.0.1",
    }
    for each in container["env"]:
        value = each.get("value", "")
        for there, ours in here.items():
            value = value.replace(there, ours)
        monkeypatch.setenv(each["name"], value)
        assert each["name"] in (*VARIABLES.values(), "POD_IP")

    found = values(*container["command"][2:])
    assert found["bind"].endswith(f":{service['spec']['ports'][0]['port']}")
    assert found["health"][1] == container["readinessProbe"]["httpGet"]["port"]
    assert found["drain_delay"] + found["drain_timeout"] < pod["terminationGracePeriodSeconds"]
    assert f"_{service['spec']['ports'][0]['name']}._tcp." in text
