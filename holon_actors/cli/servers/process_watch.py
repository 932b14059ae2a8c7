"""Watches a process of `holon serve --processes` or `--reload`, and kills it if it is blocked.

This is the I/O around `heartbeat.ProcessWatchdog`: it reads the process's reports, carries out the
verdict, and logs the stacks of a blocked process.

A process is *blocked* while its event loop stands still. If it runs durable jobs it holds a *lease*
on them, which keeps other engines from taking them over.
"""

import asyncio
import logging
import os
import signal
from asyncio.subprocess import Process
from contextlib import suppress
from functools import partial

from holon_actors.actors.process.stack_dumps import StackDumps
from holon_actors.cli.servers import heartbeat
from holon_actors.cli.servers.heartbeat import CHECK_S, ProcessWatchdog, Verdict

_PIPE_BYTES = 1 << 20  # more than a pipe holds, so that no line is read in parts
_STACKS_MAX = 10  # how many different stacks of other threads are logged

_log = logging.getLogger("holon_actors")


def send_signal(process: Process, number: int) -> None:
    """Send a signal to a process, unless it has exited."""
    # Not `Process.send_signal`: it reaps a process that has just exited, and asyncio then reports
    # the exit code 255.
    if process.returncode is None:
        with suppress(ProcessLookupError):
            os.kill(process.pid, number)


class ProcessWatch:
    """The supervisor's end of the pipes of `heartbeat.py`. Raises `OSError`."""

    def __init__(self, timeout_s: float) -> None:
        self.watchdog = ProcessWatchdog(timeout_s=timeout_s)
        # A process is spared if it is blocked, but is not killed because it holds a lease.
        self.exited_or_spared = asyncio.Event()
        self._reports, write_end = os.pipe()
        os.set_blocking(self._reports, False)
        os.set_blocking(write_end, False)
        self._stacks = StackDumps(asyncio.get_running_loop())
        self.write_ends = write_end, self._stacks.write_end  # the process inherits these

    @property
    def environment(self) -> dict[str, str]:
        """The variable in which the process finds `write_ends`."""
        return {heartbeat.VARIABLE: ",".join(map(str, self.write_ends))}

    def close(self) -> None:
        """Close the pipes."""
        self._stacks.close()
        for descriptor in (self._reports, *self.write_ends):
            os.close(descriptor)

    async def run(self, process: Process) -> None:
        """Watch a process until it has exited."""
        while process.returncode is None:
            with suppress(TimeoutError):
                async with asyncio.timeout(CHECK_S):
                    await process.wait()
                break
            verdict = self._check()
            if verdict is Verdict.KEEP:
                self.exited_or_spared.clear()
            elif verdict is Verdict.SPARE:
                await self._spare(process)
            else:
                await self._kill(process, verdict)
        self.exited_or_spared.set()

    def _check(self) -> Verdict:
        """Pass the new reports of the process to the watchdog, and return its verdict."""
        reports = b""
        with suppress(BlockingIOError):
            reports = os.read(self._reports, _PIPE_BYTES)
        for line in reports.splitlines():
            match line.split():
                case [b"alive"]:
                    self.watchdog.note_heartbeat()
                case [b"closing"]:
                    self.watchdog.note_closing()
                case [b"lease", lease_s, renewed_for_s]:
                    self.watchdog.note_lease(float(lease_s), float(renewed_for_s))
        return self.watchdog.check(asyncio.get_running_loop().time())

    async def _spare(self, process: Process) -> None:
        """Warn, once, of a blocked process that is not killed because it holds a lease."""
        if not self.exited_or_spared.is_set():
            self.exited_or_spared.set()
            _log.warning(
                "process %d has been blocked for %.0f s: it runs jobs, and is replaced once its"
                " lease is no longer renewed\n%s",
                process.pid,
                self.watchdog.silent_s,
                await self._loop_stack(process),
            )

    async def _kill(self, process: Process, verdict: Verdict) -> None:
        """Log the stacks of a process and kill it, unless it recovers meanwhile."""
        stacks = await self._loop_stack(process)
        if self._check() is not verdict or process.returncode is not None:
            return  # the process has recovered or exited meanwhile
        # All stacks are read only now that the process will be killed, because reading the stack of
        # a running thread may crash it.
        threads = await self._stacks.dump(partial(send_signal, process, heartbeat.ALL_STACKS))
        stacks = "\n".join([stacks, *_other_stacks(threads)])
        if verdict is Verdict.KILL_BLOCKED:
            text = "process %d has been blocked for %.0f s, and is killed\n%s"
            _log.error(text, process.pid, self.watchdog.silent_s, stacks)
        else:
            _log.error("process %d did not end in time, and is killed\n%s", process.pid, stacks)
        if process.returncode is None:
            with suppress(ProcessLookupError, PermissionError):
                # Kill the whole group, including any program that the process is waiting for.
                os.killpg(process.pid, signal.SIGKILL)
        await process.wait()

    async def _loop_stack(self, process: Process) -> str:
        stack = await self._stacks.dump(partial(send_signal, process, heartbeat.LOOP_STACK))
        return stack.strip() or "no stack: the process is stopped, or waits in the kernel"


def _other_stacks(dump: str) -> list[str]:
    """Return the stacks of the threads beside the event loop's, and equal ones only once."""
    by_frames = {
        stack.partition("\n")[2]: stack
        for stack in dump.strip().split("\n\n")
        if stack.startswith("Thread") and heartbeat.__file__ not in stack
    }
    return list(by_frames.values())[:_STACKS_MAX]
