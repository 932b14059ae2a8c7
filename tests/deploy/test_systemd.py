"""The units are valid, and their settings are those of the commands."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from holon_actors.cli.options.params import DURATION
from tests.deploy.deployed import SYSTEMD, settings_of

UNITS = sorted(SYSTEMD.glob("*.service"))
each_unit = pytest.mark.parametrize("unit", UNITS, ids=lambda unit: unit.stem)


def settings_in(unit: Path) -> dict[str, str]:
    """Return the environment, also that of the file which the unit's first comment describes."""
    lines = r"^(?:Environment=|# +)(HOLON_\w+)=(.*)$"
    return dict(re.findall(lines, unit.read_text(), re.MULTILINE))


@each_unit
def test_systemd_accepts_it(unit: Path, tmp_path: Path) -> None:
    if shutil.which("systemd-analyze") is None:
        pytest.skip("takes systemd-analyze")
    copy = tmp_path / unit.name
    copy.write_text(unit.read_text().replace("/opt/holon/bin/holon", sys.executable))
    command = ["systemd-analyze", "verify", "--man=no", str(copy)]
    ended = subprocess.run(command, capture_output=True, text=True, timeout=50, check=False)
    assert (ended.returncode, ended.stderr) == (0, "")


@each_unit
def test_the_command_has_the_settings(unit: Path) -> None:
    (command,) = re.findall(r"^ExecStart=\S+/holon (\S+)", unit.read_text(), re.MULTILINE)
    flags = set(re.findall(r" (--[\w-]+)", unit.read_text()))
    assert settings_in(unit).keys() | flags <= settings_of(command).keys()


@each_unit
def test_a_drain_ends_before_systemd_kills_the_service(unit: Path) -> None:
    (stop_s,) = re.findall(r"^TimeoutStopSec=(\d+)$", unit.read_text(), re.MULTILINE)
    drain_s = DURATION.convert(settings_in(unit)["HOLON_DRAIN_TIMEOUT"], None, None)
    assert int(stop_s) >= drain_s + 10
