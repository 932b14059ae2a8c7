"""The shop of examples/orders, while its parts are killed."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.services.kafka import KafkaBroker
from tests.support.services.redis import RedisServer
from tests.support.services.server import ServiceMissing, skip_or_fail

EXAMPLE = Path(__file__).parents[2] / "examples" / "orders"


@pytest.mark.timeout(300)
def test_every_order_gets_its_receipt_though_parts_are_killed(tmp_path: Path) -> None:
    folders = [tmp_path / name for name in ("redis", "kafka")]
    for folder in folders:
        folder.mkdir()
    try:
        servers = RedisServer(folders[0]), KafkaBroker(folders[1])
    except ServiceMissing as error:
        skip_or_fail(error)
    redis, kafka = servers
    places = {"HOLON_REDIS_URL": redis.url, "HOLON_KAFKA_BOOTSTRAP": kafka.address}
    environment = {**os.environ, **places, "TMPDIR": str(tmp_path)}
    command = [sys.executable, str(EXAMPLE / "run.py"), "60"]
    try:
        for server in servers:
            server.start()
        with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True) as shop:
            killer = [sys.executable, str(EXAMPLE / "kill.py"), "3"]
            assert shop.stdout is not None
            assert shop.stdout.readline() == "the shop is open\n"
            subprocess.run(killer, env=environment, check=True, capture_output=True)
            out, _ = shop.communicate()
    finally:
        for server in servers:
            server.stop()
    assert shop.returncode == 0
    assert re.search(r"^60 orders, 60 receipts", out, re.MULTILINE)
