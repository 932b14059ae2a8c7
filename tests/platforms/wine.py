"""Runs the smoke test with a Python for Windows under Wine. Its arguments go to pytest.

Wine shows that imports and logic work. It proves little about file locks or a real console.
"""

import os
import subprocess
import sys
from pathlib import Path

from tests.support.services.postgres import running_postgres

REPOSITORY = Path(__file__).parents[2]
HOME = REPOSITORY / ".venv-windows"
PYTHON = HOME / "python"
PREFIX = HOME / "wine"
VERSION = "3.14"
# Wine would offer to download the first two, and its debugger would keep a crashed process alive.
DISABLED = "mscoree,mshtml,winedbg.exe"
WINE = {"WINEPREFIX": str(PREFIX), "WINEDEBUG": "-all", "WINEDLLOVERRIDES": f"{DISABLED}="}


def run(*command):
    subprocess.run(command, check=True, cwd=REPOSITORY, env=os.environ | WINE)


def install_python():
    if not (PYTHON / "python.exe").exists():
        source = "--override-channels", "--channel=conda-forge", "--platform=win-64"
        run("micromamba", "create", "-qy", "--prefix", PYTHON, *source, f"python={VERSION}")
    # With this module, `platform` would ask WMI, which crashes Wine 8.
    (PYTHON / "DLLs/_wmi.pyd").unlink(missing_ok=True)


def prepare_wine():
    """Create Wine's files. Wine 8 lacks the library from which Rust code takes random numbers."""
    library = PREFIX / "drive_c/windows/system32/bcryptprimitives.dll"
    if not PREFIX.exists():
        run("wineboot", "--init")
    if not library.exists():
        exports = HOME / "bcryptprimitives.def"
        exports.write_text("EXPORTS\nProcessPrng = advapi32.SystemFunction036\n")
        run("x86_64-w64-mingw32-ld", "--shared", "--entry=0", exports, "-o", library)


def install_holon():
    """Unlike pip, uv applies the markers of Windows, and so tests the declared dependencies."""
    target = f"--target={PYTHON}/Lib/site-packages", "--python-platform=windows"
    options = "--quiet", f"--python-version={VERSION}", "--reinstall-package=holon-actors"
    packages = ".[http,postgres,django,celery]", "pytest", "pytest-timeout"
    run(sys.executable, "-m", "uv", "pip", "install", *target, *options, *packages)


def run_tests(postgres_url):
    pytest = "-m", "pytest", "-c", "smoke.ini", "test_smoke.py", *sys.argv[1:]
    # Under Wine, Python starts only if all three of its streams are pipes.
    with subprocess.Popen(
        ["wine", PYTHON / "python.exe", "-u", *pytest],
        cwd=Path(__file__).parent,
        env=os.environ | WINE | {"SMOKE_POSTGRES_URL": postgres_url},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        errors="replace",
    ) as tests:
        for line in tests.stdout:
            sys.stdout.write(line)
    return tests.returncode


def main():
    install_python()
    prepare_wine()
    install_holon()
    with running_postgres() as postgres:
        return run_tests(postgres.url)


if __name__ == "__main__":
    sys.exit(main())
