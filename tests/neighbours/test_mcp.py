"""MCP's client runs in task groups of anyio, so one task must both open and close it."""

import os
import signal
import sys
from contextlib import suppress

import pytest
from mcp import Client, StdioServerParameters

from holon_actors import Actor, ActorFailed, ActorSystem, Directive, handler
from tests.actors.kit import PATIENT, Heard


class Tools(Actor):
    def __init__(self, server_file):
        self.server = StdioServerParameters(command=sys.executable, args=[server_file])

    async def started(self):
        async with Client(self.server) as self.client:
            yield

    @handler
    async def get_server_pid(self) -> int:
        result = await self.client.call_tool("get_pid", {})
        return result.structured_content["result"]

    @handler
    def fail(self) -> None:
        raise ValueError("a bug")


@pytest.mark.parametrize("dispatcher", ["loop", "thread", "process"])
async def test_each_instance_of_an_actor_starts_and_stops_its_own_server(project, dispatcher):
    async with ActorSystem("agent", **PATIENT) as system:
        failures = Heard(system, ActorFailed)
        tools = system.spawn(Tools, str(project / "tool_server.py"), dispatcher=dispatcher)
        first_pid = await tools.ask(Tools.get_server_pid())
        assert await tools.ask(Tools.get_server_pid()) == first_pid
        tools.tell(Tools.fail())
        second_pid = await tools.ask(Tools.get_server_pid())
        assert not is_running(first_pid)
        tools.stop()
        await tools.wait_stopped()
        assert not is_running(second_pid)
    assert [str(failure.error) for failure in failures] == ["a bug"]


@pytest.mark.parametrize("dispatcher", ["loop", "thread", "process"])
async def test_an_actor_connects_again_after_its_server_was_killed(project, dispatcher):
    async with ActorSystem("agent", **PATIENT) as system:
        failures = Heard(system, ActorFailed)
        tools = system.spawn(Tools, str(project / "tool_server.py"), dispatcher=dispatcher)
        first_pid = await tools.ask(Tools.get_server_pid())
        os.kill(first_pid, signal.SIGKILL)
        with suppress(Exception):  # The client may notice the loss only at its next call.
            await tools.ask(Tools.get_server_pid())
        second_pid = await tools.ask(Tools.get_server_pid())
        assert second_pid != first_pid
        assert is_running(second_pid)
        assert [failure.directive for failure in failures] == [Directive.RESTART]
    assert not is_running(second_pid)


def is_running(pid):
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True
