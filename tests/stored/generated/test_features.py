"""No feature of `StoredActor` stays outside of the generated programs without a reason."""

import inspect
import re

import pytest

from holon_actors import StoredActor
from tests.stored.generated import interpreter, printer
from tests.stored.generated.generator import generate
from tests.stored.generated.programs import CALLS, FAULTS, HOOKS, OPERATIONS, OPTIONS, Program
from tests.stored.generated.records import Run

_ONLY_READS = "It only reads, and stores nothing."
_CHILDREN = "Children are plain actors, which store nothing."
_DEPLOYS = (
    "No earlier release reads its states, so it has no rollback. See `tests/stored/sql/deploys.py`."
)
_AS_REF = "It calls the method of the reference, which scripts use."
NOT_GENERATED = {
    "address": _ONLY_READS,
    "children": _ONLY_READS,
    "log": _ONLY_READS,
    "parent": _ONLY_READS,
    "spawn": _CHILDREN,
    "spawn_pool": _CHILDREN,
    "stop_child": _CHILDREN,
    "watch": "Its signal is a message from the system, as that of a timer is.",
    "unwatch": "It only ends a watch.",
    "set_receive_timeout": "It is a timer, as `schedule` is.",
    "ask": _AS_REF,
    "tell": _AS_REF,
    "ask_blocking": "It needs a thread, and a stored actor has none.",
    "receive": "The interpreter has handlers, which the inherited `receive` calls.",
    "become": "It only chooses the code for a message, and each script already has its own.",
    "unbecome": "It only ends a `become`.",
    "restarting": "By default it calls `stopped`.",
    "restarted": "By default it calls `started`.",
    "upgrade": _DEPLOYS,
    "version=": _DEPLOYS,
    "retention=": "The model assumes that no id expires within a run.",
    "shutdown=": "No script is long enough to reach that limit.",
}


def list_features():
    """Return the public members of `StoredActor`, and its class options with a "=" behind."""
    members = [name for name in dir(StoredActor) if not name.startswith("_")]
    options = [
        f"{parameter.name}="
        for base in StoredActor.__mro__
        if base.__module__.startswith("holon_actors") and "__init_subclass__" in vars(base)
        for parameter in inspect.signature(base.__init_subclass__).parameters.values()
        if parameter.kind is parameter.KEYWORD_ONLY
    ]
    return {*members, *options}


def list_interpreted_features():
    source = inspect.getsource(interpreter)
    members = re.findall(r"\bactor\.(\w+)|classes\[letter\]\.(\w+)", source)
    own_members = re.findall(r"\bself\.(\w+)", inspect.getsource(interpreter.Interpreter))
    overridden = vars(interpreter.Interpreter)
    options = [f"{name}=" for names in interpreter.CLASS_KEYWORDS.values() for name in names]
    options += [f"{name}=" for name in re.findall(r'keywords \|= .*"(\w+)":', source)]
    return {*map("".join, members), *own_members, *overridden, *HOOKS, *options}


def test_each_member_and_option_of_a_stored_actor_is_generated_or_has_a_reason():
    assert list_features() - list_interpreted_features() == set(NOT_GENERATED)


@pytest.fixture(scope="module")
def programs():
    return [generate(seed) for seed in range(100)]


@pytest.mark.slow
def test_a_hundred_seeds_have_each_operation_call_hook_option_and_fault(programs):
    drawn = set()
    for program in programs:
        drawn.update(step.op for step in program.list_steps())
        drawn.update(script.kind for script in program.list_scripts())
        drawn.update(option for cls in program.classes.values() for option in cls.options)
        drawn.update(fault.kind for fault in program.faults)
    assert {*OPERATIONS, *CALLS, *HOOKS, *OPTIONS, *FAULTS} - drawn == set()


@pytest.mark.slow
def test_each_program_prints_the_same_after_a_trip_through_json(programs):
    for program in programs:
        loaded = Program.from_json(program.to_json())
        assert printer.show_program(Run(loaded)) == printer.show_program(Run(program))
