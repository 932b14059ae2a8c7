"""Stdout has only the result of a command, whatever the user's file does with its streams."""

from __future__ import annotations

import json

import pytest

pytestmark = pytest.mark.system

FILE = """
import atexit, codecs, io, os, sys
from holon_actors import flow

{at_the_top}
print("loading")

@flow
def greet() -> str:
    {in_the_flow}
    print("running")
    return "hello"
"""
WRAP = "sys.{0} = io.TextIOWrapper(sys.{0}.buffer, encoding='utf-8')"
DETACH = "sys.{0} = io.TextIOWrapper(sys.{0}.detach(), encoding='utf-8')"
CHANGES = {
    "wrap": WRAP.format("stdout"),
    "detach-both": f"{DETACH.format('stdout')}; {DETACH.format('stderr')}",
    "wrap-both": f"{WRAP.format('stdout')}; {WRAP.format('stderr')}",
    "wrap-stderr": WRAP.format("stderr"),
    "detach": DETACH.format("stdout"),
    "detach-stderr": DETACH.format("stderr"),
    "wrap-original": "sys.stdout = io.TextIOWrapper(sys.__stdout__.buffer, encoding='utf-8')",
    "reconfigure": "sys.stdout.reconfigure(encoding='utf-8')",
    "codecs": "sys.stdout = codecs.getwriter('utf-8')(sys.stdout.buffer)",
    "codecs-detach": "sys.stdout = codecs.getwriter('utf-8')(sys.stdout.detach())",
    "reopen": "sys.stdout = os.fdopen(sys.stdout.fileno(), 'w', buffering=1)",
    "reopen-by-number": "sys.stdout = open(1, 'w', encoding='utf-8')",
    "none-at-the-exit": "atexit.register(setattr, sys, 'stdout', None)",
}


@pytest.mark.matrix("wrap-at_the_top", "detach-both-at_the_top", "wrap-in_the_flow")
@pytest.mark.parametrize("place", ["at_the_top", "in_the_flow"])
@pytest.mark.parametrize("change", CHANGES)
def test_a_file_may_replace_its_streams(real_holon, write, change, place):
    statements = {"at_the_top": "", "in_the_flow": ""} | {place: CHANGES[change]}
    ended = real_holon("run", write("greet.py", FILE.format(**statements)))
    assert (ended.code, ended.out) == (0, '"hello"\n')
    assert ended.err.splitlines()[:2] == ["loading", "running"]
    assert ended.err.splitlines()[-1].startswith("greet finished")


@pytest.mark.matrix
@pytest.mark.parametrize("command", ["inspect", "visualize"])
def test_other_commands_load_a_file_that_wraps_stdout(real_holon, write, command):
    file = write("greet.py", FILE.format(at_the_top=CHANGES["wrap"], in_the_flow=""))
    ended = real_holon(command, file)
    assert (ended.code, ended.err) == (0, "loading\n")
    assert "greet" in ended.out


CLOSES_AT_THE_EXIT = """
class Database:
    def __del__(self):
        print("closed")

database = Database()
"""


def test_what_a_finalizer_prints_does_not_follow_the_result(real_holon, write):
    file = write("greet.py", FILE.format(at_the_top=CLOSES_AT_THE_EXIT, in_the_flow=""))
    ended = real_holon("run", file, "--json")
    assert json.loads(ended.out) == "hello"
    assert ended.err.splitlines() == ["loading", "running", "closed"]


def test_the_stdout_of_a_flow_outlives_it_as_another_thread_may_be_printing(real_holon, write):
    watch = "import weakref; weakref.finalize(sys.stdout, os.write, 2, b'freed').atexit = False"
    ended = real_holon("run", write("greet.py", FILE.format(at_the_top=watch, in_the_flow="")))
    assert ended.code == 0
    assert "freed" not in ended.err
