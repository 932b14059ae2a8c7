"""The manual of stored actors, as rules about the record of a run. It takes no code from Holon.

The docstring of each rule names its page in `docs/`. Each exception to a rule needs a sentence of
the manual, and none may excuse a change that is lost or doubled. `records.py` explains the words
attempt, part, token, cause and tick.

The model first decides which parts are stored. Tokens decide most of them. A part without a token,
or one whose tokens the same write may have erased, is *open* until a rule *demands* that it is
stored or is not. A rule is broken if it demands the opposite of what is known. In the end, some
choice of the open parts has to explain all that the actors and their callers have seen.
"""

import itertools
from collections import defaultdict
from typing import NamedTuple

from tests.stored.generated.programs import (
    ANSWERS,
    CHANGES,
    CROWD_SIZE,
    INSERTS,
    INTERLEAVED,
    JOB_CALLS,
    KEPT_EVENTS,
    LOSSES,
    REFUSED_ROWS,
    RETRIED,
    STATE_CHANGES,
    UNCOUNTED,
    Script,
)
from tests.stored.generated.records import Attempt, DoneStep, Part, View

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
    return ops.count("raise_once") >= 5 or not {"raise", "reject", *REFUSED_ROWS}.isdisjoint(ops)


def _is_near(span, start_s, end_s):
    """Return whether a fault, or the recovery from it, overlaps with a time."""
    return span.start_s <= end_s and start_s <= span.end_s + _RECOVERY_S


def _has_checkpoint(attempts):
    return any(part.checkpoint for attempt in attempts for part in attempt.parts)


