"""Commands of clusters in processes of their own."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from typing import Any

from tests.mesh.processes import START
from tests.support.last_release import THIS_VERSION, Release

__all__ = ["Started"]


class Started:
    """A command that runs until it is ended, and the line that it has printed at its start."""

    def __init__(self, *args: str, version: Release = THIS_VERSION) -> None:
        kept = {name: value for name, value in os.environ.items() if not name.startswith("HOLON")}
        self.process = subprocess.Popen(
            [sys.executable, "-P", "-c", START, *args, "--json"],
            env=kept | {"PYTHONPATH": version.environment["PYTHONPATH"]},
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        assert self.process.stdout is not None
        line = self.process.stdout.readline()
        assert line, self.process.communicate()[1]
        self.said: dict[str, Any] = json.loads(line)

    def end(self) -> tuple[int, str]:
        """Let the command drain. Returns its exit code, and what it wrote to stderr."""
        self.process.send_signal(signal.SIGTERM)
        _, errors = self.process.communicate()
        return self.process.returncode, errors
