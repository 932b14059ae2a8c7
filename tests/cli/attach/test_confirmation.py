"""Orders to a system that was found, and not named."""

import json
import os
import pty
import subprocess
import sys

import pytest

from tests.cli.conftest import START

TELL = ("tell", "/user/ada", '{"type": "Deposit", "amount": 5}')
BALANCE = ("ask", "/user/ada", '{"type": "Balance"}')


def test_the_system_that_was_found_is_named(holon, bank):
    ended = holon(*TELL)
    assert (ended.code, ended.out) == (0, "")
    assert ended.err.startswith("tell /user/ada in bank (pid ")
    ended = holon("stop", "/user/ada", "--json")
    assert json.loads(ended.out) == {"stopped": "/user/ada"}
    assert json.loads(ended.err) == {"system": "bank", "pid": os.getpid()}


def test_a_system_that_was_named_is_not_named_again(holon, bank):
    assert holon("stop", "bank", "/user/ada").err == ""


@pytest.fixture
def at_terminal(environment, runtime_dir, tmp_path):
    """Run a command on a terminal and type an answer. Returns the exit code and the text."""
    environment["XDG_RUNTIME_DIR"] = str(runtime_dir)

    def run(*args, typed):
        ours, theirs = pty.openpty()
        command = [sys.executable, "-c", START, *args]
        streams = dict.fromkeys(("stdin", "stdout", "stderr"), theirs)
        process = subprocess.Popen(command, cwd=tmp_path, env=environment, **streams)
        os.close(theirs)
        os.write(ours, typed.encode())
        text = b""
        while True:
            try:
                text += os.read(ours, 65536)
            except OSError:  # how Linux says that the other end is closed
                break
        os.close(ours)
        return process.wait(), text.decode()

    return run


@pytest.mark.system
def test_on_a_terminal_the_user_is_asked_first(at_terminal, holon, bank):
    code, text = at_terminal(*TELL, typed="n\n")
    assert code == 130
    assert "tell /user/ada in bank (pid " in text
    assert holon(*BALANCE).out == "0\n"
    assert at_terminal(*TELL, typed="y\n")[0] == 0
    code, text = at_terminal(*TELL, "--yes", typed="")
    assert (code, "?" in text, "in bank" in text) == (0, False, True)
    assert holon(*BALANCE).out == "10\n"
