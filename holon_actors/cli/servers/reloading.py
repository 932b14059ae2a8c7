"""Restarts a server whenever a Python file beside its flows changes: for development.

The server runs in a child process with the same command line. If the flows cannot be loaded, the
error is shown and the old server goes on.

A server *drains* before it exits: it lets the calls in flight finish, for at most its drain
timeout.
"""

import asyncio
import os
import secrets
import signal
import sys
from asyncio.subprocess import DEVNULL
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, closing
from itertools import chain
from pathlib import Path

from holon_actors.cli.errors import Interrupted
from holon_actors.cli.interrupts import run_interruptible
from holon_actors.cli.options.durable import hide_store
from holon_actors.cli.servers.logs import notice
from holon_actors.cli.servers.process_watch import ProcessWatch, send_signal
from holon_actors.serving.shield import whole
from holon_actors.typed_values.setting_checks import require_posix

POLL_S = 0.3
BRIEF_DRAIN_S = 3.0
# A server is killed if it is blocked for this much longer than its drain timeout.
_BLOCKED_S = 2.0
HOLON = sys.executable, "-m", "holon_actors.cli"
_CHECK_VARIABLE = "HOLON_LOAD_CHECK"
FileVersions = frozenset[tuple[Path, int, int]]  # the path, time of change and inode of each file


def serve_again(
    command: str,
    directories: Sequence[Path],
    check: Sequence[str],
    *,
    drain_s: float | None,
    dashboard: int | None = None,
) -> None:
    """Run the server of a command, and a new one after each change in `directories`, until a signal
    comes. `check` has the arguments of a command that succeeds if the flows can be loaded. Each
    server gets the port `dashboard`, so that an open page reconnects. `drain_s` is the drain
    timeout, if the user has set one.
    """
    require_posix("--reload")
    arguments = _without_reload(command, sys.argv[1:])
    # The option is added last, so that it overrides the user's own `--dashboard`.
    if dashboard is not None:
        end = arguments.index("--") if "--" in arguments else len(arguments)
        arguments.insert(end, f"--dashboard={dashboard}")
        _keep_dashboard_token()
    # With the usual drain timeout, an open stream would delay each restart by half a minute.
    if drain_s is None:
        drain_s = BRIEF_DRAIN_S
        os.environ["HOLON_DRAIN_TIMEOUT"] = f"{drain_s:g}s"
    # The server gets no SIGHUP when the terminal closes, and would keep its ports. So stop it.
    if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:  # not under `nohup`
        signal.signal(signal.SIGHUP, lambda *_: signal.raise_signal(signal.SIGTERM))
    try:
        run_interruptible(_serve_again(arguments, directories, check, drain_s), "")
    except Interrupted:
        return  # the child has drained


def _keep_dashboard_token() -> None:
    from holon_actors.viz.dashboard.guards import ACCESS_VARIABLE  # noqa: PLC0415  # slow to import

    os.environ[ACCESS_VARIABLE] = secrets.token_urlsafe()


def is_load_check() -> bool:
    """Return whether this process is the `check` of `serve_again`, and should only load flows."""
    return os.environ.pop(_CHECK_VARIABLE, None) is not None


def directories_of(target: str | None, packages: Sequence[str] = ()) -> list[Path]:
    """Return the directories to watch: that of `FILE[:FLOW]`, and the current one for a module."""
    files = [] if target is None else [Path(target.partition(":")[0])]
    directories = [file.parent if file.suffix == ".py" else Path() for file in files]
    return [*directories, Path()] if packages else directories


async def _serve_again(
    arguments: list[str], directories: Sequence[Path], check: Sequence[str], drain_s: float
) -> None:
    """Run a server, and replace it whenever files have changed and the flows can be loaded."""
    last_versions = _file_versions(directories)
    while True:
        async with _server(arguments, drain_s):
            changed: list[str] = []
            while not (changed and await _can_load(check)):
                await asyncio.sleep(POLL_S)
                versions = _file_versions(directories)
                changed = sorted({path.name for path, *_ in versions ^ last_versions})
                last_versions = versions
            notice(f"{', '.join(changed)} changed: restarting")


def _without_reload(command: str, arguments: list[str]) -> list[str]:
    """Return the arguments of a server that does not reload, even if `--config` enables it."""
    options_start = arguments.index(command) + 1
    rest = [argument for argument in arguments[options_start:] if argument != "--reload"]
    return [*arguments[:options_start], "--no-reload", *rest]


@asynccontextmanager
async def _server(arguments: list[str], drain_s: float) -> AsyncIterator[None]:
    """Run a server during the block. It is watched only while it stops: until then, it may be
    waiting in a debugger.
    """
    safe_arguments, environment = hide_store(arguments)
    with closing(ProcessWatch(drain_s + _BLOCKED_S)) as watch:
        # The server gets its own process group, so that Ctrl-C reaches only this process. Otherwise
        # the server would get two signals.
        child = await asyncio.create_subprocess_exec(
            *HOLON,
            *safe_arguments,
            env=environment | watch.environment,
            pass_fds=watch.write_ends,
            process_group=0,
        )
        try:
            yield
        finally:
            send_signal(child, signal.SIGTERM)
            watch.watchdog.expect_exit(drain_s, is_final=True)
            await whole(watch.run(child))


async def _can_load(check: Sequence[str]) -> bool:
    """Load the flows in a process of their own. It writes an error to stderr."""
    safe_arguments, environment = hide_store(check)
    environment[_CHECK_VARIABLE] = "1"
    process = await asyncio.create_subprocess_exec(
        *HOLON, *safe_arguments, env=environment, stdout=DEVNULL
    )
    try:
        return await process.wait() == 0
    finally:
        if process.returncode is None:  # a signal has come during a slow import
            process.kill()
            await process.wait()


def _file_versions(roots: Sequence[Path]) -> FileVersions:
    """Return the Python files in and below directories, with the times of their last change.
    Leaves out virtual environments.
    """
    versions = set()
    for parent, directories, names in chain.from_iterable(map(os.walk, roots)):
        directories[:] = [name for name in directories if name != "__pycache__" and name[0] != "."]
        if "pyvenv.cfg" in names:
            directories.clear()
            continue
        for path in (Path(parent, name) for name in names if name.endswith(".py")):
            try:
                state = path.stat()
            except OSError:
                continue  # editors remove a file, and put another one in its place
            versions.add((path, state.st_mtime_ns, state.st_ino))
    return frozenset(versions)
