"""The example of an agent: over HTTP with several processes, and in a real browser."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress

import httpx
import pytest

from holon_actors import current_call, flow, flows
from holon_actors.durable import DurableEngine
from holon_actors.integrations.http import HttpServer
from tests.examples.pages import REPOSITORY, blocks
from tests.examples.shell import commands
from tests.support.ports import free_ports
from tests.support.type_check import type_check
from tests.viz.dashboard.browser import missing, opened

AGENT = REPOSITORY / "examples" / "agent"
CONVERSATION = [
    "Let me look up order 17 first.",
    "look_up: order 17 is a teapot for 24 euros",
    "I found it: order 17 is a teapot for 24 euros. A refund needs your approval.",
    "refund: order 17 is refunded",
    "The result is: order 17 is refunded. Thank you for your patience, and goodbye.",
]
# While the file "stall" exists, the model hangs in the middle of its last answer.
STALLING_MODEL = """
import os

TOKEN_S = 0
_generate = generate

async def generate(messages, info):
    async for part in _generate(messages, info):
        if part == "Thank " and os.path.exists("stall"):
            await asyncio.Event().wait()
        yield part
"""

needs_browser = pytest.mark.skipif(
    missing() is not None and os.environ.get("HOLON_REQUIRE_SERVICES") != "1",
    reason=missing() or "",
)


class Example:
    """A copy of the example, which the command of its README serves."""

    def __init__(self, directory):
        shutil.copytree(AGENT, directory / "examples" / "agent")
        with (directory / "examples" / "agent" / "model.py").open("a") as model:
            model.write(STALLING_MODEL)
        (port,) = free_ports(1)
        (block,) = re.findall(r"(?s)```console\n(.*?)```", (AGENT / "README.md").read_text())
        ((line, _),) = commands(block)
        self._arguments = shlex.split(line.replace(":3000", f":{port}"))[1:]
        self._directory = directory
        self.url = f"http://127.0.0.1:{port}"
        self.stall = directory / "stall"
        self.refunds = 0

    @contextmanager
    def served(self, *options):
        """Yield the server once it is ready, and then kill it."""
        with subprocess.Popen(
            [sys.executable, "-m", "holon_actors", *self._arguments, "--json", *options],
            cwd=self._directory,
            env=os.environ | {"PYTHONPATH": str(REPOSITORY)},
            stdout=subprocess.PIPE,
            text=True,
            process_group=0,
        ) as server:
            try:
                assert server.stdout.readline()
                yield server
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(server.pid, signal.SIGKILL)
            self.refunds += server.stdout.read().count("refunding")


@pytest.fixture
def example(tmp_path):
    return Example(tmp_path)


@pytest.mark.full
@pytest.mark.system
def test_it_is_typed_strictly():
    checked = type_check(AGENT / "agent.py", AGENT / "model.py")
    assert checked.returncode == 0, checked.stdout


@pytest.mark.full
@pytest.mark.system
def test_a_stream_continues_across_a_reload_of_several_processes(example):
    with (
        example.served("--processes=2", "--drain-timeout=1h") as server,
        httpx.Client(base_url=example.url, timeout=50, trust_env=False) as http,
    ):
        job = http.post("/agent", json="Please refund order 17").json()["id"]
        with http.stream("GET", f"/jobs/{job}/stream") as response:
            lines = []
            for line in response.iter_lines():
                lines.append(line)
                if '"question"' in line:
                    server.send_signal(signal.SIGHUP)
        assert "event: end" not in lines
        assert http.post("/agent/missing/approvals/1", json=True).status_code == 404
        assert http.post(f"/agent/{job}/approvals/1", json=False).json() is True
        while "event: end" not in lines:
            last = [line for line in lines if line.startswith("id: ")][-1].removeprefix("id: ")
            headers = {"Last-Event-ID": last, "Accept": "text/event-stream"}
            lines += http.get(f"/jobs/{job}/stream", headers=headers).text.splitlines()
    *outputs, end = (json.loads(line[6:]) for line in lines if line.startswith("data: "))
    last_answer = CONVERSATION[4].replace("order 17 is refunded", "the refund was not approved")
    text = "".join(each["value"] for each in outputs if isinstance(each["value"], str))
    assert text == CONVERSATION[0] + CONVERSATION[2] + last_answer
    assert (end, example.refunds) == ({"status": "done"}, 0)


@pytest.mark.full
@pytest.mark.services("browser")
@pytest.mark.timeout(300)
@needs_browser
async def test_the_page_has_the_right_text_once_after_a_kill_in_the_middle_of_an_answer(example):
    example.stall.touch()
    async with opened(expected="net::ERR_") as page:
        paragraphs, status = page.locator("#log p"), page.get_by_role("status")
        with example.served():
            await page.goto(example.url)
            await page.get_by_role("button", name="Send").click()
            await page.get_by_text("Allow refund of order 17?").wait_for()
            await page.reload()
            await page.get_by_role("button", name="Approve").click()
            await page.get_by_text("The result is: order 17 is refunded.").wait_for()
        await status.get_by_text("reconnecting").wait_for()
        example.stall.unlink()
        with example.served():
            await status.get_by_text("done").wait_for()
            assert await paragraphs.all_text_contents() == CONVERSATION
            await page.reload()
            await status.get_by_text("done").wait_for()
            assert await paragraphs.all_text_contents() == CONVERSATION
            assert await page.get_by_role("button", name="Approve").is_hidden()
    assert example.refunds == 1


@pytest.mark.full
@pytest.mark.services("browser")
@pytest.mark.timeout(300)
@needs_browser
async def test_the_page_continues_after_the_error_of_a_proxy_and_reports_a_missing_job(example):
    async with opened(expected="Failed to load resource") as page:
        with example.served():
            await page.route("**/stream?*", lambda route: route.fulfill(status=502), times=1)
            await page.goto(example.url)
            await page.get_by_role("button", name="Send").click()
            await page.get_by_role("button", name="Deny").click()
            await page.get_by_text("refund: the refund was not approved").wait_for()
            await page.goto(f"{example.url}/#missing")
            await page.get_by_text("there is no such job").wait_for()


@pytest.mark.full
@pytest.mark.services("browser")
@pytest.mark.timeout(300)
@needs_browser
async def test_the_script_of_the_manual_shows_the_last_attempt_as_text():
    @flow
    async def ask_model() -> None:
        flows.emit("<b>Green</b> ")
        if current_call().attempt == 1:
            raise ConnectionError
        flows.emit("tea.")

    name = "docs/how-to/streaming.md"
    (script,) = [b.text for b in blocks() if (b.page, b.language) == (name, "js")]
    answer = flow(flows.retry(ask_model, 2, delay=0), name="answer", durable=True)
    engine = DurableEngine(":memory:")
    async with (
        HttpServer(flows=[answer], store=engine) as server,
        opened(expected="status of 404") as page,
    ):
        job = await engine.submit(answer)
        await page.goto(f"{server.address}/healthz")
        await page.evaluate(f"id => {{ {script}; window.source = source; }}", job.id)
        await page.wait_for_function("source.readyState === EventSource.CLOSED")
        assert await page.locator("p").all_text_contents() == ["<b>Green</b> tea."]
