"""HAProxy and nginx, with the settings that the manual gives for a rolling restart."""

from __future__ import annotations

import os
import re
import shutil
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

from tests.support.ports import is_listening
from tests.support.services.server import ServiceMissing, ServiceProcess, skip_or_fail

__all__ = ["running_balancer"]

_MANUAL = Path(__file__).parents[3] / "docs/how-to/load-balancers.md"
_FRONT_PORT = 8000  # in the manual
_NGINX_TEMPORARY = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")


class _Balancer(ServiceProcess):
    def __init__(self, directory: Path, command: list[str], port: int) -> None:
        super().__init__(directory, command)
        self._port = port

    def answers(self) -> bool:
        return is_listening(self._port)


@contextmanager
def running_balancer(
    name: str, directory: Path, ports: Mapping[int, int], changes: Mapping[str, str] | None = None
) -> Iterator[str]:
    """Run "haproxy" or "nginx", and yield its URL. `ports` replaces the ports of the manual, and
    `changes` some of its settings.
    """
    program = shutil.which(name, path=f"{os.environ['PATH']}:/usr/sbin")
    if program is None:
        skip_or_fail(ServiceMissing(f"{name} is not installed"))
    (settings,) = re.findall(rf"```{name}\n(.*?)```", _MANUAL.read_text(), re.DOTALL)
    settings = re.sub(r"\b80\d\d\b", lambda port: str(ports[int(port[0])]), settings)
    for old_setting, new_setting in (changes or {}).items():
        assert old_setting in settings
        settings = settings.replace(old_setting, new_setting)
    file = directory / f"{name}.conf"
    if name == "haproxy":
        file.write_text(f"global\n    maxconn 500\n{settings}")
        command = [program, "-db", "-f", str(file)]
    else:
        file.write_text(_wrap_for_nginx(settings, directory))
        command = [program, "-e", "stderr", "-c", str(file)]
    balancer = _Balancer(directory, command, ports[_FRONT_PORT])
    balancer.start()
    try:
        yield f"http://127.0.0.1:{ports[_FRONT_PORT]}"
    finally:
        balancer.stop()


def _wrap_for_nginx(settings: str, directory: Path) -> str:
    """Return a whole file for a single process that writes only to `directory`."""
    paths = "".join(f"{kind}_temp_path {directory}/{kind};" for kind in _NGINX_TEMPORARY)
    process = f"daemon off; master_process off; pid {directory}/nginx.pid; events {{}}"
    return f"{process}\nhttp {{ access_log off; {paths}\n{settings}}}"
