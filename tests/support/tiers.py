"""The tiers of the tests, as a plugin of pytest: `--tier quick|system|services`.

A test is in the quick tier unless it has the marker `slow`, `system` or `services("NAME")`, or lies
in one of the directories below. Slow tests run in the system tier.

A quick test that starts a process fails. So does one that binds a TCP port, unless it tests the
command line or a protocol.

A tier leaves out *breadth*, unless HOLON_FULL is set: the tests with the marker `full`, and the
further cases of a test with the marker `matrix`.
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

from tests.support.slowest_files import SlowestFiles
from tests.support.soak import SOAK

TESTS = Path(__file__).parents[1]

TIERS = ("quick", "system", "services")
SERVICES = (
    *("kafka", "redis", "postgres", "etcd", "prometheus"),
    *("browser", "diagrams", "backends", "hosts", "model", "balancers"),
)

SYSTEM_DIRECTORIES = (
    "actors/process",
    "deploy",
    "distributed/consensus/processes",
    "models",
    "neighbours",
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

DIRECTORIES_WITH_PORTS = ("cli", "integrations")

_IMPORT = re.compile(r"^from tests\.([\w.]+) import", re.MULTILINE)
# The source of a file with tests of a tier, or that of a module which it imports, has these words.
_WORDS_OF_TIER = {
    "system": ("mark.system", "mark.slow"),
    "services": ("mark.services", "store_url"),
}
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
        "--may-be-empty",
        action="store_true",
        help="pass if the given paths have no test of the tier",
    )
    parser.addoption(
        "--seeded",
        action="store_true",
        help="run only the files whose number of seeds or examples HOLON_SOAK changes",
    )


def pytest_configure(config: pytest.Config) -> None:
    if config.option.service and config.option.tier != "services":
        raise pytest.UsageError("--service needs --tier services")
    config.pluginmanager.register(SlowestFiles(_find_times_file(config)))
    _watch(subprocess.Popen, "_execute_child", _of_process)
    _watch(socket.socket, "bind", _of_socket)
    _watch(zmq.Socket, "bind", lambda _, url: _PORT if str(url).startswith("tcp:") else None)
    os.register_at_fork(before=lambda: _used.add(_PROCESS))


def _find_times_file(config: pytest.Config) -> Path | None:
    """Return the file of HOLON_TIMES, unless this is a worker, whose controller has all times."""
    name = os.environ.get("HOLON_TIMES")
    return Path(name) if name and not hasattr(config, "workerinput") else None


def pytest_sessionfinish(session: pytest.Session, exitstatus: int) -> None:
    if session.config.option.may_be_empty and exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
        session.exitstatus = pytest.ExitCode.OK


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
    return None if tier is None or _may_have_tier(collection_path, tier) else True


@cache
def _may_have_tier(path: Path, tier: str) -> bool:
    mark = _mark_of_directory(path)
    marks = {*_MARK_OF_FILE.findall(path.read_text()), mark.name if mark else "quick"}
    lowest_tier = max(marks, key=TIERS.index)
    if TIERS.index(lowest_tier) >= TIERS.index(tier):
        return lowest_tier == tier
    conftests = [
        directory / "conftest.py" for directory in path.parents if TESTS in directory.parents
    ]
    sources = _with_imports(path, *filter(Path.exists, conftests))
    return any(_names_tier(source, tier) for source in sources)


@cache
def _names_tier(path: Path, tier: str) -> bool:
    source = path.read_text()
    return any(word in source for word in _WORDS_OF_TIER[tier])


def _is_seeded(path: Path) -> bool:
    return TESTS / "support" / "soak.py" in _with_imports(path)


def _with_imports(*paths: Path) -> set[Path]:
    """Return some modules, and those of the tests that they import directly or through others."""
    modules: set[Path] = set()
    new = set(paths)
    while new:
        modules |= new
        new = {imported for file in new for imported in _imports_of(file)} - modules
    return modules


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
    for item in items:
        if (mark := marks[item.path]) is not None:
            item.add_marker(mark)
        _check_marks(item)
    _mark_further_cases(items)
    selected, others = [], []
    for item in items:
        (selected if _is_wanted(item, config) else others).append(item)
    config.hook.pytest_deselected(items=others)
    items[:] = selected


def _check_marks(item: pytest.Item) -> None:
    needed = item.get_closest_marker("services")
    if needed is not None and needed.args not in [(name,) for name in SERVICES]:
        raise pytest.UsageError(f"{item.nodeid}: services() takes one of {SERVICES}")
    tier = _tier_of(item)
    if not _may_have_tier(item.path, tier):
        raise pytest.UsageError(f"{item.nodeid}: --tier {tier} would miss it: mark it in its file")


def _mark_further_cases(items: list[pytest.Item]) -> None:
    """Mark the cases of each `matrix` as `full`, except those whose names contain an argument of
    the marker. If there are none, the first case of each tier stays.
    """
    matrices: dict[tuple[str, str], list[pytest.Item]] = {}
    for item in items:
        if item.get_closest_marker("matrix") and not item.get_closest_marker("full"):
            test = item.nodeid.partition("[")[0]
            matrices.setdefault((test, _tier_of(item)), []).append(item)
    for cases in matrices.values():
        for case in set(cases).difference([*filter(_is_named_case, cases)] or cases[:1]):
            case.add_marker("full")


def _is_named_case(item: pytest.Item) -> bool:
    case_name = item.name.partition("[")[2]
    return any(name in case_name for name in item.get_closest_marker("matrix").args)


def _is_wanted(item: pytest.Item, config: pytest.Config) -> bool:
    if config.option.tier is None:
        return True
    if config.option.tier != _tier_of(item):
        return False
    if item.get_closest_marker("full") and not os.environ.get("HOLON_FULL"):
        return False
    services = config.option.service
    return not services or item.get_closest_marker("services").args[0] in services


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
    if used and any(item.path.is_relative_to(TESTS / name) for name in DIRECTORIES_WITH_PORTS):
        used.discard(_PORT)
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
