"""The pages of the manual are true: code and commands run, excerpts are from their files, output
is that of the programs, and links lead somewhere.
"""

from __future__ import annotations

import ast
import asyncio
import inspect
import itertools
import re
import sys

import pytest

from tests.examples.pages import PAGES, REPOSITORY, blocks, printed_by, shown
from tests.examples.reference import PAGE as REFERENCE
from tests.examples.reference import written
from tests.examples.shell import CODE, commands, ran
from tests.support.type_check import type_check

BLOCKS = blocks()
PYTHON = [block for block in BLOCKS if block.language == "python"]
SNIPPETS = [block for block in PYTHON if not block.source or block.saved_as]
EXCERPTS = [block for block in PYTHON if block.source and not block.saved_as]
OUTPUTS = [block for block in BLOCKS if block.output_of]
TESTED_ELSEWHERE = [block for block in BLOCKS if block.source.startswith("run by ")]
SIMULATIONS = sorted((REPOSITORY / "examples" / "simulation").glob("*.py"))


def named(block):
    return f"{block.page}[{block.number}]"


@pytest.mark.timeout(180)  # an actor system to attach to stays for a minute
@pytest.mark.parametrize("block", SNIPPETS, ids=named)
def test_a_snippet_runs(block, monkeypatch):
    # Sync on purpose: a snippet may bring its own event loop.
    monkeypatch.chdir(REPOSITORY)
    monkeypatch.setattr(sys, "path", list(sys.path))
    monkeypatch.setattr(sys, "argv", [named(block)])
    code = compile(block.text, named(block), "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
    outcome = eval(code, {"__name__": "__main__"})
    if inspect.iscoroutine(outcome):
        asyncio.run(outcome)


@pytest.mark.timeout(180)
def test_the_snippets_pass_a_type_check(tmp_path):
    untyped = "# mypy: allow-untyped-defs, allow-incomplete-defs, allow-untyped-calls\n"
    files = []
    for number, block in enumerate(SNIPPETS):
        name = f"{block.page.removesuffix('.md').replace('-', '_').lower()}_{number}.py"
        files.append(tmp_path / name)
        files[-1].write_text(untyped + block.text)
    checked = type_check(*files)
    assert checked.returncode == 0, checked.stdout


@pytest.mark.parametrize("block", EXCERPTS, ids=named)
def test_an_excerpt_is_part_of_its_file(block):
    assert block.text in (REPOSITORY / block.source).read_text()


@pytest.mark.parametrize("block", OUTPUTS, ids=named)
def test_an_output_is_what_the_program_prints(block):
    up_to_date = block.text == shown(block.source)
    assert up_to_date, f"{named(block)} is out of date: make pages"


@pytest.mark.parametrize("page", [path.name for path in PAGES])
def test_the_commands_of_a_page_do_what_it_shows(page):
    results = list(ran([block for block in BLOCKS if block.page == page]))
    for each, after in itertools.zip_longest(results, results[1:]):
        failure_shown = after is not None and after.command.line == CODE
        assert each.code == 0 or failure_shown, (each.command.line, each.printed)
        assert each.as_shown, f"{each.command.line} in {named(each.block)} prints {each.printed}"


@pytest.mark.parametrize("block", TESTED_ELSEWHERE, ids=named)
def test_commands_with_a_test_of_their_own_are_in_it(block):
    test = (REPOSITORY / block.source.removeprefix("run by ")).read_text()
    for command in commands(block.text):
        assert command.line.split()[1] in test


@pytest.mark.parametrize("path", PAGES, ids=lambda path: path.name)
def test_commands_are_in_blocks_that_are_run(path):
    fences = re.findall(r"^```(.*)\n(.*?)^```$", path.read_text(), re.MULTILINE | re.DOTALL)
    for language, text in fences:
        assert language, f"which language is it? {text}"
        assert language == "console" or not text.startswith("$ "), text


def anchors(path):
    """Yield the anchors of a page, as GitHub makes them."""
    seen = {}
    for heading in re.findall(r"^#+ (.+)$", path.read_text(), re.MULTILINE):
        name = re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-")
        number = seen[name] = seen.get(name, -1) + 1
        yield f"{name}-{number}" if number else name


@pytest.mark.parametrize(
    "path", [*PAGES, REFERENCE, REPOSITORY / "ARCHITECTURE.md"], ids=lambda path: path.name
)
def test_links_lead_somewhere(path):
    known = {}
    for link, anchor in re.findall(r"\]\((?!https?:)([^)#]*)#?([^)]*)\)", path.read_text()):
        target = (path.parent / link).resolve() if link else path
        assert target.exists(), link
        if anchor:
            if target not in known:
                known[target] = set(anchors(target))
            assert anchor in known[target], f"{link}#{anchor}"


def test_the_reference_is_made_from_the_docstrings():
    assert REFERENCE.read_text() == written(), "it is out of date: make reference"


@pytest.mark.parametrize("path", SIMULATIONS, ids=lambda path: path.name)
def test_an_example_of_a_simulation_prints_what_it_found(path):
    assert printed_by(f"examples/simulation/{path.name}")


@pytest.mark.parametrize("name", ["lost_update", "restart_race", "ask_cycle"])
def test_a_worked_bug_is_found_and_fixed(name):
    lines = printed_by(f"examples/simulation/{name}.py")
    assert lines[0].startswith("seed ")
    assert any(line.startswith("run it again: Simulation(seed=") for line in lines)
    assert lines[-1] == "fixed: 1000 runs without a failure"
