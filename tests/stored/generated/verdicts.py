"""Runs a program against the model, and explains a failure with a small program."""

from typing import NamedTuple

from tests.stored.generated import model, printer, shrinker
from tests.stored.generated.in_simulation import InSimulation
from tests.stored.generated.in_test_engine import InTestEngine
from tests.stored.generated.records import Run

COMMAND = "python -m tests.stored.generated"
SIMULATION = InSimulation()
_PROBLEMS_SHOWN = 4


class Verdict(NamedTuple):
    run: Run
    problems: list[model.Problem]
    backend: InSimulation | InTestEngine

    def describe(self):
        """Return the program as Python, and what is wrong with its run."""
        problems = self.problems[:_PROBLEMS_SHOWN]
        lines = [f"WRONG {problem.rule}: {problem.text[:500]}" for problem in problems]
        return "\n".join([printer.show_program(self.run), *(lines or ["It passes."])])


def judge(program, backend=SIMULATION):
    run = backend.execute(program, model.is_waiting)
    return Verdict(run, model.check(run), backend)


def shrink(verdict):
    """Return the verdict of a smaller program that breaks the first rule that this one does."""
    rule, text = verdict.problems[0]

    def fails(program):
        return any(problem.rule == rule for problem in judge(program, verdict.backend).problems)

    return judge(shrinker.shrink(verdict.run.program, fails, hint=text), verdict.backend)


def explain(verdict):
    """Return the text of a test's failure, with a command that repeats it."""
    json = verdict.run.program.to_json()
    command = " ".join([COMMAND, *verdict.backend.arguments, "--events", "-"])
    return f"{verdict.describe()}\n\nTo run it again:\necho '{json}' | {command}"
