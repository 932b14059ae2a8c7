"""The plugin in the pytest of an application, beside the plugins that applications use."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.system

PROJECT = Path(__file__).with_name("project")


def run_pytest(directory, options):
    """Run pytest with only the plugins in `options` and Holon's, by their installed names."""
    shutil.copytree(PROJECT, directory, dirs_exist_ok=True)
    environment = {name: text for name, text in os.environ.items() if "PYTEST" not in name}
    ended = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-W", "error", "-p", "holon", *options.split()],
        cwd=directory,
        env=environment | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
        check=False,
    )
    return ended.stdout + ended.stderr


@pytest.mark.matrix
@pytest.mark.parametrize(
    "options",
    [
        "-p asyncio -o asyncio_mode=auto -o asyncio_default_fixture_loop_scope=function",
        "-p anyio -o anyio_mode=auto -p xdist -n 2",
    ],
    ids=["asyncio", "anyio and xdist"],
)
def test_failures_show_their_timeline_and_no_test_leaves_anything(tmp_path, options):
    printed = run_pytest(tmp_path, f"sign_ups.py {options}")

    assert "2 failed, 4 passed in" in printed, printed
    assert "send_mail('bob')" in printed
    assert "send_mail('eve')" in printed


@pytest.mark.full
def test_sync_steps_run_in_the_transaction_of_a_django_test(tmp_path):
    printed = run_pytest(tmp_path, "django_groups.py -p django")
    assert "\n2 passed in" in printed, printed


def test_a_pytest_that_does_not_use_the_fixture_loads_only_the_plugin(tmp_path):
    (tmp_path / "test_modules.py").write_text(
        "import sys\ndef test(): print(sorted(name for name in sys.modules if 'holon' in name))"
    )
    assert "['holon_actors', 'holon_actors.pytest_plugin']" in run_pytest(tmp_path, "-s")


def test_pytest_neither_rewrites_holon_nor_warns_that_it_is_already_imported(tmp_path):
    (tmp_path / "test_loader.py").write_text(
        "import pytest, holon_actors, holon_transports\n"
        "pytest.register_assert_rewrite('holon_actors', 'holon_transports')  # as for a wheel\n"
        "def test():\n"
        "    import holon_actors.flows\n"
        "    assert type(holon_actors.flows.__loader__).__name__ == 'SourceFileLoader'"
    )
    printed = run_pytest(tmp_path, "")
    assert "1 passed in" in printed, printed
