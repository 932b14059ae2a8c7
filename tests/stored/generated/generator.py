"""Draws the program of a seed.

A program that may use all features seldom has two rare ones side by side. So each seed first draws
a few *common* features, and then a random part of the others. That is swarm testing.

Starting a host costs more than its messages. So a program has several *groups* of keys, and each
group draws its own operations and calls. In a program with faults, most calls and all faults are
near a few *moments*, so that each fault meets the calls of all groups.
"""

import random

from tests.stored.generated.programs import (
    ANSWERS,
    CALLS,
    DEPLOYS,
    FAILURES,
    FAULTS,
    FOLLOWS,
    HOOKS,
    INSERTS,
    INTERLEAVED,
    LOSSES,
    OPERATIONS,
    OPTION_OF_OPERATION,
    OPTIONS,
    OUTAGES,
    POISON,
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
_HABITS = ("misuse", "failing_hook", "job_ask", "periodic", "impatience", "slow_followers")
_CALL_FEATURES = tuple(f"by_{kind}" for kind in CALLS)
_WORLD = ("faults", "max_active", "crowd", "retries", POISON)
FEATURES = (*OPERATIONS, *_CALL_FEATURES, *OPTIONS, *HOOKS, *FAULTS, *_HABITS, *_WORLD)

_USUAL_CHANCE = 0.4
_COMMON_CHANCE = 0.9
_CHANCES = {
    **dict.fromkeys(("retries", POISON), 0.04),
    **dict.fromkeys(("entity", "new_columns", "large_state", "by_history", "drop_table"), 0.12),
    **dict.fromkeys(("max_active", "idle_timeout", "trigger", "unique", "crowd", "stopped"), 0.12),
    **dict.fromkeys(("bad_row", "stop", "refresh_followers", "impatience", "slow_followers"), 0.2),
    **dict.fromkeys(("misuse", "constructor", "save_every", "pipe", "schedule", "raises"), 0.2),
    **dict.fromkeys(("failing_hook", "stash", "started", "columns", "by_stream"), 0.25),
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
    "failing_hook": ["members_changed", "by_snapshot", "tables", "duplicate"],
    "misuse": ["tables", "insert", "started"],
    "held_store": ["faults", "by_transact", "crash"],
    "store_loss": ["faults", "delete"],
    "entity": ["send", "ask", "faults", "reset"],
    "save_every": ["raise_once", "by_stored"],
    "save": ["raise_once", "by_stored"],
    "broadcast": ["by_snapshot"],
    "refresh_followers": ["by_snapshot"],
    "cancel_reminder": ["remind"],
    "periodic": ["remind"],
    "cancel_job": ["submit"],
    "send_event": ["submit"],
    "job_ask": ["submit"],
    "by_history": ["emit"],
    "slow_followers": ["by_snapshot", "broadcast"],
    "by_transact": ["reject", "raise"],
    "drop": ["faults", "by_stored", "send"],
    "replay": ["faults", "by_stored", "reject"],
    "drop_table": ["faults", "new_columns"],
    "new_columns": ["delete"],
}
# Rows meet most other features, so they are common more often.
_COMMON_CANDIDATES = [name for name in FEATURES if name not in ("retries", POISON)]
_COMMON_CANDIDATES += ["tables", "by_transact"] * 6 + ["members_changed", "new_columns"] * 3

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
    "history": (),
    "snapshot": INSERTS,
    "constructor": ("set", "put", "emit", "insert", "remind"),
    "stopped": ("set", "put", "emit", "insert"),
}
# stored-details.md, "Entity": it has no concurrent method and no stream, and its asks count once.
_NO_CALLS_OF_ENTITIES = ("tell", "concurrent", "stream", "history")
_NO_OPERATIONS_OF_ENTITIES = ("pipe", "schedule", "stash")
_FAULT_SECONDS = {
    "pause": (2.0, 8.0, 8.0),
    "split": (1.0, 8.0),
    "late_commit": (1.5, 3.0),
    "held_store": (0.3, 3.0),
    "held_link": (0.4, 1.2),
    "reset": (0.05, 0.4),
    "store_loss": (0.05, 0.3, 1.0),
    "deploy_all": (0.5, 0.5, 6.0),
    "drop": (0.05, 0.5),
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
        if "entity" in chosen:
            chosen -= {"save_every", "raises"}
        if {"tables", "save_every"} <= chosen:  # The manual refuses such a class.
            chosen -= self.random.choice([{"save_every"}, {"tables", "trigger"}])
        return ActorClass(sorted(chosen))

    def draw_program(self):
        program = Program(self.classes, seed=self.seed)
        choice = self.random.choice
        fault_kinds = self._draw_fault_kinds()
        has_faults = bool(fault_kinds) or POISON in self.world
        program.host_count = choice([1, 2, 2, 2, 3] if has_faults else [1, 1, 2, 2, 3])
        program.commit_s = choice([0.0, 0.002, 0.02, 0.02, 0.15])
        program.strategy = choice(["fifo", "fifo", "random"])
        program.has_engines = self.random.random() < 0.3 or "engine_restart" in fault_kinds
        program.has_worker = self.random.random() < 0.3
        program.has_local_caller = not has_faults and self.random.random() < 0.5
        groups = [_GroupGenerator(self, name, program.host_count) for name in "abcdef"]
        self._draw_hooks()
        has_sending_hook = any(step.scripts for step in program.list_steps())
        if has_sending_hook:  # Its messages would start the keys that have stopped, for ever.
            for actor_class in self.classes.values():
                actor_class.options = sorted(set(actor_class.options) - {"idle_timeout"})
        elif "max_active" in self.world:
            program.max_active = 2
        if "crowd" in self.world:
            program.crowd = self._draw_crowd()
        shared_timing = _Timing(self.random, choice([0.5, 3, 10]), program.commit_s)
        for group in groups:
            own_timing = _Timing(self.random, choice([0, 0.02, 0.2, 3]), program.commit_s)
            program.actions += group.draw_actions(shared_timing if has_faults else own_timing)
            if fault_kinds:
                program.actions += group.draw_reads(shared_timing)
        if POISON in self.world:
            program.actions.append(groups[0].draw_poison(shared_timing))
        elif fault_kinds:
            self._add_faults(program, fault_kinds, shared_timing)
        program.actions.sort(key=lambda action: action.at_s)
        return program

    def _draw_hooks(self):
        group = _GroupGenerator(self, "a", host_count=1)
        group.ops += [op for op in ("duplicate", "clash") if op in self.common]
        for kind in self.draw_features(HOOKS):
            for name, actor_class in self.classes.items():
                # An entity stores the changes of its other hooks by rules of its own.
                has_hook = kind == "members_changed" or "entity" not in actor_class.options
                if has_hook and self.random.random() < 0.75:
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

    def _draw_fault_kinds(self):
        kinds = self.draw_features(FAULTS) if "faults" in self.world else []
        kinds = self.random.sample(kinds, len(kinds))
        kinds.sort(key=lambda kind: kind not in self.common)
        kinds = kinds[: self.random.choice([1, 2, 3])]
        if any("new_columns" in actor_class.options for actor_class in self.classes.values()):
            kinds = ["deploy_all", *self.random.choices(DEPLOYS[:3], k=2), *kinds[:1]]
        return [kind for kind in kinds if kind not in self.without]

    def _add_faults(self, program, kinds, timing):
        for kind in kinds:
            count = 1 if kind in DEPLOYS else self.random.choice([1, 2, 2])
            for _ in range(count):
                at_s = timing.draw() if kind in DEPLOYS else timing.draw_near_moment()
                program.faults += self._draw_faults(program, kind, at_s)
        program.faults.sort(key=lambda fault: fault.at_s)
        deploys = [fault for fault in program.faults if fault.kind in DEPLOYS]
        for number, fault in enumerate(deploys):
            is_upgrade = number == 0 or fault.kind == "deploy_all"
            fault.release = 1 if is_upgrade else self.random.choice([0, 0, 1])
        if self.random.random() < 0.1:  # These calls show whether the hosts have recovered.
            for action in self.random.sample(program.actions, 8):
                action.at_s += _AFTER_FAULTS_S

    def _draw_faults(self, program, kind, at_s):
        """Return a fault, and any other that it needs."""
        choice = self.random.choice
        hosts = range(program.host_count)
        fault = Fault(at_s, kind, choice(hosts), choice(_FAULT_SECONDS.get(kind, [None])))
        if kind in ("held_link", "reset"):
            fault.peer = choice([None, *hosts[1:]])
        if kind in (*LOSSES, *OUTAGES, "held_link") and self.random.random() < 0.6:
            # So the fault meets a commit on its way, or the response to one.
            kinds = [script.kind for script in program.list_scripts() if script.steps]
            fault.follows = choice(kinds or [None])
            fault.host = choice([0, 0, 1])
            fault.lag_s = choice([0, 0.75 * program.commit_s])
        if kind == "replay":
            fault.at_s += choice([0.5, 3])
        if kind == "drop":
            scripts = [script for script in program.list_scripts() if script.kind == "stored"]
            keys = [script.key for script in scripts if not script.key.endswith("/")]
            fault.key = choice(keys or ["A/a0"])
        if kind == "drop_table":
            fault.key = choice(["A/", "B/"])
            if program.has_option(fault.key, "unique"):  # The next table would lack the index.
                return []
            return [fault, Fault(at_s, choice(["join", "deploy"]), fault.host)]
        return [fault]


class _Timing:
    """Draws times within a span. Most are within a few commits after one of three moments."""

    def __init__(self, rng, span_s, commit_s):
        self._random = rng
        self._span_s = span_s
        self._nearness_s = min(span_s, 0.01 + 3 * commit_s)
        self._start_s = rng.choice([0, 1])  # The first followers may have their snapshots by then.
        self._moments_s = [self._start_s + rng.uniform(0, span_s) for _ in range(3)]

    def draw_near_moment(self):
        moment_s = self._random.choice(self._moments_s)
        return round(moment_s + self._random.uniform(0, self._nearness_s), 4)

    def draw(self):
        if self._random.random() < 0.7:
            return self.draw_near_moment()
        return round(self._start_s + self._random.uniform(0, self._span_s), 4)


class _GroupGenerator:
    def __init__(self, program_generator, name, host_count):
        self.name = name
        self.host_count = host_count
        self.without = program_generator.without
        self.random = program_generator.random
        self.classes = program_generator.classes
        self.has_retries = "retries" in program_generator.world
        draw_features = program_generator.draw_features
        ops = draw_features(OPERATIONS)
        if POISON in program_generator.world:  # Jobs have rules of their own for many crashes.
            ops = [op for op in ops if op != "submit"]
        self.ops = self.random.sample(ops, min(len(ops), self.random.choice([3, 5, 7, 20])))
        self.ops += [op for op in ops if op in program_generator.common]
        self.ops += [op for op in ops if op in ("set", "insert") and self.random.random() < 0.5]
        self.calls = [name.removeprefix("by_") for name in draw_features(_CALL_FEATURES)] or ["ask"]
        self.calls += [kind for kind in self.calls if f"by_{kind}" in program_generator.common] * 2
        self.habits = draw_features(_HABITS)
        self.async_share = self.random.choice([0, 0.3, 0.8])
        self.host_share = self.random.choice([0, 0.3, 0.8])
        first, second = self.random.sample("AB", 2)
        classes = self.random.choice([first, first * 2, first + second, first * 2 + second])
        self.keys = [f"{letter}/{name}{number}" for number, letter in enumerate(classes)]
        # Messages share their commits only if several arrive together.
        self.is_rush = self.random.random() < 0.35
        if self.is_rush:
            self._prepare_rush(first, second)

    def _prepare_rush(self, first, second):
        """Give the group few operations, and let most of its scripts change something."""
        self.ops = self.random.sample(self.ops, min(len(self.ops), 4))
        self.ops += ["set", "set"]
        if "tables" in self.classes[first].options:
            self.ops += ["insert", "insert"]
            self.ops += self.random.choice([[], ["duplicate"], ["duplicate"]])
            self.ops += self.random.sample(ANSWERS, 1)
        self.keys = [f"{first}/{self.name}0"]
        if "transact" in self.calls and self.random.random() < 0.7:
            self.calls += ["transact"] * len(self.calls)
            self.ops += self.random.choice([[], ["reject"]])
            self.keys += [f"{second}/{self.name}1", f"{first}/{self.name}2"]
        self.ops = [op for op in self.ops if op not in self.without]

    def draw_actions(self, timing):
        if self.is_rush:
            times_s = [timing.draw_near_moment()] * 7 + [timing.draw() for _ in range(4)]
        else:
            times_s = [timing.draw() for _ in range(self.random.randint(3, 10))]
        actions = [self._draw_action(at_s, self.random.choice(self.calls)) for at_s in times_s]
        if "snapshot" in self.calls and self.random.random() < 0.6:
            actions += self._draw_audience()
        return actions

    def _draw_audience(self):
        """Return two followers of one key, which are there from the start to the end."""
        key = self.random.choice(self.keys)
        hosts = {"ada": None, "bob": self.random.randrange(self.host_count)}
        return [
            Action(0, [Script("snapshot", key)], self.name, member=member, host=host)
            for member, host in hosts.items()
        ]

    def draw_reads(self, timing):
        """Return a read of each key. It loads the key while a fault may still be going on."""
        at_s = timing.draw_near_moment() + self.random.choice([1.5, 2.5])
        return [Action(at_s, [self._make_read(key)], self.name) for key in self.keys]

    def _make_read(self, key):
        return Script("ask_id" if self._is_entity(key) else "ask", key)

    def draw_poison(self, timing):
        """Return an action whose message, or whose reminder, crashes each host that handles it."""
        kind = self.random.choice(["stored", "reminder", "periodic", "ask_id"])
        key = self.random.choice(self.keys)
        script = Script(kind, key, is_async=True, steps=[Step(POISON)])
        if kind in ("reminder", "periodic"):
            step = Step("remind", "poison" if kind == "reminder" else None, 0.5, [script])
            script = Script("ask_id", key, steps=[step])
        return Action(timing.draw(), [script], self.name, has_id=True)

    def _is_entity(self, key):
        return "entity" in self.classes[key[0]].options

    def _draw_action(self, at_s, kind):
        choice = self.random.choice
        key = choice(self.keys)
        if self._is_entity(key) and kind in _NO_CALLS_OF_ENTITIES:
            kind = "ask"
        action = Action(at_s, [], self.name, has_id=kind in ("ask_id", "stored"))
        if kind == "transact":
            action.scripts = self._draw_transaction(self.keys, 0)
            action.has_id = choice([False, True])
        else:
            action.scripts = [self.draw_script(kind, key, 0)]
        if kind not in ("tell", *INTERLEAVED) and self.random.random() < self.host_share:
            action.host = self.random.randrange(self.host_count)
        if kind in FOLLOWS:
            self._fill_follower(action)
        else:
            self._fill_call(action)
        return action

    def _fill_follower(self, action):
        choice = self.random.choice
        action.follows_for_s = choice([None, None, 0.05, 5])
        if action.kind == "snapshot":
            action.member = choice([None, "ada", "ada", "bob"])
        if "slow_followers" in self.habits:
            action.rests_s = choice([None, 0.5])

    def _fill_call(self, action):
        choice = self.random.choice
        script = action.scripts[0]
        habit = choice(["repeat", "repeat", "send", None, None, None])
        if habit == "repeat" and action.has_id:
            action.again_after_s = choice([0, 0.003, 1])
        elif habit == "send" and action.kind == "stored":
            action.scripts.append(self.draw_script("ask", script.key, _DEPTH_MAX))
        elif habit == "send" and action.kind == "ask_id" and action.has_id:
            # This step means the same in the handler of an ask and of a stored message.
            script.steps = [Step("set")]
            action.is_sent_again = True
            action.timeout_s = choice([None, 0.001, 0.05])
        if "impatience" in self.habits and action.kind in ("ask", "ask_id", "transact"):
            action.timeout_s = choice([None, 0.05, 0.3, 1])

    def _draw_transaction(self, keys, depth):
        chosen = self.random.choices(keys, k=self.random.choice([1, 2, 2, 3, 3]))
        return [self.draw_script("transact", key, depth) for key in chosen]

    def draw_script(self, kind, key, depth, is_harmless=False):
        """Return a script. A harmless one, and all that follows from it, fails and ends nothing."""
        if kind == "ask" and self._is_entity(key):
            kind = "ask_id"
        may_misuse = "misuse" in self.habits and (kind in HOOKS or self.random.random() < 0.3)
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
            # Each further failure would make the run wait much longer for a retry.
            has_failure = any(step.op == "raise_once" for step in script.steps)
            if op == "raise_once" and has_failure and not self.has_retries:
                continue
            step = self._draw_step(op, key, depth + 1, is_harmless or kind in HOOKS)
            script.steps.insert(0 if op == "stash" else len(script.steps), step)
            # The `delete` of an entity acts at the end of its handler.
            if op in ("raise", "reject") or (op == "delete" and self._is_entity(key)):
                break
        return script

    def _draw_is_async(self, kind, may_misuse):
        if kind in INTERLEAVED:
            return True
        if kind in (*FOLLOWS, "constructor") or (kind == "transact" and not may_misuse):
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
        has_shared_writes = script.kind == "transact" or "pipe" in self.ops
        has_shared_writes |= not set(INTERLEAVED).isdisjoint(self.calls)
        if has_shared_writes and "delete" in self.ops:
            banned.add("clash")  # The `delete` of another part could take the value back.
        return banned | self._list_banned_for_entities(script)

    def _list_banned_for_entities(self, script):
        banned = set()
        if self._is_entity(script.key):
            banned.update(_NO_OPERATIONS_OF_ENTITIES)
        if self._is_entity(script.key) and script.kind in ("transact", *HOOKS):
            banned.add("delete")
        if all(map(self._is_entity, self.keys)):
            banned.add("tell")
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
        if op == "broadcast" and "slow_followers" in self.habits:
            step.is_large = True
        if op in _KIND_OF_MESSAGE:
            listeners = [other for other in self.keys if not self._is_entity(other)]
            recipient = choice({"send": self.keys, "tell": listeners}.get(op, [key]))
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
            if self.random.random() < 0.5:
                step.scripts.append(self.draw_script("job_send", asked_key, _DEPTH_MAX, True))
            step.scripts.append(self.draw_script("job_ask", asked_key, _DEPTH_MAX))
        elif {"cancel_job", "send_event", "delete"} & set(self.ops) and self.random.random() < 0.6:
            step.seconds = 4
