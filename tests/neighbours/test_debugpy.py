"""debugpy stops in a process actor. The test plays an editor, with the Debug Adapter Protocol."""

import asyncio
import itertools
import json
import sys
from contextlib import closing

from tests.support.ports import free_ports


class Session:
    """The connection to the debugger of one process."""

    def __init__(self, reader, writer):
        self._reader = reader
        self._writer = writer
        self._numbers = itertools.count(1)

    def send(self, command, **arguments):
        request = {"type": "request", "command": command, "arguments": arguments}
        body = json.dumps(request | {"seq": next(self._numbers)}).encode()
        self._writer.write(b"Content-Length: %d\r\n\r\n%b" % (len(body), body))

    async def receive(self):
        """Return the name and the body of the next event or response."""
        try:
            header = await self._reader.readuntil(b"\r\n\r\n")
        except asyncio.IncompleteReadError, ConnectionError:
            return "terminated", None
        message = json.loads(await self._reader.readexactly(int(header.split()[1])))
        return message.get("event") or message["command"], message.get("body")

    def close(self):
        self._writer.close()


async def connect(port):
    while True:
        try:
            return Session(*await asyncio.open_connection("127.0.0.1", port))
        except ConnectionRefusedError:
            await asyncio.sleep(0.1)


async def debug(port, configuration, breakpoints, amounts):
    """Follow a process and its children. At each stop, add the variable `amount` to `amounts`."""
    async with asyncio.TaskGroup() as children:
        with closing(await connect(port)) as session:
            session.send("initialize", adapterID="test", pathFormat="path", linesStartAt1=True)
            while True:
                name, body = await session.receive()
                match name:
                    case "initialize":
                        session.send("attach", **configuration)
                    case "initialized":
                        session.send("setBreakpoints", **breakpoints)
                        session.send("configurationDone")
                    case "debugpyAttach":
                        children.create_task(debug(port, body, breakpoints, amounts))
                    case "stopped":
                        thread_id = body["threadId"]
                        session.send("stackTrace", threadId=thread_id)
                    case "stackTrace":
                        frame_id = body["stackFrames"][0]["id"]
                        session.send("evaluate", expression="amount", frameId=frame_id)
                    case "evaluate":
                        amounts.append(body["result"])
                        session.send("continue", threadId=thread_id)
                    case "terminated":
                        return


async def test_a_breakpoint_in_a_process_actor_shows_its_variables(project):
    source = project / "meters.py"
    line = source.read_text().splitlines().index("        return self.total") + 1
    breakpoints = {"source": {"path": str(source)}, "breakpoints": [{"line": line}]}
    (port,) = free_ports(1)
    debugger = "-m", "debugpy", "--listen", f"127.0.0.1:{port}", "--wait-for-client"
    process = await asyncio.create_subprocess_exec(
        sys.executable,
        *debugger,
        "in_processes.py",
        "--dry-run",
        cwd=project,
        stdout=asyncio.subprocess.PIPE,
    )
    amounts = []
    try:
        async with asyncio.timeout(120):
            await debug(port, {"subProcess": True}, breakpoints, amounts)
            printed, _ = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
    assert amounts == ["7"]
    assert (process.returncode, printed) == (0, b"7 --dry-run --dry-run\n")
