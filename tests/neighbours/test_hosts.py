"""Actors within other programs, as docs/how-to/embed-actors.md describes them."""

import subprocess

import pytest

from tests.examples.pages import REPOSITORY


def test_the_window_shows_the_reply(run_python):
    assert run_python("read_window.py") == "1"


@pytest.mark.parametrize("tool", ["qt", "nest_asyncio"])
def test_messages_wait_for_a_nested_event_loop_and_are_then_handled(run_python, tool):
    assert run_python("nested_loop.py", tool).split() == ["started", "first", "second", "third"]


def test_a_blocking_system_from_before_qt_asyncio_works_within_it(run_python):
    assert run_python("qt_asyncio.py", "before") == "1"


def test_a_blocking_system_that_starts_within_qt_asyncio_names_the_cause(run_python):
    assert "QtAsyncio" in run_python("qt_asyncio.py", "within")


def test_the_page_of_streamlit_keeps_its_actor(run_python):
    text, _ = run_python("rerun.py", "page.py").split()
    assert text == "20"


def test_the_reruns_of_a_page_that_defines_an_actor_are_freed(run_python):
    text, kept_runs = run_python("rerun.py", "page_with_actor.py").split()
    assert text == "20"
    assert 1 <= int(kept_runs) <= 5


def test_an_actor_that_is_spawned_after_an_autoreload_has_the_new_code(run_python):
    assert run_python("notebook.py").split() == ["1", "10"]


def test_trio_can_ask_through_a_thread(run_python):
    assert run_python("on_trio.py") == "1"


def test_a_frozen_program_has_threads_and_says_why_it_has_no_processes(run_python, project):
    # Holon imports these only if a program uses them. Bundling them would take minutes.
    unused = ["aiohttp", "grpc", "hypothesis", "IPython", "numpy", "pandas", "psycopg", "pyarrow"]
    unused += ["pytest", "redis", "rich", "setuptools", "sqlalchemy"]
    options = [f"--exclude-module={name}" for name in unused]
    options += [f"--paths={REPOSITORY}", f"--paths={REPOSITORY / 'transports'}"]
    run_python("-m", "PyInstaller", "--log-level=WARN", *options, "bundled.py")

    printed = subprocess.check_output([project / "dist/bundled/bundled"], cwd=project, text=True)
    reply, result, *errors = printed.splitlines()
    assert (reply, result) == ("1", "2")
    assert ["frozen" in error for error in errors] == [True] * 4, errors
    assert (project / "dist/bundled/starts").read_text().count("start") == 2
