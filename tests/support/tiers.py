"""The tiers of the tests, as a plugin of pytest: `--tier quick|system|services`.

A test is in the quick tier unless it has the marker `slow`, `system` or `services("NAME")`, or lies
in one of the directories below. Slow tests run in the system tier.

A quick test that starts a process or binds a TCP port fails.
"""

from __future__ import annotations

import os
import re
import socket
import subprocess
import sys
import traceback
from collections.abc import Callable, Generator
from functools import cache, wraps
from pathlib import Path
from typing import Any

import pytest
import zmq

from tests.support.soak import SOAK

TESTS = Path(__file__).parents[1]

TIERS = ("quick", "system", "services")
SERVICES = (
    *("kafka", "redis", "postgres", "etcd", "prometheus"),
    *("browser", "diagrams", "backends", "hosts", "model"),
)

SYSTEM_DIRECTORIES = (
    "actors/process",
    "cli",
    "deploy",
    "distributed/consensus/processes",
    "integrations/grpc",
    "integrations/http",
    "planted",
    "soak",
    "transports/zeromq",
    "typing",
)
SERVICE_DIRECTORIES = {
    "hosts": "hosts",
    "integrations/kafka": "kafka",
    "integrations/redis": "redis",
}

_IMPORT = re.compile(r"^from tests\.([\w.]+) import", re.MULTILINE)
_MARK_OF_FILE = re.compile(
    r"^pytestmark = (?:\[[^\]]*?)?pytest\.mark\.(system|services)\b", re.MULTILINE
)


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--tier", choices=TIERS, help="run only the tests of this tier")
    parser.addoption(
        "--service",
        action="append",
        choices=SERVICES,
        help="with --tier services: run only the tests that need this service (repeatable)",
    )
    parser.addoption(
        "--seeded",
        action="store_true",
        help="run only the files whose number of seeds or examples HOLON_SOAK changes",
    )


def pytest_configure(config: pytest.Config) -> None:
    if config.option.service and config.option.tier != "services":
        raise pytest.UsageError("--service needs --tier services")
    _watch(subprocess.Popen, "_execute_child", _of_process)
    _watch(socket.socket, "bind", _of_socket)
    _watch(zmq.Socket, "bind", lambda _, url: _PORT if str(url).startswith("tcp:") else None)
    os.register_at_fork(before=lambda: _used.add(_PROCESS))


# --- selection ---


