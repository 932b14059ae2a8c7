"""Shows a program as the Python that a user would have written, and its run as a list of events."""

import traceback

from tests.stored.generated.programs import CROWD_SIZE, HOOKS, Fault

# In these templates, `ref` and `message` stand for the first script of a step or an action.
_STEPS = {
    "set": "self.state.log.append(token)",
    "put": "self.state.entries[{name!r}] = token",
    "pop": "self.state.entries.pop({name!r}, None)",
    "delete": "self.delete()",
    "save": "await self.save()",
    "insert": "self.insert(Line(token))",
    "duplicate": "self.insert(Line('taken'))  # A unique index refuses it.",
    "bad_row": "self.insert(Line(token, cents=-1))  # A check refuses it.",
    "clash": "self.state.mail = 'taken'  # A unique index refuses it.",
    "emit": "self.emit(token)",
    "broadcast": "self.broadcast(token)",
    "refresh_followers": "self.refresh_followers()",
    "send": "self.send({ref}, {message})",
    "tell": "{ref}.tell({message})",
    "ask": "await {ref}.ask({message})  # Errors are caught.",
    "transact": "await transact({asks}{id})  # Errors are caught.",
    "remind": "self.remind({name!r}, {message}, after={seconds})",
    "periodic": "self.remind(token, {message}, every={seconds})  # Its third run cancels it.",
    "cancel_reminder": "self.cancel_reminder({name!r})",
    "schedule": "self.schedule({seconds}, {message})",
    "pipe": "self.pipe_to_self(self.{method}())",
    "submit": "self.state.job = self.submit(work, token, then=self.{method})",
    "cancel_job": "self.cancel_job(self.state.job)",
    "send_event": "self.send_event(self.state.job, 'go', token)",
    "reply": "self.reply(1)",
    "defer_reply": "loop.call_later({seconds}, self.defer_reply().send, 1)",
    "stash": "if is_first_try: return self.stash()  # A timer calls unstash_all.",
    "sleep": "await asyncio.sleep({seconds})",
    "stop": "self.stop()",
    "crash": "os._exit(1)",
    "raise": "raise Bug",
    "raise_once": "if is_first_try: raise Bug",
    "reject": "raise Rejected",
}
_CALLS = {
    "tell": "{ref}.tell({message})",
    "stored": "await {ref}.send({message}{id})",
    "transact": "await transact({asks}{id})",
    "stream": "{ref}.stream({message})",
    "snapshot": "{ref}.follow({message}, member={member!r})",
    "history": "{ref}.history(follow=True)",
    "job_send": "await {ref}.send({message})",
}
_ASK = "await {ref}.ask({message}{id})"
_DECORATORS = {
    "concurrent": ["@handler(concurrent=16)"],
    "stream": ["@handler(concurrent=16)  # It yields once, at its end."],
    **{kind: [] for kind in ("task", *HOOKS)},
}
_WORLD = ("host_count", "commit_s", "max_active", "has_engines", "has_local_caller", "strategy")
_WORLD += ("has_worker",)


def show_program(run):
    program = run.program
    lines = []
    for letter, actor_class in program.classes.items():
        scripts = [script for script in run.scripts if script.key[0] == letter]
        if scripts:
            options = ", ".join(actor_class.options) or "no options"
            lines.append(f"class {letter}(StoredActor[State]):  # {options}")
            lines += [f"    {line}" for script in scripts for line in _show_script(run, script)]
    lines.append("# " + ", ".join(f"{name}={getattr(program, name)}" for name in _WORLD))
    for action in program.list_crowd_actions()[: len(program.crowd)]:
        caller_count = CROWD_SIZE // len(program.crowd)
        lines.append(f"{caller_count} at once: {_show_action(run, action)}")
    timed = [(action.at_s, _show_action(run, action)) for action in program.actions]
    timed += [(fault.at_s, _show_fault(program, fault)) for fault in program.faults]
    timed.sort(key=lambda time_and_text: time_and_text[0])
    return "\n".join(lines + [f"at {at_s:.4f} s: {text}" for at_s, text in timed])


