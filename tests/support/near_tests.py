"""Prints the test files that are *near* a change: `python -m tests.support.near_tests COMMIT`.

A test file is near if it has changed, or if it imports a changed module directly. Indirect imports
do not count, because nearly every test reaches nearly every module through those.
"""

import ast
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).parents[2]
# These tests run only in environments of their own, which `.ci/run` makes.
_SEPARATE_DIRECTORIES = ("tests/models", "tests/neighbours")


def find_near_tests(root: Path, commit: str) -> list[Path]:
    """Return the test files near all that has changed since a branch has left a commit."""
    changed_files = _list_changed_files(root, commit)
    changed_modules = {_name_module(path) for path in changed_files if path.suffix == ".py"}
    near_tests = []
    for test_file in sorted(root.glob("tests/**/test_*.py")):
        path = test_file.relative_to(root)
        if any(map(path.is_relative_to, _SEPARATE_DIRECTORIES)):
            continue
        if path in changed_files or changed_modules & _list_imports(test_file):
            near_tests.append(path)
    return near_tests


def _list_changed_files(root: Path, commit: str) -> set[Path]:
    # Without renames, a moved module also counts under the name that stale tests import.
    changed = ["git", "diff", "--name-only", "--no-renames", "--merge-base", commit]
    untracked = ["git", "ls-files", "--others", "--exclude-standard"]
    paths: set[Path] = set()
    for command in (changed, untracked):
        output = subprocess.check_output(command, cwd=root, text=True)
        paths.update(map(Path, output.splitlines()))
    return paths


def _name_module(path: Path) -> str:
    name = ".".join(path.with_suffix("").parts)
    return name.removeprefix("transports.").removesuffix(".__init__")


def _list_imports(path: Path) -> set[str]:
    """Return the dotted names that a file imports. Some are not those of modules."""
    names: set[str] = set()
    for node in ast.walk(ast.parse(path.read_bytes(), path)):
        if isinstance(node, ast.Import):
            names.update(alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module is not None:
            names.add(node.module)
            names.update(f"{node.module}.{alias.name}" for alias in node.names)
    return names


if __name__ == "__main__":
    sys.stdout.writelines(f"{path}\n" for path in find_near_tests(ROOT, sys.argv[1]))
