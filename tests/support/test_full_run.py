"""The full run goes on after a failure, resumes, keeps its times, and fits the machine."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.near_tests import ROOT, find_near_tests

pytestmark = pytest.mark.system

# This stands for `.ci/run`. A part fails if the file `broken` names it.
FAKE_RUN = """#!/bin/sh
echo "$*" >>build/calls
echo "  $#.0 s  tests/test_$2.py" >>"$HOLON_TIMES"
! grep -qsx "$2" build/broken
"""
PARTS = ("lint", "system durable", "torch")


def run_git(directory, *arguments):
    identity = ("-c", "user.name=Ada", "-c", "user.email=ada@example.com")
    subprocess.run(["git", *identity, *arguments], cwd=directory, check=True, capture_output=True)


def write_files(directory, texts_by_name):
    for name, text in texts_by_name.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


def commit_files(directory, texts_by_name):
    write_files(directory, texts_by_name)
    run_git(directory, "add", "--all")
    run_git(directory, "commit", "--message", "Add files")


@pytest.fixture
def repository(tmp_path):
    run_git(tmp_path, "init")
    commit_files(tmp_path, {".gitignore": "build/", ".ci/run": FAKE_RUN, "shop.py": ""})
    (tmp_path / ".ci/run").chmod(0o755)
    shutil.copy(ROOT / ".ci/run-parts", tmp_path / ".ci")
    return tmp_path


def run_parts(repository, broken=""):
    """Return the ended process, and the parts that have run."""
    write_files(repository, {"build/broken": broken, "build/calls": ""})
    command = [repository / ".ci/run-parts", *PARTS]
    ended = subprocess.run(command, capture_output=True, text=True, check=False)
    calls = (repository / "build/calls").read_text().splitlines()
    return ended, tuple(call.removeprefix("full ") for call in calls)


def test_the_run_goes_on_after_a_failure_and_lists_all_at_its_end(repository):
    ended, parts = run_parts(repository, broken="lint\nsystem")
    assert parts == PARTS
    assert ended.returncode == 1
    assert ended.stdout.endswith(":\n.ci/run full lint\n.ci/run full system durable\n")


def test_a_second_run_repeats_only_what_has_failed_and_keeps_the_times_of_all(repository):
    run_parts(repository, broken="torch")
    ended, parts = run_parts(repository)
    assert (ended.returncode, parts) == (0, ("torch",))
    assert (repository / "build/times.txt").read_text().splitlines() == [
        "  3.0 s  tests/test_system.py  (system durable)",
        "  2.0 s  tests/test_lint.py  (lint)",
        "  2.0 s  tests/test_torch.py  (torch)",
    ]


@pytest.mark.parametrize("name", ["shop.py", "untracked.py"])
def test_an_uncommitted_change_makes_all_parts_run_again(repository, name):
    run_parts(repository)
    write_files(repository, {name: "cents = 1"})
    assert run_parts(repository)[1] == PARTS


def test_no_part_counts_as_passed_if_the_files_have_no_hash(repository):
    (repository / ".git/HEAD").unlink()
    ended, parts = run_parts(repository)
    assert ended.returncode != 0
    assert parts == ()


def count_workers(target, *variables):
    environment = {"PATH": os.environ["PATH"]}
    stamp = ".venv/.installed-dev"
    command = ["make", "--dry-run", "--old-file", stamp, target, "CORES=2", *variables]
    words = subprocess.check_output(command, cwd=ROOT, env=environment, text=True).split()
    return int(words[words.index("-n") + 1])


@pytest.mark.parametrize(("target", "count"), [("test-system", 3), ("test-services", 4)])
def test_only_the_full_run_has_no_more_workers_than_cores(target, count):
    assert count_workers(target) == count
    assert count_workers(target, "HOLON_FULL=1") == 2


def test_each_file_has_its_time_once_and_a_directory_may_have_no_test_of_a_tier(tmp_path):
    write_files(tmp_path, {"test_shop.py": "def test_buy(): pass\ndef test_sell(): pass"})
    times = tmp_path / "times"
    plugins = ["-p", "tests.support.tiers", "-p", "xdist.plugin", "-n", "1", "--may-be-empty"]
    environment = os.environ | {
        "HOLON_TIMES": str(times),
        "PYTHONPATH": str(ROOT),
        "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
    }
    for tier in ("quick", "system"):
        command = [sys.executable, "-m", "pytest", *plugins, "--tier", tier]
        subprocess.run(command, cwd=tmp_path, env=environment, check=True)
    assert [line.split()[-1] for line in times.read_text().splitlines()] == ["test_shop.py"]


def test_only_changed_tests_and_those_that_import_a_changed_module_are_near(repository):
    near_tests = {
        "tests/planted/test_bugs.py": "from shop import cart",
        "tests/test_cart.py": "def test_add():\n    from shop.cart import add",
        "tests/test_moved.py": "import shop.old_name",
        "tests/test_wire.py": "from holon_transports import connect",
    }
    far_tests = {
        "tests/models/test_cart.py": "import shop.cart",
        "tests/test_order.py": "import shop.order",
    }
    sources = {"shop/cart.py": "", "shop/old_name.py": "a = 1", "shop/order.py": "import shop.cart"}
    commit_files(repository, sources | near_tests | far_tests)
    assert find_near_tests(repository, "HEAD") == []

    run_git(repository, "mv", "shop/old_name.py", "shop/new_name.py")
    commit_files(repository, {"transports/holon_transports/__init__.py": ""})
    write_files(repository, {"shop/cart.py": "cents = 1", "tests/test_new.py": ""})
    expected = sorted(map(Path, [*near_tests, "tests/test_new.py"]))
    assert find_near_tests(repository, "HEAD~") == expected
