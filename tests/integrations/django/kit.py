"""Runs Django projects in processes of their own: Django cannot be undone once it is set up."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path

import pytest

from tests.testing.kit import interpreter

LEDGER = Path(__file__).with_name("project")

_POSTGRES = pytest.mark.services("postgres")
each_django_and_database = pytest.mark.parametrize(
    ("django", "store_url"),
    [
        ("installed", "sqlite"),
        pytest.param("installed", "postgres", marks=_POSTGRES),
        pytest.param("6", "postgres", marks=_POSTGRES),
    ],
    indirect=["store_url"],
)


@cache
def python_with(django: str) -> str:
    """Return a Python with the "installed" Django, or with "6". Skips the test if there is none."""
    return interpreter("3.12", "django.tasks, pytest_django") if django == "6" else sys.executable


class Project:
    """The commands of a project, with some environment variables."""

    def __init__(self, directory: Path, django: str = "installed", **variables: str) -> None:
        self._python = python_with(django)
        variables["PYTEST_DISABLE_PLUGIN_AUTOLOAD"] = "1"
        self._options = {"cwd": directory, "env": os.environ | variables, "text": True}

    @classmethod
    def ledger(cls, database: str, django: str = "installed") -> Project:
        return cls(LEDGER, django, LEDGER_DATABASE=database, DJANGO_SETTINGS_MODULE="settings")

    @contextmanager
    def running(self, *arguments: object, **options) -> Iterator[subprocess.Popen[str]]:
        """Run Python during the block, and then kill it with its children."""
        command = [self._python, *map(str, arguments)]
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
