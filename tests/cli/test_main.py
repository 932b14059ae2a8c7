"""The entry point: help, unknown commands, imports, and exit codes."""

import json
import re
import subprocess
import sys

import click
import pytest

from holon_actors import __version__
from holon_actors.cli.command_list import COMMANDS, TOPICS
from holon_actors.cli.main import cli

LIGHT = ("holon_actors.cli", "holon_actors.errors", "holon_actors.util")
HEAVY = {"asyncio", "pydantic", "rich", "zmq", "psutil", "msgpack", "pykka", "inspect_flow"}


def imported(stderr):
    """Return the top-level packages and Holon's modules in an -X importtime report."""
    names = re.findall(r"\|\s+(\S+)$", stderr, re.MULTILINE)
    return set(names)


def test_help_lists_every_command(holon):
    ended = holon("--help")
    assert ended.code == 0
    for name in COMMANDS:
        assert f"  {name} " in ended.out


def test_help_groups_the_commands_by_topic(holon):
    listed = holon("--help").out.split("\nCommands:\n")[1]
    sections = dict(re.findall(r"^(\S.*[^:\n])\n((?:  .*\n)+)", listed, re.MULTILINE))
    for title, commands in TOPICS.items():
        assert [line.split()[0] for line in sections[title].splitlines()] == list(commands)
    assert sum(map(len, TOPICS.values())) == len(COMMANDS)


def test_every_option_has_a_help_text():
    commands = [cli.get_command(None, name) for name in COMMANDS]
    commands += [inner for each in commands for inner in getattr(each, "commands", {}).values()]
    options = [(each.name, param) for each in commands for param in each.params]
    assert not [
        (name, one.name) for name, one in options if isinstance(one, click.Option) and not one.help
    ]


@pytest.mark.system
@pytest.mark.matrix
@pytest.mark.parametrize("module", ["holon_actors", "holon_actors.cli"])
def test_python_runs_the_command_as_a_module(real_holon, flows_file, module):
    start = ("-m", module)
    assert real_holon("--version", start=start).out == f"holon {__version__}\n"
    assert real_holon("run", f"{flows_file}:add", "--input", "[1, 2]", start=start).out == "3\n"
    unknown = real_holon("rnu", start=start)
    assert (unknown.code, "holon --help" in unknown.err) == (2, True)


@pytest.mark.system
def test_help_imports_no_command_and_nothing_heavy(real_holon):
    ended = real_holon("--help", python_options=["-X", "importtime"], start=("-m", "holon_actors"))
    assert ended.code == 0
    names = imported(ended.err)
    assert "click" in names
    assert not names & HEAVY
    own = {name for name in names if name.startswith("holon_actors.")}
    assert not [name for name in own if not name.startswith(LIGHT)]
    assert not [name for name in own if "commands." in name]


@pytest.mark.parametrize("name", COMMANDS)
def test_every_command_has_help_and_the_common_options(holon, name):
    ended = holon(name, "--help")
    assert ended.code == 0
    assert "--json" in ended.out
    assert "--debug" in ended.out


def test_the_short_help_of_a_command_is_the_first_line_of_its_long_help():
    context = click.Context(cli)
    for name, line in COMMANDS.items():
        command = cli.get_command(context, name)
        assert command.name == name
        first = command.help.split("\n\n")[0].replace("\n", " ")
        assert line == first, name


def test_without_a_command_the_help_goes_to_stderr(holon):
    ended = holon()
    assert ended.code == 2
    assert ended.out == ""
    assert "Commands:" in ended.err


def test_a_group_of_commands_without_one_shows_its_help_on_stderr(holon):
    ended = holon("raft")
    assert (ended.code, ended.out) == (2, "")
    assert ended.err.startswith("Usage: ")


def test_an_unknown_command_is_a_usage_error_with_a_suggestion(holon):
    ended = holon("rnu")
    assert ended.code == 2
    assert ended.err.splitlines() == [
        "error: unknown command 'rnu'; did you mean 'run'?",
        "try 'cli --help'",
    ]


def test_an_unknown_option_is_a_usage_error(holon):
    for args in (["--frob"], ["run", "--frob"]):
        ended = holon(*args)
        assert ended.code == 2
        assert "--frob" in ended.err


