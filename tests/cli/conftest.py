"""Fixtures for the command line: flow files, and two ways to run a command."""

import contextlib
import os
import signal
import subprocess
import sys
import tempfile
import threading
from contextlib import suppress
from dataclasses import dataclass
from inspect import signature
from pathlib import Path
from textwrap import dedent

import psutil
import pytest
from click.testing import CliRunner

from holon_actors.cli.main import cli
from holon_actors.cli.options.configuration import VARIABLES
from tests.support.fork_server import end_fork_server

REPOSITORY = Path(__file__).parents[2]
# `holon`, except that a busy machine causes no timeout, progress bar or slow-handler warning.
START = """
import sys
from holon_actors import ActorSystem
from holon_actors.cli.attach import options
from holon_actors.cli.main import main
from holon_actors.cli.output import progress
options._TIMEOUT_S = progress.DELAY_S = 40.0
ActorSystem.__init__.__kwdefaults__["slow_handler"] = 40.0
sys.argv[0] = "holon"
main()
"""


def runner():
    """Return click's runner, which has stdout and stderr apart."""
    apart = "mix_stderr" in signature(CliRunner).parameters  # until click 8.2
    return CliRunner(mix_stderr=False) if apart else CliRunner()


@dataclass(frozen=True)
class Ended:
    """The exit code and output of a command."""

    code: int
    out: str
    err: str


def _children():
    """Return all child processes but those of PostgreSQL, which starts and ends its own."""
    found = set()
    for child in psutil.Process().children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            if child.name() != "postgres":
                found.add(child)
    return found


@pytest.fixture(autouse=True)
def _nothing_is_left(tmp_path_factory, monkeypatch):
    """Checks after every test that no child process, thread or temporary file is left."""
    folder = tmp_path_factory.mktemp("temporary")
    monkeypatch.setenv("TMPDIR", str(folder))
    monkeypatch.setattr(tempfile, "tempdir", str(folder))
    threads = set(threading.enumerate())
    before = _children()  # of other folders, perhaps
    yield
    end_fork_server()
    assert _children() <= before
    left = set(threading.enumerate()) - threads
    for thread in left:
        thread.join(timeout=30)  # one that is told to end, as rich's are, may still be doing so
    assert not [thread for thread in left if thread.is_alive()]
    with suppress(OSError):  # The user's runtime directory may stay, if it is empty.
        (folder / f"holon-{os.getuid()}").rmdir()
    assert list(folder.iterdir()) == []


@pytest.fixture(autouse=True)
def _own_imports_and_environment(tmp_path, monkeypatch):
    """Loading a flow file changes `sys.path` and `sys.modules`, and servers read variables."""
    monkeypatch.setattr(sys, "path", list(sys.path))
    for variable in VARIABLES.values():
        monkeypatch.delenv(variable, raising=False)
        monkeypatch.delenv(f"{variable}_FILE", raising=False)
    before = set(sys.modules)
    yield
    for name in sys.modules.keys() - before:
        file = getattr(sys.modules[name], "__dict__", {}).get("__file__")
        if str(file).startswith(str(tmp_path)):
            del sys.modules[name]


@pytest.fixture
def holon(tmp_path, monkeypatch):
    """Run a command line in this process, from a folder of its own."""
    monkeypatch.chdir(tmp_path)

    def run(*args, stdin=None):
        result = runner().invoke(cli, [str(arg) for arg in args], input=stdin)
        return Ended(result.exit_code, result.stdout, result.stderr)

    return run


@pytest.fixture
def environment():
    """The environment of a real `holon`: this repository's code, and no colours of the tester's."""
    kept = {k: v for k, v in os.environ.items() if not k.startswith(("PYTHON", "HOLON"))}
    return kept | {"PYTHONPATH": str(REPOSITORY)}


@pytest.fixture
def real_holon(tmp_path, environment):
    """Run a command line as a process of its own, from a folder of its own."""

    def run(*args, stdin=None, python_options=(), start=("-c", START)):
        ended = subprocess.run(
            [sys.executable, *python_options, *start, *map(str, args)],
            input=stdin,
            capture_output=True,
            text=True,
            cwd=tmp_path,
            env=environment,
            timeout=50,
            check=False,
        )
        return Ended(ended.returncode, ended.stdout, ended.stderr)

    return run


@pytest.fixture
def start_holon(tmp_path, environment):
    """Start a command in a process group of its own, as a shell does. All its processes are killed
    afterwards.
    """
    started = []

    def start(*args, executable_and_args=None, **options):
        process = subprocess.Popen(
            executable_and_args or [sys.executable, "-c", START, *map(str, args)],
            cwd=tmp_path,
            env=environment,
            start_new_session=True,
            text=True,
            **{"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, **options},
        )
        started.append(process)
        return process

    yield start
    for process in started:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        for stream in (process.stdout, process.stderr):
            if stream is not None:
                stream.close()


@pytest.fixture
def write(tmp_path):
    """Write a file into the command's folder; returns its name."""

    def write_file(name, text):
        (tmp_path / name).write_text(dedent(text))
        return name

    return write_file


@pytest.fixture
def flows_file(write):
    """A file with several flows."""
    return write(
        "several.py",
        """
        from holon_actors.flows import flow

        @flow(tags=("math",), pure=True)
        def add(x: int, y: int) -> int:
            '''Add two numbers.'''
            return x + y

        @flow
        def shout(text: str) -> str:
            return text.upper()

        @flow
        def fail(text: str) -> str:
            raise KeyError(text)

        @flow
        def rows() -> list[dict[str, int]]:
            return [{"a": 1, "b": 2}, {"a": 3}]

        @flow
        def greet(name: str = "you") -> str:
            return f"hello {name}"

        @flow
        async def wait_for_ever(value: int) -> int:
            import asyncio
            await asyncio.Event().wait()
            return value

        chain = shout | flow(lambda text: text + "!")
        """,
    )
