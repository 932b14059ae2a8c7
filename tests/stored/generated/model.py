"""The manual of stored actors, as rules about the record of a run. It takes no code from Holon.

The docstring of each rule names its page in `docs/`. Each exception to a rule needs a sentence of
the manual, and none may excuse a change that is lost or doubled. `records.py` explains the words
attempt, part, token, cause and tick.

The model first decides which parts are stored. Tokens decide most of them. A part without a token,
or one whose tokens the same write may have erased, is *open* until a rule *demands* that it is
stored or is not. A rule is broken if it demands the opposite of what is known. In the end, some
choice of the open parts has to explain all that the actors and their callers have seen.
"""

import graphlib
import itertools
from collections import defaultdict
from typing import NamedTuple

from tests.stored.generated.programs import (
    ANSWERS,
    CHANGES,
    CROWD_SIZE,
    DEPLOYS,
    INSERTS,
    INTERLEAVED,
    JOB_CALLS,
    KEPT_EVENTS,
    LOSSES,
    OUTAGES,
    POISON,
    REFUSED_ROWS,
    RETRIED,
    STATE_CHANGES,
    UNCOUNTED,
    Script,
)
from tests.stored.generated.records import Attempt, DoneStep, Part, View, get_value

# These steps put their token into the store.
_WITNESSES = ("set", "put", "insert", "emit", "send", "remind", "submit")
# After these errors, a caller cannot know what is stored.
_UNSURE_ERRORS = ("AskTimeout", "NodeUnreachable", "ActorStopped", "StoreUnavailable")
_UNSURE_ERRORS += ("OutcomeUnknown",)
_INTERNAL_ERRORS = (
    AssertionError,
    AttributeError,
    LookupError,
    TypeError,
    RuntimeError,
    ValueError,
)
# The operations that the manual refuses, by the kind of the script.
_REFUSED = {
    "transact": ANSWERS,  # transact-details.md, "Handlers"
    "ask_id": ("defer_reply",),  # stored-details.md, "Ids"
    "job_ask": ("defer_reply",),
    "concurrent": (*ANSWERS, *INSERTS),  # actors.md; sql-details.md, "Where to insert"
    "stream": (*ANSWERS, *INSERTS),
    "task": INSERTS,
    "snapshot": INSERTS,
    "constructor": ("remind", *INSERTS),  # stored-details.md, "Reminders"
    "started": ("remind", *INSERTS),
}
_ATTEMPTS_MAX = 40
_BUSY_ATTEMPTS = 15  # Keys are busy if so many other messages begin during the timeout of a call.
_CRASHES_MAX = 8  # stored-details.md, "Reminders": about six.
_OPEN_PARTS_MAX = 9  # A key with more open parts has too many choices, and is not replayed.
_SAME_TIME_S = 9e-5  # The clock of a `TestEngine` stands still. No simulated commit is this quick.
_RECOVERY_S = 15  # stored-details.md, "Takeovers", with the late commits of the simulated store.


class Problem(NamedTuple):
    rule: str  # The shrinker keeps this the same.
    text: str


class Message(NamedTuple):
    """A message that no caller waits for."""

    script: Script
    cause: str
    key: str
    source: DoneStep | None  # A message from outside has None.
    is_due: bool  # The manual promises that it runs.


def check(run):
    """Return the problems of a finished run."""
    if run.breakdown is not None:
        name, text = run.breakdown
        return [Problem(f"end:{name}", text)]
    return _Model(run).check()


def is_waiting(run):
    """Return whether the manual promises anything that has not happened yet."""
    return _Model(run).is_waiting()


def _name_error(error):
    """Return the name of an error's class, also if it has come from another node."""
    return (getattr(error, "type_name", None) or type(error).__name__).split(".")[-1]


def _has_refused_row(part):
    ops = [done.op for done in part.steps]
    mail_changes = [op for op in ops if op in ("clash", "delete")]
    return "duplicate" in ops or "bad_row" in ops or mail_changes[-1:] == ["clash"]


def _is_refused(attempt):
    return any(map(_has_refused_row, attempt.parts))


def _has_failed(attempt):
    return attempt.outcome == "raise" or _is_refused(attempt)


def _can_fail_for_good(script):
    ops = [step.op for step in script.steps]
    failures = {"raise", "reject", POISON, *REFUSED_ROWS}
    return ops.count("raise_once") >= 5 or not failures.isdisjoint(ops)


def _is_near(span, start_s, end_s):
    """Return whether a fault, or the recovery from it, overlaps with a time."""
    return span.start_s <= end_s and start_s <= span.end_s + _RECOVERY_S


def _list_losses(spans):
    """Return the faults that may lose what is only in memory.

    stored-details.md, "Outages": a host that stops or loses another one during an outage loses its
    tells and unsaved changes. Without another fault, an outage loses nothing.
    """
    others = [span for span in spans if span.fault.kind in (*LOSSES, *DEPLOYS, "held_link")]

    def is_loss(span):
        is_combined = any(_is_near(other, span.start_s, span.end_s + 2) for other in others)
        return span.fault.kind in LOSSES or (span.fault.kind in OUTAGES and is_combined)

    return [span for span in spans if is_loss(span)]


def _has_checkpoint(attempts):
    return any(part.checkpoint for attempt in attempts for part in attempt.parts)


