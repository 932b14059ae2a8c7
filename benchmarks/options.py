"""The options of the harness, checked before anything is measured."""

import argparse
import fnmatch
from pathlib import Path

from benchmarks.table import WORKS

PURPOSE = "Benchmark Holon and its peers in one run, and check the results against the targets."


def options_parser() -> argparse.ArgumentParser:
    """The parser of `python -m benchmarks`; an invalid option exits with code 2 and a reason."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks", description=PURPOSE)
    names = ", ".join(work.name for work in WORKS)
    parser.add_argument(
        "--only",
        type=_names,
        metavar="NAME,...",
        help=f"run only these, with * for any text: {names}",
    )
    parser.add_argument(
        "--systems",
        type=_systems,
        metavar="NAME,...",
        help="measure only the systems whose names start so, such as holon,pgqueuer",
    )
    parser.add_argument("--quick", action="store_true", help="run a tenth of the work, once")
    parser.add_argument(
        "--repeat", type=_positive, metavar="N", help="report the median of N runs (default 5)"
    )
    parser.add_argument(
        "--json", type=_file, metavar="FILE", help="write all values and the machine's details"
    )
    parser.add_argument("--uvloop", action="store_true", help="add a row for Holon on uvloop")
    parser.add_argument("--check", action="store_true", help="exit with 1 if a target is missed")
    return parser


def _positive(text: str) -> int:
    if not text.isdecimal() or int(text) < 1:
        raise argparse.ArgumentTypeError(f"{text} is not an integer of at least 1")
    return int(text)


def _file(text: str) -> Path:
    """Checked before minutes of measuring, not after."""
    path = Path(text)
    if not path.parent.is_dir() or path.is_dir():
        raise argparse.ArgumentTypeError(f"{text} is not a file in an existing directory")
    return path


def _names(text: str) -> list[str]:
    known = [work.name for work in WORKS]
    names = [name.strip() for name in text.split(",")]
    unknown = [name for name in names if not fnmatch.filter(known, name)]
    if unknown:
        raise argparse.ArgumentTypeError(
            f"no benchmark named {', '.join(unknown)}; --help lists them"
        )
    return [found for name in names for found in fnmatch.filter(known, name)]


def _systems(text: str) -> list[str]:
    entrants = [entrant for work in WORKS for entrant in work.entrants]
    names = [name.strip() for name in text.split(",")]
    for name in names:
        if not name or not any(entrant.is_among([name]) for entrant in entrants):
            raise argparse.ArgumentTypeError(f"no system named {name or repr(name)}")
    return names