def _mark_of_directory(path: Path) -> pytest.MarkDecorator | None:
    for directory, service in SERVICE_DIRECTORIES.items():
        if path.is_relative_to(TESTS / directory):
            return pytest.mark.services(service)
    is_system = any(path.is_relative_to(TESTS / directory) for directory in SYSTEM_DIRECTORIES)
    return pytest.mark.system if is_system else None


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Do not even import a file that has none of the wanted tests."""
    tier = config.option.tier
    if not collection_path.match("test_*.py"):
        return None
    if config.option.seeded and not _is_seeded(collection_path):
        return True
    if tier is None:
        return None
    mark = _mark_of_directory(collection_path)
    marks = {*_MARK_OF_FILE.findall(collection_path.read_text()), mark.name if mark else "quick"}
    return True if max(map(TIERS.index, marks)) > TIERS.index(tier) else None


def _is_seeded(path: Path) -> bool:
    """Return whether a module imports `tests.support.soak`, directly or through other modules."""
    found, new = set(), {path}
    while new:
        found |= new
        new = {imported for file in new for imported in _imports_of(file)} - found
    return TESTS / "support" / "soak.py" in found


@cache
def _imports_of(path: Path) -> list[Path]:
    names = _IMPORT.findall(path.read_text())
    files = [TESTS.joinpath(*name.split(".")).with_suffix(".py") for name in names]
    return [file for file in files if file.exists()]


def _tier_of(item: pytest.Item) -> str:
    if item.get_closest_marker("services"):
        return "services"
    return "system" if any(map(item.get_closest_marker, ("system", "slow"))) else "quick"


@pytest.hookimpl(tryfirst=True)  # before `-m` selects by the markers
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    marks = {path: _mark_of_directory(path) for path in {item.path for item in items}}
    selected, others = [], []
    for item in items:
        if (mark := marks[item.path]) is not None:
            item.add_marker(mark)
        needed = item.get_closest_marker("services")
        if needed is not None and needed.args not in [(name,) for name in SERVICES]:
            raise pytest.UsageError(f"{item.nodeid}: services() takes one of {SERVICES}")
        is_wanted = config.option.tier in (None, _tier_of(item))
        if is_wanted and needed is not None and config.option.service:
            is_wanted = needed.args[0] in config.option.service
        (selected if is_wanted else others).append(item)
    config.hook.pytest_deselected(items=others)
    items[:] = selected


# --- keeping the quick tier quick ---

_PROCESS, _PORT = "starts a process", "binds a TCP port"

# These run programs such as `uname` only in the first test that needs them, or only if installed.
# The last one tries out the kernel once, on a port that it closes at once.
_ASKING_THE_MACHINE = (
    *("importlib._bootstrap", "platform", "benchmarks.machine"),
    "holon_transports.zeromq._liveness",
)

# What bypasses the standard library and pyzmq. These modules are watched once they are loaded.
_unwatched = {
    "holon_actors.actors.process.forkserver": ("ForkServer", "begin", _PROCESS),
    "holon_actors.integrations.grpc.server": ("GrpcServer", "_listen", _PORT),
}
_used: set[str] = set()  # by the running test
_used_by_fixture: dict[str, set[str]] = {}  # which later tests may share


def _watch(owner: type, method: str, use_of: Callable[..., str | None]) -> None:
    real = getattr(owner, method)

    @wraps(real)
    def watched(*args: Any, **kwargs: Any) -> Any:
        if (use := use_of(*args)) is not None:
            _used.add(use)
        return real(*args, **kwargs)

    setattr(owner, method, watched)


def _of_process(*_: object) -> str | None:
    modules = {
        frame.f_globals.get("__name__") for frame, _ in traceback.walk_stack(sys._getframe())
    }
    return _PROCESS if modules.isdisjoint(_ASKING_THE_MACHINE) else None


def _of_socket(one: socket.socket, address: object) -> str | None:
    is_port = isinstance(address, tuple) and one.type == socket.SOCK_STREAM
    return _PORT if is_port and _of_process() is not None else None


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup() -> None:
    _used.clear()
    for module in _unwatched.keys() & sys.modules.keys():
        name, method, use = _unwatched.pop(module)
        _watch(getattr(sys.modules[module], name), method, lambda *_, use=use: use)


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(fixturedef: pytest.FixtureDef[Any]) -> Generator[None, Any, Any]:
    before = set(_used)
    value = yield
    if fixturedef.scope != "function":
        _used_by_fixture[fixturedef.argname] = _used - before
    return value


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Function) -> Generator[None, Any, Any]:
    result = yield
    used = _used.union(*(_used_by_fixture.get(name, ()) for name in item.fixturenames))
    if used and _tier_of(item) == "quick" and SOAK <= 1:  # a soak spreads its seeds over processes
        uses = " and ".join(sorted(used))
        pytest.fail(f"this test {uses}: mark it with @pytest.mark.system", pytrace=False)
    return result


@pytest.hookimpl(tryfirst=True)
def pytest_collection_finish(session: pytest.Session) -> None:
    """Keep the tests of one Dask or Ray cluster together in a random order: each change between
    them starts a cluster.
    """
    items = session.items
    places = [at for at, item in enumerate(items) if "cluster" in _module_parameters(item)]
    shuffled = [items[at] for at in places]
    kinds = list(dict.fromkeys(_module_parameters(item)["cluster"] for item in shuffled))
    shuffled.sort(key=lambda item: kinds.index(_module_parameters(item)["cluster"]))
    for at, item in zip(places, shuffled, strict=True):
        items[at] = item


def _module_parameters(item: pytest.Item) -> dict[str, Any]:
    is_backend = item.path.name == "test_backends.py" and hasattr(item, "callspec")
    return item.callspec.params if is_backend else {}
