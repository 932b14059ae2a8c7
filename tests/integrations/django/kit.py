"""Runs Django projects in processes of their own: Django cannot be undone once it is set up."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

LEDGER = Path(__file__).with_name("project")

_POSTGRES = pytest.mark.services("postgres")
each_django_and_database = pytest.mark.parametrize(
    ("django", "store_url"),
    [
        ("installed", "sqlite"),
        pytest.param("installed", "postgres", marks=_POSTGRES),
        pytest.param("5.2", "postgres", marks=_POSTGRES),
    ],
    indirect=["store_url"],
)


class Project:
    """The commands of a project, with some environment variables."""

    def __init__(self, directory: Path, django: str = "installed", **variables: str) -> None:
        if django != "installed":
            packages = Path(__file__).parents[3] / ".venv-django" / django
            if not packages.exists():
                pytest.skip(f"`.ci/run services postgres` installs Django {django}")
            variables["PYTHONPATH"] = str(packages)
        variables["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
        self._options = {"cwd": directory, "env": os.environ | variables, "text": True}

    @classmethod
    def ledger(cls, database: str, django: str = "installed") -> Project:
        return cls(LEDGER, django, LEDGER_DATABASE=database, DJANGO_SETTINGS_MODULE="settings")

    @contextmanager
    def running(self, *arguments: object, **options) -> Iterator[subprocess.Popen[str]]:
        """Run Python during the block, and then kill it with its children."""
        command = [sys.executable, *map(str, arguments)]
        with subprocess.Popen(command, process_group=0, **self._options, **options) as process:
            try:
                yield process
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)

    def run(self, *arguments: object) -> str:
        with self.running(*arguments, stdout=subprocess.PIPE, stderr=subprocess.STDOUT) as process:
            printed, _ = process.communicate()
        assert process.returncode == 0, printed
        return printed

    def run_tests(self, file: str, *, with_plugins: bool = False) -> None:
        """Run tests, which have to pass."""
        plugins = ["-p", "django", "-p", "holon"] if with_plugins else []
        self.run("-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider", *plugins, file)
