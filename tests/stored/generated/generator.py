"""Draws the program of a seed.

A program that may use all features seldom has two rare ones side by side. So each seed first draws
a few *common* features, and then a random part of the others. That is swarm testing.

Starting a host costs more than its messages. So a program has several *groups* of keys, and each
group draws its own operations and calls.
"""

import random

from tests.stored.generated.programs import (
    ANSWERS,
    CALLS,
    FAILURES,
    FAULTS,
    HOOKS,
    INSERTS,
    INTERLEAVED,
    OPERATIONS,
    OPTION_OF_OPERATION,
    OPTIONS,
    REFUSED_ROWS,
    RETRIED,
    UNCOUNTED,
    WAITS,
    Action,
    ActorClass,
    Fault,
    Program,
    Script,
    Step,
)

# "misuse" allows what the manual refuses, and "retries" a message that fails for five minutes.
_HABITS = ("misuse", "failing_hook", "job_ask", "periodic")
_CALL_FEATURES = tuple(f"by_{kind}" for kind in CALLS)
_WORLD = ("faults", "max_active", "crowd", "retries")
FEATURES = (*OPERATIONS, *_CALL_FEATURES, *OPTIONS, *HOOKS, *FAULTS, *_HABITS, *_WORLD)

_USUAL_CHANCE = 0.4
_COMMON_CHANCE = 0.9
_CHANCES = {
    **dict.fromkeys(("retries",), 0.04),
    **dict.fromkeys(("max_active", "idle_timeout", "trigger", "unique", "crowd", "stopped"), 0.12),
    **dict.fromkeys(("bad_row", "stop", "refresh_followers", "pause", "store_loss"), 0.2),
    **dict.fromkeys(("misuse", "constructor", "save_every", "pipe", "schedule", "raises"), 0.2),
    **dict.fromkeys(("faults", "failing_hook", "stash", "started", "columns", "by_stream"), 0.25),
    **dict.fromkeys(("tables", "duplicate", "clash"), 0.55),
    "set": 0.9,
}
# A common feature makes those common that it needs to have an effect.
_NEEDS = {
    **{op: [option] for op, option in OPTION_OF_OPERATION.items()},
    **{fault: ["faults"] for fault in FAULTS},
    "tables": ["insert", "duplicate"],
    "trigger": ["tables", "insert"],
    "unique": ["clash"],
    "keep_events": ["emit"],
    "members_changed": ["by_snapshot"],
    "failing_hook": ["members_changed", "by_snapshot"],
    "broadcast": ["by_snapshot"],
    "refresh_followers": ["by_snapshot"],
    "cancel_reminder": ["remind"],
    "periodic": ["remind"],
    "cancel_job": ["submit"],
    "send_event": ["submit"],
    "job_ask": ["submit"],
}
# Rows meet most other features, so they are common more often.
_COMMON_CANDIDATES = (*(name for name in FEATURES if name != "retries"), *["tables"] * 8)

_SENDING = ("send", "tell", "remind", "submit", "schedule", "pipe", "ask", "transact")
_HARMFUL = (*FAILURES, *REFUSED_ROWS, "stop", "stash", "defer_reply", "delete", "refresh_followers")
_KIND_OF_MESSAGE = {"send": "stored", "tell": "tell", "schedule": "timer", "pipe": "task"}
_MISUSES = {
    "transact": ANSWERS,
    "ask_id": ("defer_reply",),
    "job_ask": ("defer_reply",),
    "concurrent": (*ANSWERS, *INSERTS),
    "stream": (*ANSWERS, *INSERTS),
    "task": INSERTS,
    "snapshot": INSERTS,
    "constructor": (*INSERTS, "remind"),
    "started": (*INSERTS, "remind"),
}
# Scripts of these kinds have no other operations. A snapshot must not change anything.
_FEW_OPERATIONS = {
    "snapshot": INSERTS,
    "constructor": ("set", "put", "emit", "insert", "remind"),
    "stopped": ("set", "put", "emit", "insert"),
}
_DEPTH_MAX = 2
_DELAYS_S = (0.001, 0.03, 0.03, 1.5)
_AFTER_FAULTS_S = 20


def generate(seed, without=()):
    """Return the program of a seed. It has none of the features in `without`."""
    return _ProgramGenerator(seed, without).draw_program()


