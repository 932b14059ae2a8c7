"""A real PostgreSQL, and a real PgBouncer in transaction mode: Debian's, or those on the PATH."""

from __future__ import annotations

import itertools
import os
import pwd
import re
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import psutil
import psycopg

from tests.support.services.server import END_S, ServiceMissing, ServiceProcess, kept_port

__all__ = ["PASSWORD", "PgBouncer", "PostgresServer", "running_pgbouncer", "running_postgres"]

USER = "holon"
PASSWORD = "pw-7f3a9c"  # tests check that no message has it


class _Server(ServiceProcess):
    """Both programs refuse to run as root, so root runs them as the user "nobody"."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, [])
        self.port = kept_port(self)
        self.address = f"127.0.0.1:{self.port}"
        self.url = self.url_of("postgres")
        self.spawn_options = {"cwd": folder}
        if os.geteuid() == 0:
            user = pwd.getpwnam("nobody")
            os.chown(folder, user.pw_uid, user.pw_gid)
            self.spawn_options |= {"user": user.pw_uid, "group": user.pw_gid, "extra_groups": []}

    def url_of(self, database: str) -> str:
        """Return the URL of a database, with the password."""
        return f"postgresql://{USER}:{PASSWORD}@{self.address}/{database}"

    def answers(self) -> bool:
        """See `ServiceProcess`."""
        try:
            psycopg.connect(self.url, connect_timeout=5).close()
        except psycopg.OperationalError:
            return False
        return True

    def _write(self, name: str, text: str) -> Path:
        path = self.folder / name
        path.write_text(text)
        path.chmod(0o644)
        return path


class PostgresServer(_Server):
    """A server with one superuser. `settings` are such as "fsync=off". The user "nobody" has to be
    able to reach `folder`.
    """

    def __init__(self, folder: Path, *settings: str) -> None:
        super().__init__(folder)
        postgres = _program("postgres", "postgresql")
        self.programs = postgres.parent
        data = folder / "data"
        fixed = ("listen_addresses=127.0.0.1", "unix_socket_directories=", "shared_buffers=64MB")
        self._command = [str(postgres), "-D", str(data), "-p", str(self.port)]
        self._command += [word for setting in (*fixed, *settings) for word in ("-c", setting)]
        self._numbers = itertools.count(1)
        self._frozen: list[psutil.Process] = []

    def make_files(self) -> None:
        """Make the server's files if it has none."""
        data = self.folder / "data"
        if not data.exists():
            initdb = [self.programs / "initdb", "-D", data, "-U", USER, "-A", "scram-sha-256", "-N"]
            initdb += ["--pwfile", self._write("password", PASSWORD), "-E", "UTF8", "--locale=C"]
            made = subprocess.run(initdb, capture_output=True, text=True, **self.spawn_options)
            if made.returncode:
                raise RuntimeError(f"initdb failed:\n{made.stderr}")

    def start(self) -> None:
        """Start the server, and wait until it answers."""
        self.make_files()
        super().start()

    def sql(self, statement: str, url: str | None = None) -> list[Any]:
        """Run a statement on a new connection, and return its rows."""
        with psycopg.connect(url or self.url, autocommit=True) as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else []

    def new_database(self) -> str:
        """Create an empty database, and return its URL."""
        name = f"test_{next(self._numbers)}"
        self.sql(f"CREATE DATABASE {name}")
        return self.url_of(name)

    def become_copy_of(self, original: PostgresServer, *, is_standby: bool) -> None:
        """Replace all data by a physical copy of another server."""
        self.stop()
        shutil.rmtree(self.folder / "data")
        command = [self.programs / "pg_basebackup", "-d", original.url, "-D", self.folder / "data"]
        command += ["-c", "fast", "--no-sync", *["-R"] * is_standby]
        subprocess.run(command, check=True, **self.spawn_options)
        self.start()

    def ensure_running(self) -> None:
        """Undo `freeze`, `stop` and `kill`."""
        self.thaw()
        if self.process is None or self.process.poll() is not None:
            self.start()

    def stop(self) -> None:
        """Shut down, and end all connections."""
        self.thaw()
        if self.process is not None and self.process.poll() is None:
            self.process.send_signal(signal.SIGINT)  # SIGTERM would wait for the clients
            with suppress(subprocess.TimeoutExpired):
                self.process.wait(END_S)
            self.kill()

    def restart(self) -> None:
        """Shut down, and start again."""
        self.stop()
        self.start()

    def kill(self) -> None:
        """End all processes of the server, as a crash does."""
        self.freeze()
        killed, self._frozen = self._frozen, []
        for process in killed:
            with suppress(psutil.NoSuchProcess):
                process.kill()
        super().kill()
        while any(map(_is_alive, killed)):  # they hold the shared memory, which prevents a start
            time.sleep(0.01)

    def freeze(self) -> None:
        """Suspend all processes of the server. Its connections stay open."""
        if self.process is None or self.process.poll() is not None:
            return
        main = psutil.Process(self.process.pid)
        main.suspend()
        while _is_alive(main) and main.status() != psutil.STATUS_STOPPED:  # it may still fork
            time.sleep(0.001)
        self._frozen = [main, *main.children()]
        for process in self._frozen:
            with suppress(psutil.NoSuchProcess):
                process.suspend()

    def thaw(self) -> None:
        """Resume the server, if it is suspended."""
        while self._frozen:
            with suppress(psutil.NoSuchProcess):
                self._frozen.pop().resume()


