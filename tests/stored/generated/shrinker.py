"""Makes a failing program smaller, for as long as it still fails.

An *edit* is a function that changes one copy of the program in place. The larger cuts come first.
"""

import copy
import re
import time
from functools import partial

from tests.stored.generated.programs import INTERLEAVED, OPTION_OF_OPERATION, POISON, WAITS

_CPU_TIME_MAX_S = 30  # A program that never ends is slow to run. Shrink the result again for more.
_SIMPLEST_WORLD = {
    "faults": [],
    "crowd": [],
    "host_count": 1,
    "max_active": None,
    "has_engines": False,
    "has_local_caller": False,
    "has_worker": False,
    "strategy": "fifo",
    "commit_s": 0,
}
_SIMPLEST_ACTION = {
    **dict.fromkeys(("again_after_s", "timeout_s", "host", "member", "rests_s")),
    "is_sent_again": False,
    "at_s": 0,
}


def shrink(program, fails, hint=""):
    """Return a smaller program for which `fails` is true. `hint` may name a key that matters."""
    deadline_s = time.process_time() + _CPU_TIME_MAX_S
    program = _keep_one_group(program, fails, hint)
    index = 0
    has_shrunk = False
    while time.process_time() < deadline_s:
        trial = copy.deepcopy(program)
        edits = list(_list_edits(trial))
        if index >= len(edits):
            if not has_shrunk:
                break
            index = 0
            has_shrunk = False
            continue
        edits[index]()
        if fails(trial):
            program = trial
            has_shrunk = True
        else:
            index += 1
    return program


def _keep_one_group(program, fails, hint):
    hinted = re.findall(r"[AB]/([a-f])\d", hint)[:1]
    groups = sorted({action.group for action in program.actions})
    for group in dict.fromkeys([*hinted, *groups]):
        trial = copy.deepcopy(program)
        trial.actions = [action for action in trial.actions if action.group == group]
        if fails(trial):
            return trial
    return program


def _list_edits(program):
    yield from _list_resets(program, _SIMPLEST_WORLD)
    groups = sorted({action.group for action in program.actions})
    if len(groups) > 1:
        for group in groups:
            others = [action for action in program.actions if action.group != group]
            yield partial(setattr, program, "actions", others)
    yield from _list_removals(program.faults)
    yield from _list_halves(program.actions)
    yield from _list_removals(program.actions)
    for actor_class in program.classes.values():
        yield from _list_removals(actor_class.hooks)
    for script in program.list_scripts():
        if len(script.steps) > 1:
            yield script.steps.clear
        yield from _list_removals(script.steps)
    for holder in (*program.actions, *program.list_steps()):
        if len(holder.scripts) > 1:
            # A job keeps the script of its update, and a send stays before its ask.
            kept_kinds = ("update", "stored")
            removable = [script for script in holder.scripts if script.kind not in kept_kinds]
            yield from (partial(holder.scripts.remove, script) for script in removable)
    yield from _list_option_removals(program)
    for action in program.actions:
        yield from _list_resets(action, _SIMPLEST_ACTION)
    for script in program.list_scripts():
        has_wait = any(step.op in (*WAITS, POISON) for step in script.steps)
        if script.is_async and script.kind not in INTERLEAVED and not has_wait:
            yield partial(setattr, script, "is_async", False)


def _list_resets(owner, simplest_values):
    for name, value in simplest_values.items():
        if getattr(owner, name) != value:
            yield partial(setattr, owner, name, copy.copy(value))


def _list_removals(items):
    return [partial(items.remove, item) for item in reversed(items)]


def _list_halves(items):
    middle = len(items) // 2
    halves = [slice(middle, None), slice(middle)] if middle > 1 else []
    return [partial(items.__delitem__, half) for half in halves]


def _list_option_removals(program):
    for letter, actor_class in program.classes.items():
        scripts = [script for script in program.list_scripts() if script.key[0] == letter]
        needed = {OPTION_OF_OPERATION.get(step.op) for script in scripts for step in script.steps}
        needed.add("entity")  # The asks of an entity have other rules.
        if "trigger" in actor_class.options:
            needed.add("tables")
        for option in actor_class.options:
            if option not in needed:
                yield partial(actor_class.options.remove, option)
