"""Actors under the tools of docs/how-to/test-actors.md."""

import pytest

from tests.examples.pages import blocks


def test_the_tests_of_the_page_pass_and_cover_a_process_actor(run_python, project):
    page = [block for block in blocks() if block.page == "docs/how-to/test-actors.md"]
    (settings,) = [block.text for block in page if block.language == "ini"]
    (project / ".coveragerc").write_text(settings)
    assert "3 passed" in run_python("-m", "coverage", "run", "-m", "pytest", "test_meters.py")
    run_python("-m", "coverage", "combine")
    assert run_python("-m", "coverage", "report", "--format=total", "meters.py") == "100"


def test_an_ask_from_another_loop_than_that_of_its_fixture_ends(run_python):
    assert "1 passed" in run_python("-m", "pytest", "--timeout=60", "other_loop.py")


@pytest.mark.parametrize("days", [("2020-01-01", "now"), ("now", "2020-01-01")])
def test_dates_reach_a_process_before_during_and_after_freezegun(run_python, days):
    lines = dict(zip(days, run_python("frozen_dates.py", *days).splitlines(), strict=True))
    assert lines["2020-01-01"] == "2020-01-01 2020-01-01T00:00:00+00:00"
    assert lines["now"] > "2025"


@pytest.mark.parametrize("launcher", [(), ("-m", "coverage", "run")], ids=["python", "coverage"])
def test_processes_have_the_arguments_of_the_script(run_python, launcher):
    assert run_python(*launcher, "in_processes.py", "--dry-run") == "7 --dry-run --dry-run"
