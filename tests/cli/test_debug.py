"""`holon debug`: its commands from stdin, as text and as JSON, and typed at a terminal."""

import json
import os
import pty
import select
import signal

import pytest

COMMANDS = "break shout\nresume\nvalue\nedit ada\nresume\nhistory\n"


@pytest.fixture
def file(write):
    return write(
        "names.py",
        """
        import asyncio
        from holon_actors import flow, flows

        @flow(tags=("text",))
        def strip(text: str) -> str:
            print("stripping")
            return text.strip()

        @flow
        def shout(text: str) -> str:
            if not text:
                raise ValueError("no text")
            return text.upper()

        @flow
        async def later(text: str) -> str:
            return f"{text} later"

        @flow
        async def stuck(text: str) -> None:
            print("begun")
            await asyncio.Event().wait()

        names = flow(strip | shout, name="names")
        slow = flow(later | flow(strip | shout, name="both"), name="slow")
        """,
    )


def test_commands_come_from_stdin_and_answers_go_to_stdout(holon, file):
    ended = holon("debug", f"{file}:names", "--input", " bob ", stdin=COMMANDS)
    assert ended.code == 0
    assert ended.out.splitlines() == [
        'names (start): " bob "',
        "   1 shout",
        'shout (breakpoint shout): "bob"',
        '"bob"',
        'shout (breakpoint shout): "ada"',
        '"ADA"',
        '   1 names " bob " -> "ADA"',
        '   2   strip " bob " -> "bob"',
        '   3   shout "ada" (edited) -> "ADA"',
    ]
    assert ended.err == "stripping\n"


@pytest.mark.system
def test_a_real_stdout_has_the_answers_only(real_holon, file):
    ended = real_holon("debug", f"{file}:names", "--input", "x", "--json", stdin="step\nstep\n")
    states = [json.loads(line) for line in ended.out.splitlines()]
    assert [state["status"] for state in states] == ["paused", "paused", "paused", "done"]
    assert states[2] == {
        "status": "paused",
        "node": "shout",
        "path": "names[1]/shout",
        "value": "x",
        "reason": "step",
        "stack": ["names", "shout"],
    }
    assert (ended.code, ended.err) == (0, "stripping\n")


def test_without_commands_the_flow_runs_to_its_end(holon, file):
    ended = holon("debug", f"{file}:slow", "--input", "x", stdin="")
    assert (ended.code, ended.out.splitlines()[-1]) == (0, '"X LATER"')


def test_a_flow_that_fails_leaves_as_it_does_with_run(holon, file):
    ran = holon("run", f"{file}:names", "--input", " ")
    ended = holon("debug", f"{file}:names", "--input", " ", stdin="break error\nresume\nresume\n")
    assert "shout (breakpoint error): ValueError: no text" in ended.out
    assert (ended.code, ended.err.splitlines()[-1]) == (ran.code, ran.err.splitlines()[-1])


def test_conditions_and_tags(holon, file):
    lines = 'break shout if "b" in value\nbreak tag text\nclear 2\nresume\nstate\nquit\n'
    ended = holon("debug", f"{file}:names", "--input", "bob", "--json", stdin=lines)
    answers = [json.loads(line) for line in ended.out.splitlines()]
    assert answers[1:4] == [["shout"], ["shout", "tag text"], ["shout"]]
    assert answers[4] == answers[5]
    assert answers[4]["reason"] == "breakpoint shout"
    assert ended.code == 0


@pytest.mark.parametrize(
    ("line", "code", "text"),
    [
        ("jump", 2, "unknown command 'jump'"),
        ("break shuot", 3, "did you mean 'shout'"),
        ("break shout if (", 2, "not valid Python"),
        ("break a b", 2, "break NODE"),
        ("clear 7", 2, "no breakpoint 7"),
        ("edit", 2, "edit VALUE"),
        ("back", 2, "'back' is only available in a recording"),
        ("case cases.json", 2, "the flow is paused"),
        ("to", 2, "to NODE"),
    ],
)
def test_the_first_wrong_line_ends_the_command(holon, file, line, code, text):
    ended = holon("debug", f"{file}:names", "--input", "x", stdin=f"{line}\nresume\n")
    assert ended.code == code
    assert text in ended.err
    assert len(ended.out.splitlines()) == 1