class _Model:
    def __init__(self, run):
        self.run = run
        self.program = run.program
        self.problems = []
        self.has_faults = bool(run.program.faults)
        self.losses = [span for span in run.fault_spans if span.fault.kind in LOSSES]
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
        for follower in run.followers:
            self.check_follower(follower)
        for key in run.endings:
            self.check_one_history(key)
            self.check_members(key)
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
            if kind in ("reminder", "periodic"):
                parts = [part for part in parts if part.checkpoint is None]
            if attempt.is_final and any(self.commits[part] for part in parts):
                counted.append(attempt.number)
        if len(counted) > 1:
            self.fail("twice", f"the attempts {counted} are all stored", attempts[0])
        if len(attempts) > _ATTEMPTS_MAX:
            self.fail("endless", f"it has had {len(attempts)} attempts", attempts[0])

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
        if call.error is None:
            if call.kind != "stored":
                results = call.result if call.kind == "transact" else [call.result]
                for attempts_of_script, result in zip(attempts, results, strict=True):
                    self.check_reply(call, attempts_of_script, result)
        elif _name_error(call.error) in _UNSURE_ERRORS:
            self.check_innocent(call, all_attempts)
        else:
            self.check_error(call, all_attempts)

    def fail_call(self, rule, call):
        answer = repr(call.error or call.result)
        text = f"the {call.kind} {call.cause} to {call.keys} has got {answer}"
        error_name = "" if call.error is None else f":{_name_error(call.error)}"
        self.fail(f"{rule}:{call.kind}{error_name}", text)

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
        self.confirm(attempt, "confirmed", reason, call.end_tick, attempt.reply_part)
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
        if name == "OutcomeUnknown":  # stored-details.md, "Ids": `save` spends the id.
            return call.kind == "ask_id" and _has_checkpoint(attempts)
        # stored-details.md, "Outages": a key whose write is stuck raises this at once.
        outages = [span for span in self.run.fault_spans if span.fault.kind == "outage"]
        is_in_outage = any(_is_near(span, call.time_s, call.end_s) for span in outages)
        if name == "StoreUnavailable" and is_in_outage:
            return True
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
        for attempt in attempts:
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
            case "job_ask":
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
        if message.script.kind in RETRIED and message.cause in self.run.dead_causes:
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
        if kind in ("reminder", "periodic", "update") and winner and self.commits[winner.parts[-1]]:
            for eraser in self.list_erasers(message.source):
                is_earlier = eraser.tick < winner.tick and eraser.attempt not in attempts
                if is_earlier and self.stored[eraser.part]:
                    text = f"it follows the {eraser.op} of {self.run.describe(eraser.attempt)}"
                    self.fail("cancelled", text, winner)

    def check_time(self, message, attempts):
        """stored-details.md, "Reminders": none fires early, by the store's clock."""
        if message.script.kind not in ("reminder", "periodic"):
            return
        source = message.source
        period_count = 1
        for attempt in attempts:
            due_s = source.time_s + period_count * source.step.seconds
            # A host knows the store's clock only to within the time of a call.
            if attempt.time_s < due_s - max(self.program.commit_s, 0.002):
                self.fail("too_soon", f"it is {due_s - attempt.time_s:.4f} s early", attempt)
            if message.script.kind == "periodic" and self.commits[attempt.parts[-1]]:
                period_count += 1

    def check_dead_letter(self, message, attempts):
        """stored-details.md, "Messages": a message becomes a dead letter only by its own failures,
        or by a failure or a crash after its `save`.
        """
        winner = self.find_winner(attempts)
        is_cut = self.losses or self.is_disturbed(message.key) or any(map(_has_failed, attempts))
        if winner is not None and self.commits[winner.parts[-1]]:
            self.fail("dead_and_done", "it is stored, and is a dead letter too", winner)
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
        for token, event in self.run.job_events.items():
            submit = self.steps_by_token[token]
            if event is not None:
                self.demand(
                    self.steps_by_token[event].part, True, "unsent_event", "a job has its event"
                )
            elif not self.has_faults:
                self.check_job_was_left_waiting(submit)

    def check_job_was_left_waiting(self, submit):
        for op in JOB_CALLS:
            for done in self.list_job_calls(submit, op):
                # A call may come too late. One from a quick handler in the first second does not.
                is_early = done.time_s < submit.time_s + 1 and not done.attempt.script.is_async
                if is_early and self.stored[done.part] and not self.saves_behind(done.attempt):
                    self.fail("lost_job_call", f"its {op} has not reached the job", done.attempt)

    # --- the state ---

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
        if ending.column is not None:  # queries.md: the row is written with the state.
            comparisons["column"] = (ending.column, len(state.log))
        for rule, (found, expected) in comparisons.items():
            if found != expected:
                return Problem(rule, f"{key} has {found}, and the stored steps give {expected}")
        return None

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
        for item in follower.items:
            if isinstance(item.value, int):
                snapshot = self.run.attempts[item.value]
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
            self.check_item_is_stored(done, item.tick)
            position = done.tick
        # The page says that followers start no actor after a stop, by `max_active` or a handler.
        if follower.is_open and not self.is_disturbed(key) and not self.may_stop(key):
            if position is None:
                self.fail("follower_without_snapshot", f"a follower of {key} has got nothing")
            else:
                self.check_no_hole("follower_stuck", key, position, float("inf"))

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
        commits_max = CROWD_SIZE // 4 if shares_commits else 3 * CROWD_SIZE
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


class _State:
    """The stored data of one key, and what each step means for it."""

    def __init__(self):
        self.log = []
        self.entries = {}
        self.events = []
        self.last_event = 0

    @property
    def view(self):
        return View(tuple(self.log), self.entries, self.last_event)

    def apply(self, done):
        match done.op:
            case "set":
                self.log.append(done.token)
            case "put":
                self.entries[done.step.name] = done.token
            case "pop":
                self.entries.pop(done.step.name, None)
            case "emit":
                self.last_event += 1
                self.events.append((self.last_event, done.token))
            case "delete":  # stored-details.md, "Histories": the numbers of events continue.
                self.log.clear()
                self.entries.clear()
                self.events.clear()
