"""How `holon node` ends after signals."""

from __future__ import annotations

import asyncio
import json
import re
import signal
from pathlib import Path

import pytest

from tests.mesh.processes import holon, start_node
from tests.support.waiting import until
from tests.support.web import get

pytestmark = pytest.mark.system

WAITING = """
import asyncio
from pathlib import Path
from holon_actors import flow

@flow(idempotent=False)
async def wait(began: str) -> None:
    Path(began).touch()
    await asyncio.sleep(3600)

@flow(idempotent=False)
async def ignore(began: str) -> None:
    while True:
        try:
            await wait(began)
        except asyncio.CancelledError:
            pass
"""


async def test_the_first_signal_ends_readiness_and_the_second_skips_the_drain() -> None:
    node = await start_node(health=0, drain_delay="1h")
    assert await asyncio.to_thread(get, f"{node.health}/readyz") == (200, "ok\n")
    node.signal(signal.SIGTERM)
    async with asyncio.timeout(30):
        while await asyncio.to_thread(get, f"{node.health}/readyz") != (503, "draining\n"):
            pass
    assert await asyncio.to_thread(get, f"{node.health}/healthz") == (200, "ok\n")
    code, errors = await node.end()
    assert code == 128 + signal.SIGTERM
    assert "draining" in errors


@pytest.mark.matrix
@pytest.mark.parametrize("name", ["wait", "ignore"])
async def test_calls_that_do_not_end_are_cancelled_and_counted(tmp_path: Path, name: str) -> None:
    flows, began = tmp_path / "waiting.py", tmp_path / "began"
    flows.write_text(WAITING)
    node = await start_node(flows=flows, drain_timeout="100ms", log_format="json")
    calling = asyncio.ensure_future(
        holon("call", name, "--input", json.dumps(str(began)), "--on", node.address)
    )
    await until(began.exists)
    code, errors = await node.end()
    assert code == 1
    assert re.search(r'"message": "calls [^"]*cancelled[^"]*: 1"', errors)
    assert ("its cancellation" in errors) == (name == "ignore")
    assert await calling == (
        1,
        "",
        f"error: flow '{name}' may have run, and is not run again by itself\n",
    )