def _show_fault(program, fault):
    details = [f"host={fault.host % program.host_count}"]
    details += [
        f"{name}={getattr(fault, name)}"
        for name in ("seconds", "peer", "release", "key", "follows", "lag_s")
        if getattr(fault, name) != getattr(Fault, name)
    ]
    return f"# {fault.kind}: {', '.join(details)}"


def _show_script(run, script):
    name = script.kind if script.kind in HOOKS else run.name_script(script)
    head = f"{'async ' * script.is_async}def {name}(self):"
    body = [_show_step(run, step) for step in script.steps] or ["pass"]
    return [*_DECORATORS.get(script.kind, ["@handler"]), head, *(f"    {line}" for line in body)]


def _show_step(run, step):
    is_periodic = any(script.kind == "periodic" for script in step.scripts)
    template = _STEPS["periodic" if is_periodic else step.op]
    id_argument = ", id=token" if step.has_id else ""
    text = _fill(run, template, step.scripts, name=step.name, seconds=step.seconds, id=id_argument)
    if step.op == "submit" and step.seconds is not None:
        return f"{text}  # The job waits {step.seconds:g} s for an event."
    if step.op == "submit" and len(step.scripts) > 1:
        calls = [_show_call(run, script) for script in step.scripts[1:]]
        return f"{text}  # The job does: {'; '.join(calls)}"
    return f"{text}  # It has 600 kB." if step.is_large else text


def _show_call(run, script):
    return _fill(run, _CALLS.get(script.kind, _ASK), [script], id="")


def _show_action(run, action):
    template = _CALLS.get(action.kind, _ASK)
    id_argument = ", id=ID" if action.has_id else ""
    text = _fill(run, template, action.scripts, id=id_argument, member=action.member)
    if action.kind == "stored" and len(action.scripts) > 1:
        text += f"; {_show_call(run, action.scripts[1])}"
    if action.timeout_s is not None:
        text += f"  # Its timeout is {action.timeout_s:g} s."
    if action.is_sent_again:
        text += "  # It is then sent with the same id."
    if action.rests_s is not None:
        text += f"  # It takes {action.rests_s:g} s for each item."
    if action.again_after_s is not None:
        text += f"  # It is repeated after {action.again_after_s:g} s."
    if action.follows_for_s is not None:
        text += f"  # It leaves after {action.follows_for_s:g} s."
    if action.host is not None:
        text += f"  # It runs in host {action.host % run.program.host_count}."
    return text


def _fill(run, template, scripts, **values):
    refs = [f"{script.key[0]}.ref({script.key[2:]!r})" for script in scripts]
    messages = [f"{script.key[0]}.{run.name_script(script)}()" for script in scripts]
    if scripts:
        values["ref"] = refs[0]
        values["message"] = messages[0]
        values["method"] = run.name_script(scripts[0])
        values["asks"] = ", ".join(map("({}, {})".format, refs, messages))
    return template.format_map(values)


def show_events(run):
    """Return the attempts, the answers and the log. A star marks a step whose token is stored."""
    lines = []
    for attempt in run.attempts:
        steps = [done.op + "*" * (done.token in run.commit_ticks) for done in attempt.steps]
        outcome = repr(attempt.error) if attempt.error else attempt.outcome or "cut"
        text = (
            f"{run.describe(attempt)} ({attempt.host}, actor {attempt.actor}), for {attempt.cause}"
        )
        text += f": {' '.join(steps)} -> {outcome}"
        lines.append((attempt.time_s, text))
    answered = [call for call in run.calls if call.end_s is not None]
    lines += [(call.end_s, f"{call.cause} gets {call.error or call.result!r}") for call in answered]
    lines += [
        (span.start_s, f"{span.fault.kind} until {span.end_s:.4f}") for span in run.fault_spans
    ]
    lines.sort(key=lambda time_and_text: time_and_text[0])
    texts = [f"{time_s:9.4f} {text}" for time_s, text in lines]
    for follower in run.followers:
        values = [item.value for item in follower.items]
        texts.append(f"a follower of {follower.key} gets {values}")
    texts += [f"a dead letter has {cause}" for cause in sorted(run.dead_causes)]
    texts += [f"log: {line.text} {line.error or ''}" for line in run.log]
    if run.breakdown is not None and run.log and run.log[-1].error is not None:
        texts += traceback.format_exception(run.log[-1].error)
    return "\n".join(texts)
