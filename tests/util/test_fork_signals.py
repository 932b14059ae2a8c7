"""A process that a flow forks does not inherit the handlers of a graceful shutdown."""

import signal
import subprocess
import sys

import pytest

PROGRAM = """
import asyncio, os, signal, time
from holon_actors.cli.interrupts import run_interruptible
from holon_actors.serving.lifecycle import wait_for_signal

def fork_and_terminate():
    child = os.fork()
    if child == 0:
        time.sleep(60)
        os._exit(0)
    os.kill(child, signal.SIGTERM)
    is_blocked = signal.SIGTERM in signal.pthread_sigmask(signal.SIG_BLOCK, [])
    print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), is_blocked, flush=True)

async def main():
    await asyncio.to_thread(fork_and_terminate)
    server = asyncio.create_task(wait_for_signal())
    await asyncio.sleep(0)
    fork_and_terminate()
    signal.raise_signal(signal.SIGTERM)
    await server

run_interruptible(main())
"""


@pytest.mark.system
def test_sigterm_ends_a_process_that_a_command_or_a_server_has_forked():
    done = subprocess.run([sys.executable, "-c", PROGRAM], capture_output=True, check=True)
    assert done.stdout.decode().splitlines() == [f"{-signal.SIGTERM} False"] * 2
