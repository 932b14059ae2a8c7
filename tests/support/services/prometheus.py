"""A real Prometheus, which scrapes the addresses that it is given."""

from __future__ import annotations

import json
import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from tests.support import web
from tests.support.services.server import ServiceMissing, ServiceProcess, kept_port

__all__ = ["PrometheusServer", "prometheus_program"]

_INSTALLED = Path(__file__).parents[3] / ".venv-prometheus/bin"


class PrometheusServer(ServiceProcess):
    """Scrapes `/metrics` at each of `targets`, which are HOST:PORT, every second."""

    def __init__(self, folder: Path, targets: Sequence[str]) -> None:
        self.address = f"127.0.0.1:{kept_port(self)}"
        job = {"job_name": "holon", "static_configs": [{"targets": list(targets)}]}
        settings = folder / "prometheus.yml"
        settings.write_text(
            json.dumps({"global": {"scrape_interval": "1s"}, "scrape_configs": [job]})
        )
        options = (
            f"--config.file={settings}",
            f"--storage.tsdb.path={folder / 'data'}",
            f"--web.listen-address={self.address}",
        )
        super().__init__(folder, [prometheus_program(), *options])

    def answers(self) -> bool:
        """See `ServiceProcess`."""
        try:
            return web.get(f"http://{self.address}/-/ready")[0] == 200
        except OSError:
            return False

    def query(self, expression: str) -> list[dict[str, Any]]:
        """Return the series of an instant query. Fails if Prometheus rejects it."""
        query = urlencode({"query": expression})
        status, text = web.get(f"http://{self.address}/api/v1/query?{query}")
        assert status == 200, f"{expression}: {text}"
        return list(json.loads(text)["data"]["result"])


def prometheus_program(name: str = "prometheus") -> str:
    """Return the path of the server, or of `promtool`. Raises `ServiceMissing`."""
    found = shutil.which(name, path=_INSTALLED) or shutil.which(name)
    if found is None:
        raise ServiceMissing(f"{name} is not installed: .ci/run services prometheus")
    return found
