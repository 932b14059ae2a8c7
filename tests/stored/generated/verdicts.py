"""Runs a program against the model, and explains a failure with a small program."""

from typing import NamedTuple

from tests.stored.generated import model, printer, shrinker, world
from tests.stored.generated.records import Run

COMMAND = "python -m tests.stored.generated"
_PROBLEMS_SHOWN = 4


class Verdict(NamedTuple):
    run: Run
    problems: list[model.Problem]

    def describe(self):
        """Return the program as Python, and what is wrong with its run."""
        problems = self.problems[:_PROBLEMS_SHOWN]
        lines = [f"WRONG {problem.rule}: {problem.text[:500]}" for problem in problems]
        return "\n".join([printer.show_program(self.run), *(lines or ["It passes."])])


def judge(program):
    run = world.execute(program, model.is_waiting)
    return Verdict(run, model.check(run))


def shrink(verdict):
    """Return the verdict of a smaller program that breaks the first rule that this one does."""
    rule, text = verdict.problems[0]

    def fails(program):
        return any(problem.rule == rule for problem in judge(program).problems)

    return judge(shrinker.shrink(verdict.run.program, fails, hint=text))


def explain(verdict):
    """Return the text of a test's failure, with a command that repeats it."""
    json = verdict.run.program.to_json()
    return f"{verdict.describe()}\n\nTo run it again:\necho '{json}' | {COMMAND} --events -"