class _ProgramGenerator:
    def __init__(self, seed, without):
        self.seed = seed
        self.random = random.Random(seed)
        self.without = without
        chosen = self.random.sample(_COMMON_CANDIDATES, self.random.choice([0, 2, 3, 4, 5]))
        self.common = {*chosen, *(need for name in chosen for need in _NEEDS.get(name, ()))}
        self.world = self.draw_features(_WORLD)
        options = self.draw_features(OPTIONS)
        self.classes = {name: self._draw_class(options) for name in "AB"}

    def draw_features(self, names):
        drawn = [name for name in names if self.random.random() < self._get_chance(name)]
        return [name for name in drawn if name not in self.without]

    def _get_chance(self, name):
        return _COMMON_CHANCE if name in self.common else _CHANCES.get(name, _USUAL_CHANCE)

    def _draw_class(self, options):
        chosen = {option for option in options if self.random.random() < 0.75}
        if "trigger" in chosen:
            chosen.add("tables")
        if {"tables", "save_every"} <= chosen:  # The manual refuses such a class.
            chosen -= self.random.choice([{"save_every"}, {"tables", "trigger"}])
        return ActorClass(sorted(chosen))

    def draw_program(self):
        program = Program(self.classes, seed=self.seed)
        choice = self.random.choice
        fault_kinds = self.draw_features(FAULTS) if "faults" in self.world else []
        program.host_count = choice([1, 2, 2, 3] if fault_kinds else [1, 1, 1, 2])
        program.commit_s = choice([0.0, 0.002, 0.002, 0.02, 0.15])
        program.strategy = choice(["fifo", "fifo", "random"])
        program.has_engines = self.random.random() < 0.3
        program.has_local_caller = not fault_kinds and self.random.random() < 0.5
        groups = [_GroupGenerator(self, name) for name in "abcdef"]
        self._draw_hooks(groups[0])
        has_sending_hook = any(step.scripts for step in program.list_steps())
        if has_sending_hook:  # Its messages would start the keys that have stopped, for ever.
            for actor_class in self.classes.values():
                actor_class.options = sorted(set(actor_class.options) - {"idle_timeout"})
        elif "max_active" in self.world:
            program.max_active = 2
        if "crowd" in self.world:
            program.crowd = self._draw_crowd()
        shared_span_s = choice([0.05, 0.5, 3])
        for group in groups:
            span_s = shared_span_s if fault_kinds else choice([0, 0.02, 0.2, 3])
            program.actions += group.draw_actions(span_s, program.host_count)
        if fault_kinds:
            self._add_faults(program, fault_kinds)
        program.actions.sort(key=lambda action: action.at_s)
        return program

    def _draw_hooks(self, group):
        for kind in self.draw_features(HOOKS):
            for name, actor_class in self.classes.items():
                if self.random.random() < 0.75:
                    may_fail = kind == "members_changed" and "failing_hook" in group.habits
                    hook = group.draw_script(kind, f"{name}/", 1, is_harmless=not may_fail)
                    actor_class.hooks.append(hook)

    def _draw_crowd(self):
        """Return a script that changes a key, and perhaps one that only reads it."""
        name = self.random.choice("AB")
        ops = ["set", "emit"]
        if "tables" in self.classes[name].options:
            ops += ["insert"] * 4
        kind = self.random.choice(["ask", "ask_id", "transact", "stored"])
        writer = Script(kind, f"{name}/hot", steps=[Step(self.random.choice(ops))])
        reader = Script("ask", f"{name}/hot")
        return self.random.choice([[writer], [writer, reader]])

    def _add_faults(self, program, kinds):
        for kind in self.random.sample(kinds, min(2, len(kinds))):
            for _ in range(self.random.choice([1, 1, 2])):
                at_s = self.random.choice(program.actions).at_s + self.random.uniform(0, 0.03)
                host = self.random.randrange(program.host_count)
                program.faults.append(Fault(round(at_s, 4), kind, host))
        outages = [fault for fault in program.faults if fault.kind == "outage"]
        if outages:  # The model has no rules for hosts that come or go during an outage.
            program.faults = outages
        if self.random.random() < 0.3:  # These calls show whether the hosts have recovered.
            for action in self.random.sample(program.actions, 8):
                action.at_s += _AFTER_FAULTS_S


