"""examples/fastapi_orders.py, with the worker that its page starts."""

import os
import runpy
import subprocess
import sys
from pathlib import Path

import httpx
import pytest

from tests.examples.pages import REPOSITORY

pytestmark = pytest.mark.services("postgres")

COMMANDS = ["holon worker fastapi_orders.py --store $DATABASE_URL --concurrency 10"]


async def test_the_worker_rewards_each_order_once(postgres_url, monkeypatch):
    monkeypatch.setenv("DATABASE_URL", postgres_url)
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=os.pathsep)
    examples = REPOSITORY / "examples"
    shop = runpy.run_path(str(examples / "fastapi_orders.py"), run_name="fastapi_orders")
    web = httpx.AsyncClient(transport=httpx.ASGITransport(shop["app"]), base_url="http://127.0.0.1")

    async with shop["lifespan"](shop["app"]), shop["jobs"] as jobs, web:
        placed = [await web.post("/orders", params={"cents": 250}) for _ in range(20)]
        with subprocess.Popen(f"exec {COMMANDS[0]}", shell=True, cwd=examples) as worker:  # noqa: ASYNC220
            try:
                for response in placed:
                    await jobs.job(response.json()["job"])
            finally:
                worker.terminate()
        assert (await web.get("/points")).json() == 40