class _Model:
    def __init__(self, run):
        self.run = run
        self.program = run.program
        self.problems = []
        self.has_faults = run.program.has_faults
        # A call is this long on its way at most, if its caller has to look for the host.
        self.way_s = 0.1 + 4 * run.program.commit_s
        self.losses = _list_losses(run.fault_spans)
        self.steps = [done for attempt in run.attempts for done in attempt.steps]
        self.steps.sort(key=lambda done: done.tick)
        self.steps_by_token = {done.token: done for done in self.steps}
        self.steps_by_key = defaultdict(list)
        for done in self.steps:
            self.steps_by_key[done.attempt.key].append(done)
        self.has_refusals = any(map(_is_refused, run.attempts))
        self.commits = {}  # The ticks of the commits that have the tokens of each part.
        self.stored = {}  # True or False for each part, or None while it is open.
        self.shown = set()  # Somebody has got an answer from these parts.
        for attempt in run.attempts:
            for part in attempt.parts:
                self.check_atomic(part)
        for attempt in run.attempts:
            self.check_undo(attempt)

    def check(self):
        run = self.run
        for attempt in run.attempts:
            self.check_refusals(attempt)
        for call in run.calls:
            self.check_call(call)
        for message in self.list_messages():
            self.check_message(message)
        for attempts in run.list_attempts_by_message():
            self.check_once(attempts)
            self.check_repeats(attempts)
        self.check_jobs()
        self.check_order()
        self.check_asks_follow_sends()
        for follower in run.followers:
            if follower.action.kind == "history":
                self.check_history_follower(follower)
            else:
                self.check_follower(follower)
        for sample in run.column_samples:
            self.check_column_sample(sample)
        for key in run.endings:
            self.check_one_actor(key)
            self.check_one_history(key)
            self.check_members(key)
            self.check_members_stay(key)
            self.check_table_is_complete(key)
        if not self.problems:  # This rule relies on the replies.
            self.check_serial_order()
        self.check_ledger()
        self.check_costs()
        self.check_nothing_strange()
        return self.problems

    def is_waiting(self):
        for message in self.list_messages():
            attempts = self.run.get_attempts(message.script, message.cause)
            if not message.is_due or message.cause in self.run.dead_causes:
                continue
            if message.script.kind in RETRIED and self.find_winner(attempts) is None:
                return True
            if message.script.kind == "job_ask" and not attempts:
                return True
        return False

    # --- verdicts ---

    def fail(self, rule, text, attempt=None):
        if attempt is not None:
            rule = f"{rule}:{attempt.kind}"
            text = f"{self.run.describe(attempt)}: {text}"
        self.problems.append(Problem(rule, text))

    def demand(self, part, is_stored, rule, reason, by_tick=None):
        """Decide that a part is stored or is not. A stored one has its commit before `by_tick`."""
        if self.stored[part] is None:
            self.stored[part] = is_stored
        elif self.stored[part] != is_stored:
            self.fail(rule, f"{reason}, but it is {'not ' * is_stored}stored", part.attempt)
        if is_stored and by_tick is not None and min(self.commits[part], default=0) > by_tick:
            self.fail("before_commit", f"{reason} before its commit", part.attempt)

    def confirm(self, attempt, rule, reason, by_tick=None, last_part=None):
        """Demand that an attempt has taken effect, up to `last_part`."""
        if self.saves_behind(attempt):
            # stored-details.md, "Saving behind": a crash loses about one interval.
            if self.losses or any(map(_is_refused, self.run.attempts_by_key[attempt.key])):
                return
            by_tick = None
        for part in attempt.parts:
            self.shown.add(part)
            self.demand(part, True, rule, reason, by_tick)
            if part is last_part:
                break

    def has_commit(self, attempts):
        return any(self.commits[part] for attempt in attempts for part in attempt.parts)

    def find_winner(self, attempts):
        """Return the attempt of a message that has taken effect, or the last one that may have."""
        ended = [
            attempt
            for attempt in attempts
            if attempt.outcome == "return" and attempt.is_final and not _has_failed(attempt)
            if self.stored[attempt.parts[-1]] is not False
        ]
        stored = [attempt for attempt in ended if self.stored[attempt.parts[-1]]]
        if stored:
            return stored[0]
        return ended[-1] if ended else None

    # --- what the manual allows ---

    def saves_behind(self, attempt):
        """stored-details.md, "Saving behind": no reply waits, and no failure undoes anything."""
        is_loose = attempt.kind in ("ask", "tell", "timer", *INTERLEAVED, *UNCOUNTED)
        return is_loose and self.program.has_option(attempt.key, "save_every")

    def is_disturbed(self, key):
        """stored-details.md, "Concurrent methods and streams": a failure there restarts the actor
        in the middle of its other messages.
        """
        attempts = self.run.attempts_by_key[key]
        return any(attempt.kind in INTERLEAVED and _has_failed(attempt) for attempt in attempts)

    def is_entity(self, key):
        return self.program.has_option(key, "entity")

    def may_stop(self, key):
        """keyed-actors.md: `self.stop()` and `max_active` end an actor."""
        has_stop = any(done.op == "stop" for done in self.steps_by_key[key])
        return has_stop or self.program.max_active is not None

    def may_restart(self, key):
        """stored-details.md, "Refusals and failures": a restart ends timers, tasks and open calls.

        sql-details.md adds that a refusal restarts all keys of its write, and transact-details.md
        that an undo does.
        """
        if self.has_faults or self.has_refusals or self.may_stop(key):
            return True
        attempts = self.run.attempts_by_key[key]
        return any(attempt.error or attempt.kind == "transact" for attempt in attempts)

    def list_losses(self, start_s, end_s):
        """stored-details.md, "Takeovers": return the faults that may have lost a call in flight."""
        return [span for span in self.losses if _is_near(span, start_s, end_s)]

    def list_erasers(self, done):
        """Return the later steps that erase what a step has stored."""
        same_name = {"put": ("put", "pop"), "remind": ("remind", "cancel_reminder")}.get(
            done.op, ()
        )
        key = done.attempt.key
        is_trimmed = done.op == "emit" and self.program.has_option(key, "keep_events")

        def erases(other):
            if other.op in same_name:
                return done.step.name is not None and other.step.name == done.step.name
            return other.op == "delete" or (is_trimmed and other.op == "emit")

        return [
            other for other in self.steps_by_key[key] if other.tick > done.tick and erases(other)
        ]

    def may_leave_no_token(self, done):
        """Return whether the write of a step may also have erased it."""
        if done.op == "remind" and self.run.get_attempts(done.step.scripts[0], done.token):
            return True
        return done.op in ("set", "put", "emit", "remind") and bool(self.list_erasers(done))

    # --- handlers ---

    def check_atomic(self, part):
        """stored-actors.md: one commit has all changes of a part, or no commit has any."""
        commit_ticks = self.run.commit_ticks
        witnesses = [done for done in part.steps if done.op in _WITNESSES]
        commits = {commit_ticks[done.token] for done in witnesses if done.token in commit_ticks}
        missing = [
            done.op
            for done in witnesses
            if done.token not in commit_ticks and not self.may_leave_no_token(done)
        ]
        self.commits[part] = commits
        self.stored[part] = bool(commits) if commits or missing else None
        if commits and (missing or len(commits) > 1) and not self.saves_behind(part.attempt):
            text = f"it is stored in {len(commits)} commits, and without {missing}"
            self.fail("atomic", text, part.attempt)

    def check_undo(self, attempt):
        """stored-actors.md, "Failures": a handler that raises stores nothing. ledgers.md: neither
        does one with a refused row. stored-details.md: no later exception undoes a `save`.
        """
        is_transaction = not self.saves_behind(attempt)
        for part in attempt.parts:
            if is_transaction and _has_refused_row(part):
                self.demand(part, False, "undo_row", "its row is refused")
            elif is_transaction and part.checkpoint is None and attempt.outcome == "raise":
                self.demand(part, False, "undo", "it has raised")
            elif is_transaction and part.checkpoint is None and attempt.outcome is None:
                self.demand(part, False, "undo", "it has never ended")
            elif part.checkpoint == "save" and any(done.op in CHANGES for done in part.steps):
                self.demand(part, True, "save", "its save has returned", part.end_tick)
        for earlier, later in itertools.combinations(attempt.parts, 2):
            if self.commits[later] and self.stored[earlier] is False:
                self.fail("prefix", "a later part is stored without an earlier one", attempt)

    def check_refusals(self, attempt):
        """What the pages in `_REFUSED` refuse raises, and no other step does."""
        refused = _REFUSED.get(attempt.kind, ())
        for done in attempt.steps:
            # A script stashes only in its first attempt.
            if done.op in refused and (done.op != "stash" or attempt.outcome == "stash"):
                self.fail("not_refused", f"{done.op} has not raised", attempt)
        if attempt.kind == "transact" and attempt.script.is_async:
            self.fail("not_refused", "an async handler has run", attempt)
        for op in attempt.caught_ops:
            # actors.md: a task ends with its actor, so what it does from then on has no effect.
            is_orphan = attempt.kind == "task" and self.may_restart(attempt.key)
            if op not in refused and not is_orphan:
                self.fail("refused", f"{op} has raised ConfigError", attempt)
        if attempt.error is None or _name_error(attempt.error) in ("Bug", "Rejected"):
            return
        may_save_fail = self.has_faults or self.has_refusals or self.is_disturbed(attempt.key)
        if attempt.last_op not in refused and not (attempt.last_op == "save" and may_save_fail):
            self.fail("refused", f"{attempt.last_op} has raised {attempt.error!r}", attempt)

    def check_once(self, attempts):
        """stored-actors.md: a message takes effect once. stored-details.md, "Messages": only a
        reminder is retried after a `save`.
        """
        kind = attempts[0].kind
        counted = []
        for attempt in attempts:
            parts = attempt.parts
            # "Its replay does repeat the saved changes."
            if kind in ("reminder", "periodic") or attempt.cause in self.run.replayed_causes:
                parts = [part for part in parts if part.checkpoint is None]
            if attempt.is_final and any(self.commits[part] for part in parts):
                counted.append(attempt.number)
        if len(counted) > 1:
            self.fail("twice", f"the attempts {counted} are all stored", attempts[0])
        if len(attempts) > _ATTEMPTS_MAX:
            self.fail("endless", f"it has had {len(attempts)} attempts", attempts[0])
        # "Ids": the loss of a second process ends the repeats of an ask.
        crashes_max = _CRASHES_MAX if kind in RETRIED else 2
        is_poison = any(step.op == POISON for step in attempts[0].script.steps)
        if is_poison and len(attempts) > crashes_max:
            self.fail("poison", f"it has crashed {len(attempts)} hosts", attempts[0])

    def check_repeats(self, attempts):
        """keyed-actors.md: a message without an id arrives at most once. sql-details.md, "Shared
        commits": a refused row makes a plain handler run twice at most.
        """
        first = attempts[0]
        if first.kind in ("ask", "tell", "timer", *INTERLEAVED):
            run_count = sum(attempt.outcome != "stash" for attempt in attempts)
            if run_count > (2 if self.can_run_again(first) and self.has_refusals else 1):
                self.fail("repeated", f"it has run {run_count} times", first)

    def can_run_again(self, attempt):
        """sql-details.md, "Shared commits": Holon repeats such a handler after a refused row."""
        is_plain_call = attempt.kind in ("ask", "ask_id", "job_ask", "tell")
        is_plain_call = is_plain_call and not attempt.script.is_async
        return is_plain_call and self.program.has_option(attempt.key, "tables")

    # --- calls ---

    def check_call(self, call):
        if call.end_tick is None:  # Its caller was a handler that has been cut.
            return
        attempts = [self.run.get_attempts(script, call.cause) for script in call.scripts]
        all_attempts = [*itertools.chain(*attempts)]
        if call.kind == "transact":
            self.check_transaction(call, attempts)
        self.check_not_late(call, all_attempts)
        if call.error is None:
            if call.kind != "stored":
                results = call.result if call.kind == "transact" else [call.result]
                for attempts_of_script, result in zip(attempts, results, strict=True):
                    self.check_reply(call, attempts_of_script, result)
        elif _name_error(call.error) in (*_UNSURE_ERRORS, "ActorNotFound"):
            self.check_innocent(call, all_attempts)
        else:
            self.check_error(call, all_attempts)

    def fail_call(self, rule, call):
        answer = repr(call.error or call.result)
        text = f"the {call.kind} {call.cause} to {call.keys} has got {answer}"
        error_name = "" if call.error is None else f":{_name_error(call.error)}"
        self.fail(f"{rule}:{call.kind}{error_name}", text)

    def check_not_late(self, call, attempts):
        """stored-details.md, "Ids": an ask does not begin after four fifths of its timeout."""
        is_watched = call.kind == "ask_id" and call.has_id and not call.is_repeated
        if not is_watched or call.timeout_s is None or self.has_faults:
            return
        if attempts and attempts[0].time_s > call.time_s + call.timeout_s + self.way_s:
            self.fail("late", "it has begun after its caller has left", attempts[0])

    def check_transaction(self, call, attempts):
        """transact.md: all keys of a transaction change in one commit, or none does."""
        parts = [[attempt.parts[0] for attempt in of_script] for of_script in attempts]
        commits = {tick for part in itertools.chain(*parts) for tick in self.commits[part]}
        is_whole = all(any(self.stored[part] is not False for part in tries) for tries in parts)
        if len(commits) > 1 or (commits and not is_whole):
            self.fail_call("atomic", call)
        if commits and self.needs_id(call):
            self.fail_call("not_refused", call)

    def needs_id(self, call):
        """transact-details.md: in a handler that Holon may repeat, a transaction without an id
        raises `ConfigError` if it changes anything.
        """
        source = self.steps_by_token.get(call.cause)
        if call.kind != "transact" or call.has_id or source is None:
            return False
        return source.attempt.kind in (*RETRIED, "ask_id", "job_ask")

    def check_reply(self, call, attempts, result):
        """stored-actors.md: the caller gets its reply only after the change is committed."""
        attempt = next((attempt for attempt in attempts if attempt.number == result), None)
        if attempt is None:
            self.fail_call("wrong_reply", call)
            return
        if attempt.is_deferred and attempt.script.is_async:
            return  # That reply may leave in the middle of the handler.
        reason = "its caller has got the reply"
        self.confirm(
            attempt, "confirmed", reason, call.item_tick or call.end_tick, attempt.reply_part
        )
        is_calm = not self.has_faults and not self.is_disturbed(attempt.key)
        if is_calm and attempt.outcome == "return" and not _has_failed(attempt):
            self.confirm(attempt, "lost_after_reply", "it has ended, and nothing of it has failed")

    def check_innocent(self, call, attempts):
        """A call ends without an answer only for a reason that the manual names."""
        if not self.may_go_unanswered(call, attempts):
            self.fail_call("innocent", call)
        # transact-details.md, "Overload": the words are true of this call, but not of its id.
        is_denied = "nothing is stored" in str(call.error) and not call.is_repeated
        if is_denied and self.has_commit(attempts):
            self.fail_call("untrue_error", call)

    def may_go_unanswered(self, call, attempts):
        name = _name_error(call.error)
        if any(map(self.is_disturbed, call.keys)):
            return True
        if name == "AskTimeout" and call.timeout_s is not None:
            return True
        if name == "ActorNotFound":  # stored-details.md, "Entity": its ask waits for no host.
            return self.has_faults and any(map(self.is_entity, call.keys))
        if name == "OutcomeUnknown":  # stored-details.md, "Ids": `save` spends the id.
            return call.kind == "ask_id" and _has_checkpoint(attempts)
        # stored-details.md, "Outages": a key whose write is stuck raises this at once.
        outages = [span for span in self.run.fault_spans if span.fault.kind in OUTAGES]
        is_in_outage = any(_is_near(span, call.time_s, call.end_s) for span in outages)
        if name == "StoreUnavailable" and is_in_outage:
            return True
        # sql-details.md, "Limits": after a failed attempt of a commit, its refusal is not sure.
        # transact-details.md, "Errors": nor does Holon then repeat a transaction without an id.
        is_unsure = "RowRefused" in str(call.error) or (call.kind == "transact" and not call.has_id)
        if name == "ActorStopped" and is_in_outage and is_unsure:
            return True
        if name == "AskTimeout" and call.kind == "transact" and self.are_keys_busy(call):
            return True
        if "this node is leaving" in str(call.error) and self.is_late_for_last_host(call):
            return True
        return self.may_lose(call, attempts)

    def are_keys_busy(self, call):
        """transact-details.md, "Overload": a transaction may never get keys that have work."""
        attempts = [attempt for key in set(call.keys) for attempt in self.run.attempts_by_key[key]]
        times_s = sorted(attempt.time_s for attempt in attempts if attempt.kind != "transact")
        times_s = [time_s for time_s in times_s if call.time_s < time_s < call.end_s]
        return len(times_s) >= _BUSY_ATTEMPTS

    def is_late_for_last_host(self, call):
        """stored-details.md, "Hosts": the handler of a message that reaches the last host during
        its stop may fail to reach other keys.
        """
        source = self.steps_by_token.get(call.cause)
        if source is None:
            return False
        arrival_s = source.attempt.time_s
        for outer in self.run.calls:
            if outer.cause == source.attempt.cause and outer.kind != "stored":
                arrival_s = min(arrival_s, outer.time_s + self.way_s)
        stops = [span for span in self.run.fault_spans if span.fault.kind in DEPLOYS]
        return any(span.start_s < arrival_s < span.end_s for span in stops)

    def may_lose(self, call, attempts):
        """Return whether a fault, a restart or a stop may have ended a call."""
        name = _name_error(call.error)
        losses = [span.fault.kind for span in self.list_losses(call.time_s, call.end_s)]
        # stored-details.md, "Ids": Holon repeats a call with an id after the loss of one process.
        is_repeated_by_holon = call.has_id and losses == ["crash"] and name != "AskTimeout"
        if losses and not is_repeated_by_holon:
            return True
        # supervision.md: a restart or a stop ends concurrent calls and deferred replies.
        # keyed-actors.md: a stop also ends the stash.
        is_open = call.kind in INTERLEAVED or any(attempt.is_deferred for attempt in attempts)
        is_stashed = bool(attempts) and attempts[-1].outcome == "stash"
        if name == "ActorStopped" and is_stashed:
            return self.has_faults or any(map(self.may_stop, call.keys))
        return name == "ActorStopped" and is_open and any(map(self.may_restart, call.keys))

    def check_error(self, call, attempts):
        """stored-actors.md, "Failures": a caller gets the error of its own handler, which has then
        stored nothing. sql-details.md, "Refused rows": only the message with that row fails.
        """
        name = _name_error(call.error)
        if name == "KeyReused":  # transact-details.md, "Errors": the key was deleted since.
            if not any(done.op == "delete" for key in call.keys for done in self.steps_by_key[key]):
                self.fail_call("foreign_error", call)
            return
        if name == "RowRefused":
            guilty = [attempt for attempt in attempts if _is_refused(attempt)]
        else:
            raised = [attempt for attempt in attempts if attempt.error is not None]
            guilty = [attempt for attempt in raised if _name_error(attempt.error) == name]
        is_misuse = call.kind == "transact" and any(script.is_async for script in call.scripts)
        is_misuse = is_misuse or self.needs_id(call)
        if not guilty and not (is_misuse and name == "ConfigError"):
            self.fail_call("foreign_error", call)
        # transact-details.md, "Handlers": no refusal shows a change that is then undone. But it
        # does show the earlier parts of its own transaction.
        if name == "Rejected" and len(set(call.keys)) == len(call.keys):
            for attempt in guilty:
                # stored-details.md: `Rejected` after a change is a failure, and no answer.
                is_failure = attempt.kind in INTERLEAVED and bool(attempt.parts[-1].steps)
                is_answer = str(attempt.number) == str(call.error) and not is_failure
                if is_answer and not self.saves_behind(attempt):
                    self.shown.add(attempt.parts[-1])
        # stored-details.md, "Ids": after a lost link, the first copy of an ask may still run.
        has_copies = call.kind == "ask_id" and bool(self.list_losses(call.time_s, call.end_s))
        for attempt in guilty if has_copies else attempts:
            last_part = attempt.parts[-1]
            is_undone = last_part.checkpoint is None or name == "RowRefused"
            if is_undone and not call.is_repeated and not self.saves_behind(attempt):
                self.demand(last_part, False, "untrue_error", f"its caller has got {name}")

    # --- messages that no caller waits for ---

    def list_messages(self):
        for action, cause in self.run.causes.items():
            script = action.scripts[0]
            if action.kind == "stored":
                calls = [call for call in self.run.calls if call.cause == cause]
                calls = [call for call in calls if call.kind == "stored"]
                is_confirmed = any(call.end_tick and call.error is None for call in calls)
                is_due = is_confirmed or cause in self.run.commit_ticks
                yield Message(script, cause, script.key, None, is_due)
            elif cause in self.run.tell_times_s:
                sent_s = self.run.tell_times_s[cause]
                is_due = not self.list_losses(sent_s, float("inf"))
                yield Message(script, cause, script.key, None, is_due)
        for done in self.steps:
            if done.op not in ("ask", "transact"):
                for script in done.step.scripts:
                    key = done.attempt.key if script.key.endswith("/") else script.key
                    yield Message(script, done.token, key, done, self.is_due(script, done))

    def is_due(self, script, source):
        key = source.attempt.key
        match script.kind:
            case "tell":
                return not self.has_faults and not self.is_superseded(source.attempt)
            case "timer" | "task":  # keyed-actors.md: timers do not keep an actor from going idle.
                return not self.may_restart(key) and not self.program.has_option(
                    key, "idle_timeout"
                )
            case "job_ask" | "job_send":
                return self.stored[source.part] is True and not self.list_job_calls(
                    source, "cancel_job"
                )
            case "stored":
                return self.stored[source.part] is True
            case _:
                erasers = self.list_erasers(source)
                is_kept = all(self.stored[eraser.part] is False for eraser in erasers)
                return self.stored[source.part] is True and is_kept

    def is_superseded(self, attempt):
        """Return whether a refused row has made Holon run the message of an attempt again."""
        attempts = self.run.get_attempts(attempt.script, attempt.cause)
        return self.has_refusals and self.can_run_again(attempt) and attempt is not attempts[-1]

    def check_message(self, message):
        attempts = self.run.get_attempts(message.script, message.cause)
        if attempts and message.source is not None:
            self.check_sent(message, attempts)
            self.check_time(message, attempts)
        # The update and the send of a job have one cause, so either may be its dead letter.
        is_dead = message.cause in self.run.dead_causes
        if is_dead and message.source is not None and len(message.source.step.scripts) > 2:
            return
        if message.script.kind in RETRIED and is_dead:
            self.check_dead_letter(message, attempts)
        elif message.is_due:
            self.check_promised(message, attempts)

    def check_sent(self, message, attempts):
        """stored-details.md: messages, reminders and jobs are undone with their handler, and
        `delete` or `cancel_reminder` ends the latter two. sql-details.md, "Shared commits": the
        tells of a handler that runs again leave once.
        """
        kind = message.script.kind
        sender = message.source.attempt
        if kind == "tell":
            # stored-details.md, "Ids": an ask with an id is also repeated for other reasons.
            has_other_reason = sender.kind in ("ask_id", "job_ask") and (
                self.has_faults
                or self.is_disturbed(sender.key)
                or any(call.cause == sender.cause and call.is_repeated for call in self.run.calls)
            )
            if self.is_superseded(sender) and not has_other_reason:
                self.fail("doubled_tell", f"{self.run.describe(sender)} has run again", attempts[0])
        elif kind in (*RETRIED, "job_ask"):
            # A reminder may begin beside the write that sets it, if both are then undone.
            has_effect = kind not in ("reminder", "periodic") or self.has_commit(attempts)
            if has_effect and self.stored[message.source.part] is False:
                self.fail("unsent", f"{self.run.describe(sender)} is not stored", attempts[0])
        winner = self.find_winner(attempts)
        if winner is None or message.cause in self.run.replayed_causes:
            return
        if kind == "update" or (
            kind in ("reminder", "periodic") and self.commits[winner.parts[-1]]
        ):
            for eraser in self.list_erasers(message.source):
                is_earlier = eraser.tick < winner.tick and eraser.attempt not in attempts
                if is_earlier and self.stored[eraser.part]:
                    text = f"it follows the {eraser.op} of {self.run.describe(eraser.attempt)}"
                    self.fail("cancelled", text, winner)

    def check_time(self, message, attempts):
        """stored-details.md, "Reminders": none fires early, by the store's clock, and the times
        that a periodic one has missed lead to one call.
        """
        if message.script.kind not in ("reminder", "periodic"):
            return
        source = message.source
        # A host knows the store's clock only to within the time of a call.
        error_s = max(self.program.commit_s, 0.002)
        period_count = 1
        for attempt in attempts:
            due_s = source.time_s + period_count * source.step.seconds
            if attempt.time_s < due_s - error_s:
                self.fail("too_soon", f"it is {due_s - attempt.time_s:.4f} s early", attempt)
            if message.script.kind == "periodic" and self.commits[attempt.parts[-1]]:
                period_count += 1
        stored = [attempt for attempt in attempts if self.commits[attempt.parts[-1]]]
        if message.script.kind == "periodic" and message.cause not in self.run.replayed_causes:
            for first, third in zip(stored, stored[2:], strict=False):
                if third.time_s - first.time_s < source.step.seconds - 2 * error_s:
                    self.fail("catching_up", "it is the third call within one interval", third)

    def check_dead_letter(self, message, attempts):
        """stored-details.md, "Messages": a message becomes a dead letter only by its own failures,
        or by a failure or a crash after its `save`.
        """
        winner = self.find_winner(attempts)
        is_cut = self.losses or self.is_disturbed(message.key) or any(map(_has_failed, attempts))
        is_dropped = message.cause in self.run.dropped_causes
        if winner is not None and self.commits[winner.parts[-1]]:
            self.fail("dead_and_done", "it is stored, and is a dead letter too", winner)
        elif is_dropped:  # "Commands and metrics"
            return
        elif not _can_fail_for_good(message.script) and not (is_cut and _has_checkpoint(attempts)):
            self.fail_message("innocent_dead_letter", message, "is a dead letter")

    def check_promised(self, message, attempts):
        """stored-actors.md: a stored message, a reminder and a job's update take effect.
        keyed-actors.md, "Guarantees": only a crash loses a tell.
        """
        kind = message.script.kind
        if kind not in RETRIED:
            if self.is_disturbed(message.key) or any(map(_has_failed, attempts[-1:])):
                return
            # keyed-actors.md: unread messages reach the next actor, except timers and the stash.
            is_stashed = bool(attempts) and attempts[-1].outcome == "stash"
            if is_stashed and (self.may_stop(message.key) or self.has_faults):
                return
        winner = self.find_winner(attempts)
        if winner is not None:
            self.confirm(winner, "lost", "it is due, and has ended")
        elif not (kind == "job_ask" and self.losses):  # stored-details.md, "Calls of a job"
            self.fail_message("lost", message, "has not taken effect")

    def fail_message(self, rule, message, text):
        count = len(self.run.get_attempts(message.script, message.cause))
        name = f"{self.run.name_script(message.script)} {message.cause} to {message.key}"
        self.fail(f"{rule}:{message.script.kind}", f"{name} {text} after {count} attempts")

    def check_order(self):
        """stored-details.md, "Messages": those of one sender keep their order, and all run by
        their times. So none passes a message that was in the store when it was sent.
        """
        handled_by_key = defaultdict(list)
        for message in self.list_messages():
            # "A replayed message arrives after those that have overtaken it."
            if message.cause in self.run.replayed_causes:
                continue
            if message.script.kind == "stored" and message.cause in self.run.commit_ticks:
                attempts = self.run.get_attempts(message.script, message.cause)
                winner = self.find_winner(attempts)
                if winner is not None and (len(attempts) == 1 or self.commits[winner.parts[-1]]):
                    handled_by_key[message.key].append(self.make_handling(message, winner))
        for handlings in handled_by_key.values():
            handlings.sort(key=lambda handling: handling.sent_tick)
            for first, second in itertools.combinations(handlings, 2):
                has_one_sender = first.sender is not None and first.sender == second.sender
                is_later = second.sent_s > first.sent_s + _SAME_TIME_S
                is_ordered = has_one_sender or (is_later and first.stored_tick < second.sent_tick)
                if is_ordered and second.attempt.tick < first.attempt.tick:
                    text = f"it has overtaken {self.run.describe(first.attempt)}"
                    self.fail("order" if has_one_sender else "causal_order", text, second.attempt)

    def check_asks_follow_sends(self):
        """stored-details.md, "Sending from outside": an ask comes after the earlier sends of its
        task or job, unless a failure or a stash holds those up. "Entity": its ask also follows
        what the earlier handlers of the asking key have sent.
        """
        for message in self.list_messages():
            if message.script.kind not in ("stored", "job_send") or self.is_held_up(message.key):
                continue
            attempts = self.run.get_attempts(message.script, message.cause)
            for ask in self.list_following_asks(message):
                if not attempts or ask.tick < attempts[0].tick:
                    self.fail("ask_order", f"it has overtaken the send {message.cause}", ask)

    def is_held_up(self, key):
        # "Takeovers": a host that has lost its store or its keys kills its actors. That fails a
        # message, even if its script has not begun.
        has_kills = any(span.fault.kind in (*OUTAGES, "pause", "split") for span in self.losses)
        if has_kills or self.run.dropped_causes:
            return True
        attempts = [attempt for attempt in self.run.attempts_by_key[key] if attempt.kind in RETRIED]
        return any(attempt.outcome != "return" or _has_failed(attempt) for attempt in attempts)

    def list_following_asks(self, message):
        """Return the attempts of the asks that have to come after a stored message."""
        run = self.run
        if message.source is None:
            calls = [call for call in run.calls if call.cause == message.cause]
            is_sent = len(calls) == 2 and calls[0].error is None and calls[1].kind != "stored"
            return run.get_attempts(calls[1].scripts[0], message.cause) if is_sent else []
        if message.script.kind == "job_send":
            ask = message.source.step.scripts[-1]
            return run.get_attempts(ask, message.cause) if ask.kind == "job_ask" else []
        sender = message.source.attempt
        if not self.is_entity(message.key) or not self.stored[message.source.part]:
            return []
        return [
            attempt
            for done in self.steps_by_key[sender.key]
            if done.op == "ask" and done.step.scripts[0].key == message.key
            if done.attempt.tick > (sender.end_tick or done.attempt.tick)
            if done.attempt.kind not in INTERLEAVED
            for attempt in run.get_attempts(done.step.scripts[0], done.token)
        ]

    def make_handling(self, message, attempt):
        stored_tick = self.run.commit_ticks[message.cause]
        if message.source is not None:
            source = message.source
            return _Handling(source.attempt.key, source.tick, source.time_s, stored_tick, attempt)
        call = next(call for call in self.run.calls if call.cause == message.cause)
        return _Handling(None, call.tick, call.time_s, stored_tick, attempt)

    # --- jobs ---

    def list_job_calls(self, submit, op):
        """Return the steps with an operation for a job, apart from those that are undone."""
        steps = self.steps_by_key[submit.attempt.key]
        calls = [done for done in steps if done.op == op and done.job == submit.token]
        return [done for done in calls if self.stored[done.part] is not False]

    def check_jobs(self):
        """stored-details.md, "Jobs": each call is stored with the state, and takes effect."""
        for token in sorted(self.run.started_jobs):
            submit = self.steps_by_token[token]
            self.demand(submit.part, True, "unsent_job", "its job has run")
        for attempt in self.run.attempts:
            if attempt.job_status not in (None, "done"):
                cancels = self.list_job_calls(self.steps_by_token[attempt.cause], "cancel_job")
                if attempt.job_status != "cancelled" or not cancels:
                    self.fail("job_status", f"its job is {attempt.job_status}", attempt)
        for call in self.run.job_errors:
            self.check_error_of_job(call)
        for token, events in self.run.job_events.items():
            submit = self.steps_by_token[token]
            for event in events:
                part = self.steps_by_token[event].part
                self.demand(part, True, "unsent_event", "a job has its event")
            if len(set(events)) < len(events):
                self.fail("doubled_event", f"its job has got {events}", submit.attempt)
            if not events and not self.has_faults:
                self.check_job_was_left_waiting(submit)

    def check_error_of_job(self, call):
        """stored-details.md, "Calls of a job": an ask ends with the handler's reply or error, or
        after the loss of two processes.
        """
        attempts = self.run.get_attempts(call.scripts[0], call.cause)
        name = _name_error(call.error)
        is_own = any(map(_has_failed, attempts)) and name not in _UNSURE_ERRORS
        is_spent = name == "OutcomeUnknown" and _has_checkpoint(attempts)
        if not (is_own or is_spent or (name == "NodeUnreachable" and self.losses)):
            self.fail_call("job_error", call)

    def check_job_was_left_waiting(self, submit):
        for op in JOB_CALLS:
            for done in self.list_job_calls(submit, op):
                # A call may come too late. One from a quick handler in the first second does not.
                is_early = done.time_s < submit.time_s + 1 and not done.attempt.script.is_async
                if is_early and self.stored[done.part] and not self.saves_behind(done.attempt):
                    self.fail("lost_job_call", f"its {op} has not reached the job", done.attempt)

    # --- the state ---

    def check_one_actor(self, key):
        """keyed-actors.md, "Guarantees": once a key has a new actor, its old one does not come
        back. stored-details.md, "Takeovers": only a task may overlap with the successor.
        """
        entries = [(attempt.tick, attempt) for attempt in self.run.attempts_by_key[key]]
        entries += [(done.tick, done.attempt) for done in self.steps_by_key[key]]
        entries.sort(key=lambda entry: entry[0])
        attempts = [attempt for _, attempt in entries if attempt.kind not in ("task", "stopped")]
        for earlier, later in itertools.pairwise(attempts):
            if later.actor < earlier.actor:
                self.fail("two_actors", f"it runs after {self.run.describe(earlier)}", later)
                return

    def get_last_actor(self, key):
        return max(attempt.actor for attempt in self.run.attempts_by_key[key])

    def check_one_history(self, key):
        """stored-actors.md: a key handles one message at a time. So its stored steps, in their
        order, give what each stored or answered attempt has seen, and what the key has in the end.
        """
        open_parts = [
            part
            for attempt in self.run.attempts_by_key[key]
            for part in attempt.parts
            if self.stored[part] is None and any(done.op in STATE_CHANGES for done in part.steps)
        ]
        if len(open_parts) > _OPEN_PARTS_MAX:
            return
        for size in range(len(open_parts), -1, -1):
            for chosen in itertools.combinations(open_parts, size):
                if self.find_contradiction(key, chosen) is None:
                    return
        self.problems.append(self.find_contradiction(key, open_parts))

    def find_contradiction(self, key, chosen_parts):
        """Replay the stored steps of a key, with some open parts. Return a problem, or None."""
        parts = [part for attempt in self.run.attempts_by_key[key] for part in attempt.parts]
        witnessed = [part for part in parts if part in self.shown or self.commits[part]]
        state = _State()
        for entry in sorted([*witnessed, *self.steps_by_key[key]], key=lambda entry: entry.tick):
            if not isinstance(entry, Part):
                if self.stored[entry.part] or entry.part in chosen_parts:
                    state.apply(entry)
            elif entry.seen != state.view:
                text = f"has seen {entry.seen}, and the stored steps give {state.view}"
                rule = f"stale_or_dirty:{entry.attempt.kind}"
                return Problem(rule, f"{self.run.describe(entry.attempt)} {text}")
        ending = self.run.endings[key]
        events = state.events
        if self.program.has_option(key, "keep_events"):
            events = events[-KEPT_EVENTS:]
        comparisons = {
            "final_memory": (ending.in_memory, state.view),
            "final_store": (ending.after_load, state.view),
            "history": (ending.history, events),  # stored-actors.md, "History"
        }
        for column, value in ending.row.items():  # queries.md: the row is written with the state.
            comparisons[f"column:{column}"] = (value, _compute_column(column, state.sets))
        for rule, (found, expected) in comparisons.items():
            if found != expected:
                return Problem(rule, f"{key} has {found}, and the stored steps give {expected}")
        return None

    def check_serial_order(self):
        """transact-details.md: transactions behave as if they ran one at a time, and one that
        starts after another has returned comes after it.
        """
        answered = [call for call in self.run.calls if call.end_tick and call.error is None]
        units = {}  # The parts of one transaction are one unit, and any other part is its own.
        calls_by_unit = {}
        for call in answered:
            if call.kind == "transact":
                units |= {self.run.attempts[number].parts[0]: call.cause for number in call.result}
                calls_by_unit.setdefault(call.cause, call)
            elif call.kind != "stored":
                calls_by_unit.setdefault(self.run.attempts[call.result].parts[0], call)
        order = graphlib.TopologicalSorter()
        for attempts in self.run.attempts_by_key.values() if units else ():
            parts = [part for attempt in attempts for part in attempt.parts if self.stored[part]]
            parts.sort(key=lambda part: part.tick)
            changing = {part for part in parts if any(done.op == "set" for done in part.steps)}
            for earlier, later in itertools.combinations(parts, 2):
                earlier_unit = units.get(earlier, earlier)
                later_unit = units.get(later, later)
                if earlier_unit != later_unit and (earlier in changing or later in changing):
                    order.add(later_unit, earlier_unit)
        for (unit, call), (later_unit, later) in itertools.permutations(calls_by_unit.items(), 2):
            if call.end_tick < later.tick and not later.is_repeated:
                order.add(later_unit, unit)
        try:
            order.prepare()
        except graphlib.CycleError as error:
            names = [
                unit if isinstance(unit, str) else self.run.describe(unit.attempt)
                for unit in error.args[1]
            ]
            self.fail("serial_order", f"each of {names} has to come before the next")

    def check_column_sample(self, sample):
        """queries.md, "Add a column": a column has its name only when it is complete, and so it
        agrees with the stored states at any time.
        """
        for key in self.run.endings:
            if key[0] == sample.letter:
                value = get_value(sample.column, sample.values, key[2:])
                possible_sets = self.list_possible_sets(key, sample.tick)
                expected = [_compute_column(sample.column, sets) for sets in possible_sets]
                if value not in expected:
                    text = f"at tick {sample.tick}, {key} has {value}, and none of {expected}"
                    self.fail(f"column_sample:{sample.column}", text)

    def list_possible_sets(self, key, tick):
        """Return the steps `set` that the store has at a tick, for each `delete` that may be the
        last one that it has.
        """
        steps = [done for done in self.steps_by_key[key] if done.tick < tick]
        delete_ticks = [0]
        for done in steps:
            if done.op == "delete" and self.stored[done.part] is not False:
                is_sure = max(self.commits[done.part], default=tick) < tick
                if is_sure and not self.saves_behind(done.attempt):
                    delete_ticks.clear()
                delete_ticks.append(done.tick)
        commit_ticks = self.run.commit_ticks
        sets = [done for done in steps if done.op == "set"]
        sets = [done for done in sets if commit_ticks.get(done.token, tick) < tick]
        return [[done for done in sets if done.tick > start] for start in delete_ticks]

    def check_table_is_complete(self, key):
        """queries.md, "Add a column": once all hosts have the new code, one of them fills it."""
        if any(fault.kind == "drop_table" for fault in self.program.faults):
            return
        options = self.program.get_class(key).options
        columns = {"count"} if "columns" in options or "unique" in options else set()
        if "new_columns" in options and self.run.final_releases == {1}:
            columns = {"count", "newest"}
        if missing := columns - self.run.endings[key].row.keys():
            self.fail("no_column", f"the table of {key} lacks {sorted(missing)}")

    def check_ledger(self):
        """ledgers.md: a row is stored together with the state, or not at all."""
        inserts = [done for done in self.steps if done.op == "insert" and self.stored[done.part]]
        if sorted(self.run.ledger) != sorted(done.token for done in inserts):
            self.fail("ledger", f"the ledger has {self.run.ledger}")

    # --- followers ---

    def check_follower(self, follower):
        """live-details.md: after each snapshot come the key's items in their order, without a hole,
        and none shows a change that is undone.
        """
        key = follower.key
        if follower.error is not None and not self.is_disturbed(key):
            text = f"a follower of {key} has got {follower.error!r}"
            self.fail(f"follower_error:{_name_error(follower.error)}", text)
        position = None  # The follower knows what has happened up to this tick.
        snapshot = None
        for item in follower.items:
            if isinstance(item.value, int):
                earlier_snapshot = snapshot
                snapshot = self.run.attempts[item.value]
                if snapshot.cause != self.run.causes[follower.action]:
                    self.fail("foreign_snapshot", "another follower has got it", snapshot)
                if earlier_snapshot is not None and earlier_snapshot.actor == snapshot.actor:
                    self.check_gap_is_behind_items(earlier_snapshot, position, snapshot)
                position = snapshot.end_tick
                if not self.saves_behind(snapshot):
                    self.shown.add(snapshot.parts[0])
                continue
            done = self.steps_by_token.get(item.value)
            if done is None or position is None or done.tick <= position:
                self.fail(
                    "follower_order", f"a follower of {key} has got {item.value} out of order"
                )
                return
            self.check_no_hole("follower_hole", key, position, done.tick)
            self.check_no_gap(snapshot, done.attempt.actor, done.tick)
            self.check_item_is_stored(done, item.tick)
            position = done.tick
        # The page says that followers start no actor after a stop, by `max_active` or a handler.
        if follower.is_open and not self.is_disturbed(key) and not self.may_stop(key):
            if position is None:
                self.fail("follower_without_snapshot", f"a follower of {key} has got nothing")
            else:
                self.check_no_hole("follower_stuck", key, position, float("inf"))
                self.check_no_gap(snapshot, self.get_last_actor(key), float("inf"))

    def list_gaps(self, snapshot, before_tick):
        """Return the stored steps after a snapshot that are gaps, if they end before a tick."""
        return [
            done
            for done in self.steps_by_key[snapshot.key]
            if done.op in ("delete", "refresh_followers") and self.stored[done.part]
            if snapshot.tick < done.tick and (done.attempt.end_tick or before_tick) < before_tick
        ]

    def check_no_gap(self, snapshot, actor, tick):
        """live-details.md, "Snapshots and gaps": a new actor object, `delete` and
        `refresh_followers` give a follower a new snapshot, before any later item.
        """
        if actor != snapshot.actor:
            self.fail("missed_gap", "its follower has not noticed a new actor object", snapshot)
        for done in self.list_gaps(snapshot, tick)[:1]:
            self.fail("missed_gap", f"a follower has no snapshot after its {done.op}", done.attempt)

    def check_gap_is_behind_items(self, snapshot, position, next_snapshot):
        """live-details.md, "Snapshots and gaps": it comes behind the other items of its handler."""
        steps = self.steps_by_key[snapshot.key]
        if self.has_faults or any(done.step.is_large for done in steps):
            return
        gaps = [done for done in steps if done.op in ("delete", "refresh_followers")]
        gaps = [done for done in gaps if snapshot.tick < done.tick < next_snapshot.tick]
        is_plain = all(
            attempt.kind not in INTERLEAVED for attempt in self.run.attempts_by_key[snapshot.key]
        )
        if gaps and is_plain and self.stored[gaps[0].part] and gaps[0].part.checkpoint is None:
            self.check_no_hole("early_gap", snapshot.key, position, gaps[0].attempt.end_tick)

    def check_history_follower(self, follower):
        """stored-details.md, "Histories": a follower gets each stored event once, in its order and
        with its number. It gets `HistoryGap` only if events are removed.
        """
        key = follower.key
        steps = self.steps_by_key[key]
        has_delete = any(done.op == "delete" for done in steps)
        loses_events = has_delete or self.program.has_option(key, "keep_events")
        name = follower.error and _name_error(follower.error)
        if follower.error is not None and not (name == "HistoryGap" and loses_events):
            self.fail(f"history_error:{name}", f"a reader of {key} has got {follower.error!r}")
        events = [(item.number, item.value) for item in follower.items]
        for item in follower.items:
            done = self.steps_by_token[item.value]
            if self.run.commit_ticks.get(item.value, item.tick) >= item.tick and not loses_events:
                self.fail("before_commit", "a reader has got its event", done.attempt)
            self.demand(done.part, True, "history_undone", "a reader has got its event")
        numbers = [number for number, _ in events]
        is_right = all(second == first + 1 for first, second in itertools.pairwise(numbers))
        is_right = is_right and len({token for _, token in events}) == len(events)
        if not loses_events and key in self.run.endings:
            history = self.run.endings[key].history
            is_right = events == (history if follower.is_open else history[: len(events)])
        if not is_right:
            self.fail("history_follower", f"a reader of {key} has got {events}")

    def check_no_hole(self, rule, key, after_tick, before_tick):
        for done in self.steps_by_key[key]:
            is_item = done.op in ("emit", "broadcast") and after_tick < done.tick < before_tick
            # "Broadcasts": that of the constructor or of `started` reaches nobody.
            is_at_gap = done.attempt.kind in ("constructor", "started", "stopped")
            if is_item and self.stored[done.part] and not is_at_gap:
                self.fail(rule, f"a follower has missed its {done.op}", done.attempt)
                return

    def check_item_is_stored(self, done, tick):
        """live-details.md, "Broadcasts": an item leaves once what it has seen is stored."""
        earlier_ops = {other.op for other in done.part.steps if other.tick <= done.tick}
        is_change = done.attempt.kind == "transact" or not earlier_ops.isdisjoint(_WITNESSES)
        if is_change and not self.program.has_option(done.attempt.key, "save_every"):
            self.demand(done.part, True, "follower_undone", f"a follower has its {done.op}", tick)
        if done.attempt.kind == "transact":  # Its item "leaves with the commit".
            attempts = [other for other in self.run.attempts if other.cause == done.attempt.cause]
            commits = [commit for other in attempts for commit in self.commits[other.parts[0]]]
            if min(commits, default=0) > tick:
                self.fail("before_commit", f"a follower has its {done.op}", done.attempt)

    def check_members(self, key):
        """live-details.md, "Members": they are the names of the open followers, and
        `members_changed` runs when they differ from its last call.
        """
        if self.may_stop(key) or self.is_disturbed(key):
            return
        followers = [follower for follower in self.run.followers if follower.key == key]
        names = {follower.action.member for follower in followers if follower.is_open}
        members = sorted(names - {None})
        found = self.run.endings[key].members
        if found != members:
            self.fail("members", f"{key} ends with the members {found}, and not {members}")
            return
        # "If the host and all followers die together, no hook runs."
        may_miss_hook = self.has_faults and not members
        if self.program.get_class(key).find_hook("members_changed") and not may_miss_hook:
            attempts = self.run.attempts_by_key[key]
            calls = [attempt for attempt in attempts if attempt.kind == "members_changed"]
            last_members = calls[-1].members if calls else []
            if last_members != members:
                text = f"the last hook of {key} has seen {last_members}, and not {members}"
                self.fail("members_changed", text)
            # "The exception is a restart that the hook's own failure has caused."
            is_owed = bool(members and calls) and not any(map(_has_failed, calls))
            if is_owed and calls[-1].actor != self.get_last_actor(key):
                self.fail("members_changed", f"the last actor of {key} has had no hook")

    def check_members_stay(self, key):
        """live-details.md, "Members": a member never leaves, as far as the hook can see, because
        its follower is slow, or the key's host is deployed, crashes or restarts.
        """
        if any(span.fault.kind not in ("crash", *DEPLOYS) for span in self.run.fault_spans):
            return
        attempts = self.run.attempts_by_key[key]
        calls = [attempt for attempt in attempts if attempt.kind == "members_changed"]
        for follower in self.run.followers:
            member = follower.action.member
            if follower.key != key or member is None or not follower.items:
                continue
            end_tick = follower.end_tick or float("inf")
            seen = [call for call in calls if follower.items[0].tick < call.tick < end_tick]
            for earlier, later in itertools.pairwise(seen):
                if member in earlier.members and member not in later.members:
                    self.fail("member_left", f"it has not seen {member}", later)

    # --- the whole run ---

    def check_costs(self):
        """sql-details.md, "Shared commits", and transact-details.md, "Batches": the messages that
        wait for one key share their commits and reads, unless it has a trigger or a constraint.
        """
        cost = self.run.crowd_cost
        if cost is None:
            return
        script = self.program.crowd[0]
        options = self.program.get_class(script.key).options
        shares_commits = "trigger" not in options and "unique" not in options
        commits_max = CROWD_SIZE // 3 if shares_commits else 3 * CROWD_SIZE
        # Each send from outside looks up its id by itself, and may wake the key.
        reads_max = 2 * commits_max + (2 * CROWD_SIZE if script.kind == "stored" else 0)
        if cost.commit_count > commits_max or cost.read_count > reads_max:
            self.fail(
                f"cost:{script.kind}", f"{CROWD_SIZE} calls of {script.key} have taken {cost}"
            )

    def check_nothing_strange(self):
        """No key gets a message that no script has sent, and Holon logs no bug of its own."""
        for key, message in self.run.unhandled:
            self.fail("stray", f"{key} has got the message {message!r}, which no script has sent")
        for line in self.run.log:
            # The restart for a `Rejected` is logged with a `RuntimeError`, whose cause that is.
            error = getattr(line.error, "__cause__", None) or line.error
            if type(error).__module__ == "builtins" and isinstance(error, _INTERNAL_ERRORS):
                self.fail(f"internal:{_name_error(error)}", f"{line.text}: {error!r}")


class _Handling(NamedTuple):
    """A stored message that has taken effect."""

    sender: str | None
    sent_tick: int
    sent_s: float
    stored_tick: int
    attempt: Attempt


def _compute_column(column, sets):
    """Return the value of a column after the steps `set` that follow the last `delete`."""
    if column == "count":
        return len(sets)
    return next((done.token for done in reversed(sets) if done.attempt.release), None)


class _State:
    """The stored data of one key, and what each step means for it."""

    def __init__(self):
        self.sets = []
        self.entries = {}
        self.events = []
        self.last_event = 0

    @property
    def view(self):
        return View(tuple(done.token for done in self.sets), self.entries, self.last_event)

    def apply(self, done):
        match done.op:
            case "set":
                self.sets.append(done)
            case "put":
                self.entries[done.step.name] = done.token
            case "pop":
                self.entries.pop(done.step.name, None)
            case "emit":
                self.last_event += 1
                self.events.append((self.last_event, done.token))
            case "delete":  # stored-details.md, "Histories": the numbers of events continue.
                self.sets.clear()
                self.entries.clear()
                self.events.clear()
