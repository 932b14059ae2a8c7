"""What the child processes of a script, a command and a frozen program get from it."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.system

SETTINGS = """
    import sys
    from holon_actors import Actor, flow

    ARGUMENTS = sys.argv[1:]

    @flow(isolation="process")
    def read_arguments() -> list[str]:
        return ARGUMENTS

    class Reader(Actor):
        def receive(self, message, sender):
            return ARGUMENTS
"""
BOTH_WAYS = """
    from holon_actors import blocking

    def print_outcome(call):
        try:
            print(call())
        except Exception as error:
            print(error)

    def use_processes(served, cls):
        with blocking.Engine() as engine, blocking.ActorSystem(ask_timeout=60) as system:
            print_outcome(lambda: engine.execute(served))
            print_outcome(lambda: system.spawn(cls, dispatcher="process").ask("go"))
"""
USE = """
import both_ways, settings
both_ways.use_processes(settings.read_arguments, settings.Reader)
"""


@pytest.fixture
def run_script(write, tmp_path, environment):
    write("settings.py", SETTINGS)
    write("both_ways.py", BOTH_WAYS)

    def run(source, *arguments):
        write("script.py", source)
        command = [sys.executable, "script.py", *arguments]
        return subprocess.check_output(
            command, cwd=tmp_path, env=environment, text=True
        ).splitlines()

    return run


@pytest.mark.matrix
@pytest.mark.parametrize("arguments", [["--dry-run", "grüner Tee"], [], ["-c", "settings.ini"]])
def test_a_module_in_a_child_reads_the_arguments_of_the_script(run_script, arguments):
    assert run_script(USE, *arguments) == [str(arguments)] * 2


@pytest.mark.parametrize("edit", ["", "sys.argv.insert(1, '-b')", "sys.argv[0] = 'app'"])
def test_the_options_of_a_command_do_not_reach_a_child(real_holon, write, edit):
    write("settings.py", f"{SETTINGS}\n    {edit}\n")
    ran = real_holon("run", "settings.py", "--json")
    assert ran.code == 0
    assert "--json" not in ran.out


def test_a_frozen_program_without_a_python_starts_one_copy(run_script, write, tmp_path):
    write("app", f"#!/bin/sh\necho started >>{tmp_path}/starts\n")
    (tmp_path / "app").chmod(0o755)
    lines = run_script(
        f"import sys\nsys.frozen = True\nsys.executable = '{tmp_path}/app'\n{USE * 2}"
    )
    assert ["this program is frozen" in line for line in lines] == [True] * 4
    assert (tmp_path / "starts").read_text() == "started\n"


def test_the_copy_of_a_frozen_program_starts_no_process(run_script):
    lines = run_script(
        f"import sys\nsys.frozen = True\n{USE}", "-c", "from holon_actors.x import y"
    )
    assert ["this program is frozen" in line for line in lines] == [True] * 2


def test_a_frozen_program_with_a_python_has_processes(run_script):
    assert run_script(f"import sys\nsys.frozen = True\n{USE}") == ["[]"] * 2


def test_the_error_for_a_cached_function_of_a_script_advises_a_module(run_script):
    lines = run_script("""
        import functools
        import both_ways
        from holon_actors import Actor, flow

        @functools.cache
        def load():
            return 1

        class Loader(Actor):
            def receive(self, message, sender):
                return load()

        both_ways.use_processes(flow(lambda: load(), isolation="process"), Loader)
    """)
    assert ["move it into a module" in line for line in lines] == [True] * 2


def test_a_closure_that_holds_stdout_runs_in_a_process(real_holon, write):
    source = """
        import sys
        from holon_actors import flow

        def make_report(out):
            return flow(lambda: out.write("written\\n") + 1, name="report", isolation="process")

        report = make_report(sys.stdout)
    """
    write("report.py", source)
    ran = real_holon("run", "report.py")
    assert (ran.code, ran.out) == (0, "9\n")
    assert "written" in ran.err