def test_an_edited_value_must_fit_the_node(holon, write):
    file = write(
        "half.py", "from holon_actors import flow\n@flow\ndef half(x: int): return x / 2\n"
    )
    ended = holon("debug", file, "--input", "4", stdin="edit [1, 2]\n")
    assert (ended.code, ended.out) == (2, "half (start): 4\n")


def test_the_parameters_of_a_node_are_edited_together(holon, flows_file):
    lines = 'edit {"x": 1, "y": 2}\nedit [3, 4]\nresume\n'
    ended = holon("debug", f"{flows_file}:add", "--input", "[5, 6]", stdin=lines)
    assert ended.out.splitlines() == [
        "add (start): [5, 6]",
        'add (start): {"x": 1, "y": 2}',
        "add (start): [3, 4]",
        "7",
    ]


def test_a_run_becomes_a_case_and_a_recording(holon, file):
    lines = "resume\ncase cases.json\ncase cases.json\ncase cases.json by hand\nsave run.json\n"
    assert holon("debug", f"{file}:names", "--input", " x", stdin=lines).code == 0
    tested = holon("test", f"{file}:names", "--test-cases", "cases.json", "--json")
    names = [each["name"] for each in json.loads(tested.out)["cases"]]
    assert (tested.code, names) == (0, ["recorded names", "recorded names 2", "by hand"])

    looked = holon("debug", "run.json", stdin="into\nto shout\nstack\nback\nresume\nrestart\n")
    assert looked.code == 0
    assert looked.out.splitlines() == [
        'names (recorded): " x"',
        'strip (recorded): " x"',
        'shout (recorded): "x"',
        '   1 names " x" -> "X"',
        '   3   shout "x" -> "X"',
        'strip (recorded): " x"',
        '"X"',
        'names (recorded): " x"',
    ]
    assert "this is a recording" in holon("debug", "run.json", stdin="edit 5\n").err
    assert holon("debug", "missing.json").code == 3


def test_a_flow_of_another_process_can_be_debugged_here(holon, write):
    file = write(
        "far.py",
        """
        from holon_actors import flow

        @flow(isolation="process")
        def far(x: int) -> int:
            return x + 1
        """,
    )
    assert holon("debug", file, "--input", "1").out.endswith("\n2\n")
    assert holon("debug", file, "--input", "1", "--isolation", "thread").out.endswith("\n2\n")


def test_a_time_limit_is_for_each_command(holon, flows_file):
    ended = holon(
        "debug", f"{flows_file}:wait_for_ever", "--input", "1", "--timeout", "50ms", stdin="step\n"
    )
    assert ended.code == 124


@pytest.mark.full
@pytest.mark.system
def test_a_function_that_never_returns_does_not_keep_the_command_from_ending(real_holon, write):
    file = write(
        "stuck.py",
        """
        import threading
        from holon_actors import flow

        @flow
        def stuck(x: int) -> None:
            threading.Event().wait()
        """,
    )
    assert (
        real_holon("debug", file, "--input", "1", "--timeout", "500ms", stdin="step\n").code == 124
    )


def test_the_spaces_in_a_condition_are_kept(holon, file):
    lines = 'break shout if value == "a  b"\nresume\nquit\n'
    ended = holon("debug", f"{file}:names", "--input", "a  b", stdin=lines)
    assert ended.out.splitlines()[-1] == 'shout (breakpoint shout): "a  b"'


@pytest.fixture
def typing(start_holon):
    """Start `holon debug` at a terminal. Returns the process, and functions to type a line and to
    wait for a text.
    """
    ours, theirs = pty.openpty()
    seen = ""

    def wait_for(text):
        nonlocal seen
        while text not in seen:
            assert select.select([ours], [], [], 30)[0], seen
            seen += os.read(ours, 65536).decode()
        seen = seen.split(text, 1)[1]

    def start(*args):
        process = start_holon("debug", *args, stdin=theirs, stdout=theirs, stderr=theirs)
        os.close(theirs)
        return process, lambda line: os.write(ours, line.encode()), wait_for

    yield start
    os.close(ours)


@pytest.mark.system
def test_a_terminal_has_a_prompt_that_completes(typing, file):
    process, write, wait_for = typing(f"{file}:names", "--input", "ada")
    wait_for("names> ")
    write("to sh\t\n")
    wait_for("shout> ")
    write("nonsense\n")
    wait_for("unknown command 'nonsense'")
    wait_for("shout> ")
    write("resu\t\n")
    wait_for('"ADA"')
    write("quit\n")
    assert process.wait(30) == 0


