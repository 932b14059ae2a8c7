"""Runs generated programs of stored actors against the model of their manual."""

import argparse
import gc
import re
import subprocess
import sys
import tempfile
import time
from collections import Counter
from pathlib import Path

from tests.stored.generated import older_store, printer, verdicts
from tests.stored.generated.generator import FEATURES, generate
from tests.stored.generated.in_simulation import InSimulation
from tests.stored.generated.in_test_engine import InTestEngine
from tests.stored.generated.programs import Program
from tests.support.last_release import unpack_release


def parse_arguments(arguments):
    parser = argparse.ArgumentParser(prog=verdicts.COMMAND, description=__doc__)
    add = parser.add_argument
    add("programs", nargs="+", help="a seed, seeds such as 0:100, a file of JSON, or - for stdin")
    add("--shrink", action="store_true", help="shrink each program that fails, and print it")
    add("--events", action="store_true", help="print each attempt, answer and line of the log")
    add("--out", type=Path, metavar="DIRECTORY", help="save the failing programs there, as JSON")
    add("--without", nargs="+", default=(), choices=FEATURES, metavar="FEATURE", help="omit these")
    add = parser.add_mutually_exclusive_group().add_argument
    add("--postgres", metavar="URL", help="commit there, and erase its schema generated_programs")
    add("--test-engine", action="store_true", help="run in a TestEngine, without faults")
    add("--release", action="store_true", help="list the failures that pass on the last release")
    return parser.parse_args(arguments)


def _list_programs(options):
    """Yield the name of each program, the program, and whether it is one of a range of seeds."""
    for source in options.programs:
        if match := re.fullmatch(r"(\d+):(\d+)", source):
            for seed in range(int(match[1]), int(match[2])):
                yield str(seed), generate(seed, options.without), True
        elif source.isdecimal():
            yield source, generate(int(source), options.without), False
        elif source == "-":
            yield "stdin", Program.from_json(sys.stdin.read()), False
        else:
            yield Path(source).stem, Program.from_json(Path(source).read_text()), False


def _report(name, verdict, options, is_brief):
    if is_brief:
        rule, text = verdict.problems[0]
        _write(f"{name}: {rule}: {' '.join(text.split())[:200]}")
    else:
        _write(f"\n=== {name}\n{verdict.describe()}")
    if options.events:
        _write(printer.show_events(verdict.run))
    if options.out is not None and verdict.problems:
        options.out.mkdir(parents=True, exist_ok=True)
        (options.out / f"{name}.json").write_text(verdict.run.program.to_json() + "\n")


def _write(text):
    print(text, flush=True)  # noqa: T201


def passes_on(release, program):
    """Return whether a program passes on a release, in another process."""
    ended = subprocess.run(
        release.command(__name__, "-"),
        env=release.environment,
        input=program.to_json(),
        stdout=subprocess.PIPE,
        text=True,
        check=False,
    )
    if "1 programs" not in ended.stdout:
        raise RuntimeError(f"the program could not be run on {release.version}")
    return ended.returncode == 0


def _list_regressions(failures):
    with tempfile.TemporaryDirectory() as directory:
        release = unpack_release(Path(directory))
        if release is None:
            sys.exit("The history of this repository does not have the last release.")
        names = [name for name, program in failures if passes_on(release, program)]
        _write(f"These pass only on {release.version}: {', '.join(names) or 'none'}")


def run_command(arguments):
    """Return the exit code, which is 1 if a program has failed."""
    options = parse_arguments(arguments)
    backend = InTestEngine() if options.test_engine else InSimulation(options.postgres)
    started_s = time.process_time()
    failures = []
    rule_counts = Counter()
    program_count = 0
    attempt_count = 0
    for name, program, is_of_range in _list_programs(options):
        verdict = verdicts.judge(program, backend)
        program_count += 1
        attempt_count += len(verdict.run.attempts)
        if verdict.problems:
            rule_counts[verdict.problems[0].rule] += 1
            if options.shrink:
                verdict = verdicts.shrink(verdict)
            failures.append((name, verdict.run.program))
        if verdict.problems or not is_of_range:
            _report(name, verdict, options, is_brief=is_of_range and not options.shrink)
    cpu_s = time.process_time() - started_s
    _write(f"{program_count} programs, {attempt_count} attempts, {cpu_s:.0f} s of CPU time")
    for rule, count in rule_counts.most_common():
        _write(f"{count} break {rule}")
    if options.release:
        _list_regressions(failures)
    return int(bool(failures))


def main():
    older_store.install_if_needed()
    # A run leaves many cycles, and each collection would also visit all imported modules.
    gc.freeze()
    gc.set_threshold(100_000)
    sys.exit(run_command(sys.argv[1:]))