class _GroupGenerator:
    def __init__(self, program_generator, name):
        self.name = name
        self.random = program_generator.random
        self.classes = program_generator.classes
        self.has_retries = "retries" in program_generator.world
        draw_features = program_generator.draw_features
        ops = draw_features(OPERATIONS)
        self.ops = self.random.sample(ops, min(len(ops), self.random.choice([3, 5, 7, 20])))
        self.ops += [op for op in ops if op in program_generator.common]
        self.ops += [op for op in ops if op in ("set", "insert") and self.random.random() < 0.5]
        self.calls = [name.removeprefix("by_") for name in draw_features(_CALL_FEATURES)] or ["ask"]
        self.habits = draw_features(_HABITS)
        self.async_share = self.random.choice([0, 0.3, 0.8])
        first, second = self.random.sample("AB", 2)
        classes = self.random.choice([first, first * 2, first + second, first * 2 + second])
        self.keys = [f"{letter}/{name}{number}" for number, letter in enumerate(classes)]

    def draw_actions(self, span_s, host_count):
        count = self.random.randint(3, 12)
        times_s = [round(self.random.uniform(0, span_s), 4) for _ in range(count)]
        return [self._draw_action(at_s, host_count) for at_s in times_s]

    def _draw_action(self, at_s, host_count):
        choice = self.random.choice
        kind = choice(self.calls)
        action = Action(at_s, [], self.name, has_id=kind in ("ask_id", "stored"))
        if kind == "transact":
            action.scripts = self._draw_transaction(self.keys, 0)
            action.has_id = choice([False, True])
        else:
            action.scripts = [self.draw_script(kind, choice(self.keys), 0)]
        if kind == "snapshot":
            action.member = choice([None, "ada", "ada", "bob"])
            action.follows_for_s = choice([None, None, 0.05, 5])
            action.host = choice([None, None, self.random.randrange(host_count)])
        if action.has_id and self.random.random() < 0.3:
            action.again_after_s = choice([0, 0.003, 1])
        return action

    def _draw_transaction(self, keys, depth):
        chosen = self.random.choices(keys, k=self.random.randint(1, 3))
        return [self.draw_script("transact", key, depth) for key in chosen]

    def draw_script(self, kind, key, depth, is_harmless=False):
        """Return a script. A harmless one, and all that follows from it, fails and ends nothing."""
        may_misuse = "misuse" in self.habits and self.random.random() < 0.3
        script = Script(kind, key, is_async=self._draw_is_async(kind, may_misuse))
        banned = self._list_banned(script, depth, is_harmless)
        if not may_misuse or (is_harmless and kind not in UNCOUNTED):
            banned.update(_MISUSES.get(kind, ()))
        ops = [op for op in self.ops if op not in banned]
        for _ in range(self.random.choice([0, 1, 1, 2, 2, 3, 3, 4, 5]) if ops else 0):
            op = self.random.choice(ops)
            if op in _HARMFUL and self.random.random() < 0.3:
                op = self.random.choice(ops)
            if op in ANSWERS and any(step.op in ANSWERS for step in script.steps):
                continue
            step = self._draw_step(op, key, depth + 1, is_harmless or kind in HOOKS)
            script.steps.insert(0 if op == "stash" else len(script.steps), step)
            if op in ("raise", "reject"):
                break
        return script

    def _draw_is_async(self, kind, may_misuse):
        if kind in INTERLEAVED:
            return True
        if kind in ("snapshot", "constructor") or (kind == "transact" and not may_misuse):
            return False
        return self.random.random() < self.async_share

    def _list_banned(self, script, depth, is_harmless):
        """Return the operations that have no meaning in a script, or would never let it end."""
        options = self.classes[script.key[0]].options
        banned = {op for op, option in OPTION_OF_OPERATION.items() if option not in options}
        banned.update(set(OPERATIONS) - set(_FEW_OPERATIONS.get(script.kind, OPERATIONS)))
        if not script.is_async:
            banned.update(WAITS)
        if script.kind in HOOKS or not self._list_later_keys(script.key):
            banned.update(("ask", "transact"))
        if depth >= _DEPTH_MAX:
            banned.update(_SENDING)
        if is_harmless:
            banned.update(_HARMFUL)
        if script.kind in HOOKS:  # A hook that stops its actor asks to be run again.
            banned.update(("stop", "pipe", *ANSWERS))
        if script.kind == "timer":
            banned.update(ANSWERS)
        if script.kind == "task":
            banned.update(("reply", "pipe"))
        if script.kind in RETRIED and not self.has_retries:
            banned.update(("raise", "bad_row", "clash"))
        if script.kind == "transact" and "delete" in self.ops:
            banned.add("clash")  # The `delete` of another part could take the value back.
        return banned

    def _list_later_keys(self, key):
        """Return the keys that a key may wait for, so that no asks form a cycle."""
        return [other for other in self.keys if other > key]

    def _draw_step(self, op, key, depth, is_harmless):
        choice = self.random.choice
        step = Step(op)
        if op in ("put", "pop", "cancel_reminder"):
            step.name = choice("xy")
        if op in ("sleep", "remind", "defer_reply", "schedule"):
            step.seconds = choice(_DELAYS_S)
        if op in _KIND_OF_MESSAGE:
            recipient = choice(self.keys) if op in ("send", "tell") else key
            kind = _KIND_OF_MESSAGE[op]
            step.scripts = [self.draw_script(kind, recipient, depth, is_harmless or op == "pipe")]
        elif op == "ask":
            step.scripts = [self.draw_script("ask", choice(self._list_later_keys(key)), depth)]
        elif op == "transact":
            step.scripts = self._draw_transaction(self._list_later_keys(key), _DEPTH_MAX)
            step.has_id = choice([False, True, True])
        elif op == "remind":
            self._fill_reminder(step, key, depth, is_harmless)
        elif op == "submit":
            self._fill_job(step, key, depth, is_harmless)
        return step

    def _fill_reminder(self, step, key, depth, is_harmless):
        if "periodic" in self.habits and self.random.random() < 0.3:
            step.seconds = self.random.choice([0.03, 1.5])
            step.scripts = [self.draw_script("periodic", key, _DEPTH_MAX, is_harmless=True)]
        else:
            step.name = self.random.choice("xy")
            step.scripts = [self.draw_script("reminder", key, depth, is_harmless)]

    def _fill_job(self, step, key, depth, is_harmless):
        step.scripts = [self.draw_script("update", key, depth, is_harmless)]
        if "job_ask" in self.habits and not is_harmless and self.random.random() < 0.5:
            asked_key = self.random.choice(self.keys)
            step.scripts.append(self.draw_script("job_ask", asked_key, _DEPTH_MAX))
        elif {"cancel_job", "send_event"} & set(self.ops) and self.random.random() < 0.6:
            step.seconds = 4