@pytest.mark.system
def test_ctrl_c_leads_back_to_the_prompt_while_the_flow_runs_on(typing, file):
    process, write, wait_for = typing(f"{file}:stuck", "--input", "1")
    wait_for("stuck> ")
    write("resume\n")
    wait_for("begun")
    process.send_signal(signal.SIGINT)
    wait_for("running> ")
    write("state\n")
    wait_for("running")
    write("quit\n")
    assert process.wait(30) == 0


SALE = """
from decimal import Decimal
from pydantic import BaseModel, Field
from holon_actors import flow

class Buyer(BaseModel):
    first_name: str = Field(alias="firstName")

@flow
def sale(buyer: Buyer, price: Decimal, receipt: bytes):
    return [buyer.first_name, price, receipt]
"""


def test_cases_keep_their_aliases_digits_and_bytes(holon, write):
    file = write("sale.py", SALE)
    given = '[{"firstName": "Jörg"}, 1234567890123456.78, "hi"]'
    expected = '["Jörg", "1234567890123456.78", "aGk="]'
    cases = write("cases.json", f'[{{"input": {given}, "expected": {expected}}}]')
    lines = "resume\ncase cases.json\nsave run.json\n"
    assert holon("debug", file, "--input", given, stdin=lines).code == 0
    assert holon("debug", "run.json", stdin="case cases.json\n").code == 0
    tested = holon("test", file, "--test-cases", cases)
    assert (tested.code, "3 passed" in tested.out) == (0, True)


def test_a_run_without_input_becomes_a_case_that_keeps_the_defaults(holon, write):
    file = write(
        "days.py", "from holon_actors import flow\n@flow\ndef keep(days=30):\n    return days\n"
    )
    ended = holon("debug", f"{file}:keep", stdin="resume\nsave run.json\n")
    assert ended.out.splitlines()[0] == "keep (start): null"

    assert holon("debug", "run.json", stdin="case cases.json\n").code == 0
    assert holon("test", f"{file}:keep", "--test-cases", "cases.json").code == 0


def test_a_restart_has_the_input_from_before_a_node_modified_it(holon, write):
    last = write("last.py", "from holon_actors import flow\nlast = flow(lambda xs: xs.pop())")
    ended = holon("debug", f"{last}:last", "--input", "[1, 2]", stdin="resume\nrestart\nresume\n")
    assert ended.out.splitlines()[1::2] == ["2", "2"]


def test_a_breakpoint_with_an_empty_condition_is_refused(holon, file):
    ended = holon("debug", f"{file}:names", "--input", "bob", stdin="break shout if\n")
    assert ended.code == 2


def test_running_to_a_node_that_a_recording_lacks_is_an_error(holon, file, tmp_path):
    saved = tmp_path / "run.json"
    holon("debug", f"{file}:names", "--input", "bob", stdin=f"resume\nsave {saved}\n")
    ended = holon("debug", str(saved), stdin="to shuot\n")
    assert ended.code != 0
    assert "did you mean 'shout'?" in ended.err


def test_a_job_has_its_caller_its_events_and_the_resources_and_entities_of_its_file(holon, write):
    file = write(
        "orders.py",
        """
        from dataclasses import dataclass
        from holon_actors import Entity, current_call, flow, flows, resource

        opened = []

        @resource(scope="call", autouse=True)
        def audit():
            opened.append("audit")

        @dataclass
        class Count:
            left: int = 3

        class Stock(Entity[Count]):
            def receive(self, message, sender):
                return self.state.left

        @flow
        async def who() -> list:
            return [current_call().caller, *opened]

        @flow(durable=True)
        async def order(item: str, times: int) -> list:
            left = Stock.ref(item)
            return [*await who(), await flows.wait_for_event("packed"), await left.ask("left")]
        """,
    )
    commands = "to who\nevent packed 7\nresume\n"

    ended = holon(
        "debug", f"{file}:order", "--input", '["tea", 2]', "--caller", "ada", stdin=commands
    )

    assert ended.out.splitlines()[-1] == '["ada", "audit", 7, 3]', ended.err
