"""What a run of a program leaves for the model. Nothing here judges it.

Each run of a script is an *attempt*. A *part* of an attempt is its steps from one *checkpoint* to
the next: a `save`, a `reply`, or a wait in code whose waits end a transaction.

Each step of each attempt has its own *token*, a text such as "<a12.3>", which it puts into whatever
it changes. Each commit is searched for tokens. So the record shows which attempt was stored and
when, without the format of the store. A message carries the token of its sender's step as its
*cause*. The cause of a call from outside is a text such as "<c7>".

A *tick* is a number that orders all entries of a record. Times in seconds end in `_s`.
"""

import itertools
import re
from collections import defaultdict
from dataclasses import dataclass, field
from typing import NamedTuple

from tests.stored.generated.programs import UNCOUNTED, Action, Fault, Script, Step

TOKEN = re.compile(rb"<(?:a\d+\.\d+|c\d+)>")


class View(NamedTuple):
    """What an actor sees of its stored data."""

    log: tuple[str, ...]
    entries: dict[str, str]
    last_event: int


@dataclass(eq=False)
class DoneStep:
    step: Step
    token: str
    part: Part
    tick: int
    time_s: float
    job: str | None = None  # A call for a job has the token of that job's `submit` here.

    @property
    def op(self):
        return self.step.op

    @property
    def attempt(self):
        return self.part.attempt


@dataclass(eq=False)
class Part:
    attempt: Attempt
    seen: View  # This is from the start of the part.
    tick: int
    steps: list[DoneStep] = field(default_factory=list)
    # A `save` that has not returned counts as a "wait". The last part of an attempt may have None.
    checkpoint: str | None = None
    end_tick: int | None = None


@dataclass(eq=False)
class Attempt:
    number: int
    script: Script
    key: str
    cause: str | None
    tick: int
    time_s: float
    members: list[str]
    actor: int  # Each actor object has a number, which is higher than those of earlier ones.
    host: str
    release: int
    parts: list[Part] = field(default_factory=list)
    outcome: str | None = None  # It is "return", "raise" or "stash", unless the attempt was cut.
    end_tick: int | None = None
    error: Exception | None = None
    last_op: str | None = None
    reply_part: Part | None = None  # This part has called `reply` or `defer_reply`.
    caught_ops: list[str] = field(default_factory=list)  # Their `ConfigError` was caught.
    job_status: str | None = None  # The handler of a job's update has got this status.
    is_final: bool = True  # A periodic reminder has False until the attempt that cancels it.

    @property
    def kind(self):
        return self.script.kind

    @property
    def steps(self):
        return [done for part in self.parts for done in part.steps]

    @property
    def is_deferred(self):
        return any(done.op == "defer_reply" for done in self.steps)


@dataclass(eq=False)
class Call:
    """A call that waits for an answer, from outside or from a script."""

    scripts: list[Script]
    cause: str
    has_id: bool
    is_repeated: bool  # The caller makes it twice, with one id.
    tick: int
    time_s: float
    end_tick: int | None = None
    end_s: float | None = None
    item_tick: int | None = None  # A stream has got its item then, and may end later.
    timeout_s: float | None = None  # This is set if the caller does not outwait the handlers.
    result: object = None
    error: Exception | None = None

    @property
    def kind(self):
        return self.scripts[0].kind

    @property
    def keys(self):
        return [script.key for script in self.scripts]


class Item(NamedTuple):
    value: int | str  # A snapshot is the number of its attempt, and any other item a token.
    tick: int
    number: int | None = None  # An event of a history has one.


@dataclass(eq=False)
class Follower:
    action: Action
    items: list[Item] = field(default_factory=list)
    error: Exception | None = None
    end_tick: int | None = None

    @property
    def is_open(self):
        return self.end_tick is None

    @property
    def key(self):
        return self.action.scripts[0].key


@dataclass(eq=False)
class FaultSpan:
    fault: Fault
    start_s: float
    end_s: float


class Ending(NamedTuple):
    """What a key has at the end of a run."""

    in_memory: View
    after_load: View
    members: list[str]
    history: list[tuple[int, str]]
    row: dict[str, object]  # The key's values in the columns that a query can name.


class ColumnSample(NamedTuple):
    """What a query of one column has returned at some moment."""

    tick: int
    letter: str
    column: str
    values: dict[str, object]  # By the names of the keys.


def get_value(column, values, name):
    """Return the value of a key in a column. A key without a row has the default state."""
    return values.get(name, 0 if column == "count" else None)


class Cost(NamedTuple):
    read_count: int
    commit_count: int


class LogLine(NamedTuple):
    text: str
    error: BaseException | None


class Run:
    """The record of one run."""

    def __init__(self, program):
        self.program = program
        self.scripts = program.list_scripts()
        self.script_numbers = {script: number for number, script in enumerate(self.scripts)}
        actions = [*program.actions, *program.list_crowd_actions()]
        self.causes = {action: f"<c{number}>" for number, action in enumerate(actions)}
        self.next_tick = itertools.count(1).__next__
        self.attempts = []
        self.attempts_by_key = defaultdict(list)
        self._attempts_by_message = defaultdict(list)
        self.calls = []
        self.tell_times_s = {}  # When each tell from outside was sent, by its cause.
        self.followers = []
        self.fault_spans = []
        self.commit_ticks = {}  # The tick of the first commit that has had each token.
        self.dead_causes = set()  # The tokens that dead letters have.
        self.dropped_causes = set()  # An operator has made the dead letters of these.
        self.replayed_causes = set()  # An operator has replayed the dead letters of these.
        self.column_samples = []
        self.final_releases = {0}  # Those of the hosts that run in the end.
        self.started_jobs = set()  # The tokens of their `submit`.
        self.job_errors = []  # Each is a `Call` of a job that has raised.
        self.job_events = {}  # The tokens of the events that each job has got, once it has ended.
        self.unhandled = []  # The keys and messages that no handler has taken.
        self.endings = {}
        self.ledger = []
        self.crowd_cost = None
        self.log = []
        self.last_activity_s = 0.0
        self.is_over = False  # Scripts then do nothing.
        self.breakdown = None  # A name and a text, if the run could not be finished.

    def add_attempt(self, attempt):
        self.attempts.append(attempt)
        self.attempts_by_key[attempt.key].append(attempt)
        if attempt.kind not in UNCOUNTED:
            self._attempts_by_message[attempt.script, attempt.cause].append(attempt)

    def get_attempts(self, script, cause):
        """Return the attempts of one message."""
        return self._attempts_by_message.get((script, cause), [])

    def list_attempts_by_message(self):
        return list(self._attempts_by_message.values())

    def name_script(self, script):
        return f"{script.kind}_{self.script_numbers[script]}"

    def describe(self, attempt):
        return f"attempt {attempt.number} of {self.name_script(attempt.script)} on {attempt.key}"
