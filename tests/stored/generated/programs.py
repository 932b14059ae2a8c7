"""What a generated program is, and its form as JSON.

A *program* has two classes of stored actors, timed actions of callers, and faults. Each message
names a *script*, which is the body of its handler. A *step* that sends a message holds the script
of that message, so a program is a finite tree.

A file of JSON stays valid when the generator changes, whereas a seed then gives another program.
"""

from dataclasses import dataclass, field

from pydantic import TypeAdapter

# --- the kinds of scripts, by what runs them ---

CALLS = ("ask", "ask_id", "tell", "stored", "transact", "concurrent", "stream", "snapshot")
CALLS += ("history",)  # No handler runs for a reader of the history, so its script has no steps.
FOLLOWS = ("snapshot", "history")
HOOKS = ("constructor", "started", "stopped", "members_changed")
# These run any number of times, and no message stands for one run.
UNCOUNTED = (*HOOKS, "snapshot")
# These wait in the store, and Holon retries them.
RETRIED = ("stored", "reminder", "periodic", "update", "job_send")
# These run beside the handlers of their key.
INTERLEAVED = ("concurrent", "stream", "task")

# --- the operations of steps ---

STATE_CHANGES = ("set", "put", "pop", "emit", "delete")
CHANGES = (*STATE_CHANGES, "insert", "send", "remind", "cancel_reminder", "submit")
INSERTS = ("insert", "duplicate", "bad_row")
# A table refuses the row of these. "clash" sets a column to a value that a unique index has.
REFUSED_ROWS = ("duplicate", "bad_row", "clash")
WAITS = ("save", "sleep", "ask", "transact")
POISON = "crash"  # This ends the process of its handler, each time.
FAILURES = ("raise", "raise_once", "reject")
ANSWERS = ("reply", "defer_reply", "stash")
JOB_CALLS = ("cancel_job", "send_event")
OPERATIONS = (
    *(*CHANGES, *REFUSED_ROWS, *WAITS, *FAILURES, *ANSWERS, *JOB_CALLS),
    *("tell", "schedule", "pipe", "broadcast", "refresh_followers", "stop"),
)

# --- the options of classes, and faults ---

OPTIONS = (
    *("dict", "columns", "unique", "tables", "trigger"),
    *("save_every", "keep_events", "idle_timeout", "raises"),
    # The last one makes the later release of a class differ: it gains a field and two columns.
    *("large_state", "entity", "new_columns"),
)
OPTION_OF_OPERATION = {
    "put": "dict",
    "pop": "dict",
    "clash": "unique",
    **dict.fromkeys(INSERTS, "tables"),
}
KEPT_EVENTS = 2
# These lose what is only in memory. The other faults lose nothing.
LOSSES = ("crash", "power_cut", "late_commit", "pause", "split", "reset", "store_loss", "drop")
# During these, one host or all hosts do not reach the store.
OUTAGES = ("outage", "held_store")
DEPLOYS = ("deploy", "deploy_all", "join", "engine_restart")
FAULTS = (*LOSSES, *OUTAGES, *DEPLOYS, "held_link", "drop_table", "replay")

CROWD_SIZE = 40


@dataclass(eq=False)
class Step:
    op: str
    name: str | None = None  # This names an entry or a reminder.
    seconds: float | None = None  # This is a delay, or how long a job waits for an event.
    scripts: list[Script] = field(default_factory=list)
    has_id: bool = False  # Only a transaction may have one.
    is_large: bool = False  # A follower that lags by two such broadcasts has a gap.


@dataclass(eq=False)
class Script:
    kind: str
    key: str  # "A/x" is the key "x" of the class A. A hook has only "A/".
    is_async: bool = False
    steps: list[Step] = field(default_factory=list)

    def walk(self):
        """Yield this script, and those of all messages that follow from it."""
        yield self
        for step in self.steps:
            for script in step.scripts:
                yield from script.walk()


@dataclass(eq=False)
class Action:
    """One call from outside. A transaction has several scripts, and so has a send that an ask
    follows.
    """

    at_s: float
    scripts: list[Script]
    group: str = ""  # The actions of one group share their keys.
    has_id: bool = False
    again_after_s: float | None = None  # The caller repeats the call with its id.
    is_sent_again: bool = False  # After the ask, the caller sends its message with its id.
    timeout_s: float | None = None  # With None, the caller outwaits all faults.
    member: str | None = None
    follows_for_s: float | None = None  # None follows to the end.
    rests_s: float | None = None  # A slow follower waits this long after each item.
    host: int | None = None  # The caller runs in this host, and ends with it.

    @property
    def kind(self):
        return self.scripts[0].kind


@dataclass(eq=False)
class ActorClass:
    options: list[str] = field(default_factory=list)
    hooks: list[Script] = field(default_factory=list)

    def find_hook(self, kind):
        return next((hook for hook in self.hooks if hook.kind == kind), None)


@dataclass(eq=False)
class Fault:
    at_s: float
    kind: str
    host: int = 0
    seconds: float | None = None  # This is how long it lasts, unless it has its usual length.
    peer: int | None = None  # The other end of a link, counted from `host`. None is the client.
    release: int = 0  # A host that starts has this release of the classes, 0 or 1.
    key: str | None = None  # An operator drops the messages of this key, or its class's table.
    # With a kind of script here, the fault waits until one of those changes something, and then for
    # `lag_s`. Its `host` then counts from the host of that attempt.
    follows: str | None = None
    lag_s: float = 0.0


@dataclass(eq=False)
class Program:
    classes: dict[str, ActorClass]
    actions: list[Action] = field(default_factory=list)
    faults: list[Fault] = field(default_factory=list)
    # Before all actions, `CROWD_SIZE` callers arrive together, and take turns with these scripts.
    crowd: list[Script] = field(default_factory=list)
    seed: int = 0  # This is the seed of the simulation.
    strategy: str = "fifo"
    host_count: int = 1
    commit_s: float = 0.0  # With 0, the store has its default delays.
    max_active: int | None = None
    has_engines: bool = False
    has_local_caller: bool = False  # The caller is the first host, and not a client.
    has_worker: bool = False  # The jobs run in a process that hosts nothing.

    @property
    def has_faults(self):
        return bool(self.faults) or any(step.op == POISON for step in self.list_steps())

    def list_scripts(self):
        hooks = [hook for actor_class in self.classes.values() for hook in actor_class.hooks]
        called = [script for action in self.actions for script in action.scripts]
        return [script for root in (*hooks, *self.crowd, *called) for script in root.walk()]

    def list_steps(self):
        return [step for script in self.list_scripts() for step in script.steps]

    def list_crowd_actions(self):
        if not self.crowd:
            return []
        scripts = [self.crowd[number % len(self.crowd)] for number in range(CROWD_SIZE)]
        return [
            Action(0, [script], has_id=script.kind in ("ask_id", "stored")) for script in scripts
        ]

    def get_class(self, key):
        return self.classes[key[0]]

    def has_option(self, key, option):
        return option in self.get_class(key).options

    def to_json(self, indent=None):
        return _PROGRAM.dump_json(self, exclude_defaults=True, indent=indent).decode()

    @staticmethod
    def from_json(text):
        return _PROGRAM.validate_json(text)


_PROGRAM = TypeAdapter(Program)