class PgBouncer(_Server):
    """A pooler in transaction mode for all databases of `server`, with two connections to each."""

    def __init__(self, folder: Path, server: PostgresServer) -> None:
        super().__init__(folder)
        users = self._write("users", f'"{USER}" "{PASSWORD}"\n')
        settings = self._write(
            "pgbouncer.ini",
            f"[databases]\n* = host=127.0.0.1 port={server.port}\n"
            f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {self.port}\nunix_socket_dir =\n"
            f"auth_type = scram-sha-256\nauth_file = {users}\nadmin_users = {USER}\n"
            "pool_mode = transaction\ndefault_pool_size = 2\nserver_round_robin = 1\n",
        )
        self._command = [str(_program("pgbouncer", "pgbouncer")), str(settings)]

    def move_to(self, server: PostgresServer) -> None:
        """Lead to another server, while the clients stay connected."""
        path = self.folder / "pgbouncer.ini"
        path.write_text(re.sub(r" port=\d+", f" port={server.port}", path.read_text()))
        for command in ("RELOAD", "WAIT_CLOSE"):
            server.sql(command, self.url_of("pgbouncer"))

    def stop(self) -> None:
        """End the pooler. Newer versions would wait for their clients after SIGTERM."""
        self.kill()


@contextmanager
def running_postgres(*settings: str) -> Iterator[PostgresServer]:
    """Run a server in a temporary directory. Raises `ServiceMissing`."""
    yield from _running(PostgresServer, *settings)


@contextmanager
def running_pgbouncer(server: PostgresServer) -> Iterator[PgBouncer]:
    """Run a pooler in a temporary directory. Raises `ServiceMissing`."""
    yield from _running(PgBouncer, server)


def _running(kind: Any, *arguments: Any) -> Iterator[Any]:
    with tempfile.TemporaryDirectory() as folder:  # only their owner can reach those of pytest
        server = kind(Path(folder), *arguments)
        try:
            server.start()
            yield server
        finally:
            server.stop()


def _is_alive(process: psutil.Process) -> bool:
    try:
        return process.status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


def _program(name: str, package: str) -> Path:
    of_debian = sorted(map(str, Path("/usr/lib/postgresql").glob("*/bin")), reverse=True)
    found = shutil.which(name, path=os.pathsep.join([*os.get_exec_path(), *of_debian, "/usr/sbin"]))
    if found is None:
        raise ServiceMissing(f"{name} is missing: install the package {package}")
    return Path(found).resolve()