def test_the_version_needs_no_package_metadata(holon, monkeypatch):
    monkeypatch.delattr("importlib.metadata.version")
    assert holon("--version").out == f"holon {__version__}\n"


def test_debug_shows_the_traceback_and_nothing_else_does(holon):
    plain = holon("inspect", "nowhere.py")
    assert "Traceback" not in plain.err
    debug = holon("inspect", "nowhere.py", "--debug")
    assert "Traceback" in debug.err
    assert debug.err.splitlines()[-1] == plain.err.splitlines()[-1]


def test_debug_holds_for_errors_of_the_command_line_itself(holon):
    assert "Traceback" in holon("inspect", "--debug").err


def test_with_json_an_error_is_one_json_object_on_stderr(holon):
    ended = holon("inspect", "nowhere.py", "--json")
    assert ended.out == ""
    error = json.loads(ended.err)["error"]
    assert error == {
        "type": "FlowFileNotFound",
        "message": "nowhere.py: no such file",
        "exit_code": 3,
    }


@pytest.mark.parametrize(
    ("flow", "data", "kind"), [("fail", '"x"', "KeyError"), ("add", "[1, 2, 3]", "FlowInputError")]
)
def test_with_json_the_error_of_a_flow_has_its_own_type(holon, flows_file, flow, data, kind):
    ended = holon("run", f"{flows_file}:{flow}", "--input", data, "--json")
    assert json.loads(ended.err)["error"]["type"] == kind


def test_a_bug_of_ours_ends_in_one_line_too(holon, monkeypatch):
    def broken(*_args):
        raise ZeroDivisionError("oh\nno\x1b[31m")

    monkeypatch.setattr("holon_actors.cli.commands.inspect.load_all", broken)
    ended = holon("inspect", "x.py")
    assert ended.code == 1
    assert ended.err == "error: ZeroDivisionError: oh no\\x1b[31m\n"


def test_ctrl_c_while_a_file_is_imported_is_an_interrupt(holon, write):
    file = write("stops.py", "raise KeyboardInterrupt")
    ended = holon("inspect", file)
    assert (ended.code, ended.err) == (130, "error: interrupted\n")


@pytest.mark.system
def test_a_reader_that_leaves_early_is_no_error(start_holon, flows_file):
    process = start_holon("visualize", f"{flows_file}:chain", stdout=subprocess.PIPE)
    process.stdout.close()
    assert process.stderr.read() == ""
    assert process.wait() == 0


@pytest.mark.system
def test_a_full_disk_is_an_error_once(start_holon, flows_file):
    with open("/dev/full", "w") as full:  # noqa: PTH123 - a device, not a path
        process = start_holon("visualize", f"{flows_file}:chain", stdout=full)
        _out, err = process.communicate(timeout=50)
    assert process.returncode == 1
    assert err == "error: OSError: [Errno 28] No space left on device\n"


@pytest.mark.system
def test_closed_streams_are_no_error(start_holon, flows_file):
    for redirection in (">&-", "2>&-", "<&-", ">&- 2>&- <&-"):
        command = f'exec "$0" -m holon_actors.cli inspect {flows_file} {redirection}'
        process = start_holon(executable_and_args=["/bin/sh", "-c", command, sys.executable])
        process.communicate(timeout=50)
        assert process.returncode == 0, redirection


@pytest.mark.system
def test_closed_stdin_is_input_that_is_not_there(start_holon, flows_file):
    command = f'exec "$0" -m holon_actors.cli run {flows_file}:shout --input - <&-'
    process = start_holon(executable_and_args=["/bin/sh", "-c", command, sys.executable])
    _out, err = process.communicate(timeout=50)
    assert (process.returncode, err) == (3, "error: input '-': stdin is closed\n")


@pytest.mark.system
def test_bash_completion_knows_the_commands(environment):
    ended = subprocess.run(
        [sys.executable, "-c", "from holon_actors.cli.main import main; main()"],
        env=environment
        | {"_HOLON_COMPLETE": "bash_complete", "COMP_WORDS": "holon vis", "COMP_CWORD": "1"},
        capture_output=True,
        text=True,
        timeout=50,
        check=True,
    )
    assert ended.stdout == "plain,visualize\n"
