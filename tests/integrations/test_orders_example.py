"""The shop of examples/orders, while its parts are killed."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psutil
import pytest

from tests.support.services.kafka import KafkaBroker
from tests.support.services.redis import RedisServer
from tests.support.services.server import ServiceMissing, skip_or_fail

EXAMPLE = Path(__file__).parents[2] / "examples" / "orders"

pytestmark = [pytest.mark.services("kafka"), pytest.mark.timeout(300), pytest.mark.full]


@pytest.fixture
def environment(tmp_path: Path) -> Iterator[dict[str, str]]:
    folders = [tmp_path / name for name in ("redis", "kafka")]
    for folder in folders:
        folder.mkdir()
    try:
        servers = RedisServer(folders[0]), KafkaBroker(folders[1])
    except ServiceMissing as error:
        skip_or_fail(error)
    redis, kafka = servers
    places = {"HOLON_REDIS_URL": redis.url, "HOLON_KAFKA_BOOTSTRAP": kafka.address}
    try:
        for server in servers:
            server.start()
        yield {**os.environ, **places, "TMPDIR": str(tmp_path)}
    finally:
        for server in servers:
            server.stop()


@contextmanager
def running(
    name: str, count: int, environment: dict[str, str], first: str
) -> Iterator[subprocess.Popen[str]]:
    """Yield a program of the example once it has printed its first line."""
    command = [sys.executable, str(EXAMPLE / name), str(count)]
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            assert process.stdout.readline() == f"{first}\n"
            yield process
        finally:
            process.terminate()


def test_every_order_gets_its_receipt_though_parts_are_killed_and_sigterm_leaves_no_part(
    environment: dict[str, str],
) -> None:
    with (
        running("kill.py", 3, environment, "waiting for the shop") as killer,
        running("run.py", 60, environment, "the shop is open") as shop,
    ):
        out, _ = shop.communicate()
        killer.communicate()
    assert (shop.returncode, killer.returncode) == (0, 0)
    assert re.search(r"^60 orders, 60 receipts", out, re.MULTILINE)

    with (
        running("kill.py", 0, environment, "waiting for the shop") as killer,
        running("run.py", 10_000, environment, "the shop is open") as shop,
    ):
        killer.communicate()
        parts = psutil.Process(shop.pid).children()
    assert parts
    assert not [part for part in parts if part.is_running()]
    assert not list(Path(environment["TMPDIR"]).glob("holon-orders-*.json"))
