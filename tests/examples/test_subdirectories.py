"""The tests of the manual check a page in a subdirectory, apart from one of the same name above.

They run here on a copy of the repository that has only such pages.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys

import pytest

from tests.examples.pages import REPOSITORY

pytestmark = pytest.mark.system

# Both pages save a file of the same name, and have their commands in a block of the same number.
PAGE = """\
# {word}

See [the other page]({other}) and [the example]({up}/examples/greeting.py).

<!-- save as word.py -->
```python
print("{word}")
```

```console
$ python word.py
{word}
```

<!-- examples/greeting.py -->
```python
print("hello")
```

<!-- output of examples/greeting.py -->
```text
hello
```

```python
assert 1 + 1 == 2
```
"""
ABOVE = PAGE.format(word="above", other="how-to/greet.md#below", up="..")
BELOW = PAGE.format(word="below", other="../greet.md#above", up="../..")

# For each test, a change of the page that it has to find.
FAULTS = {
    "test_a_snippet_runs": ("1 + 1", "1 + 2"),
    "test_an_output_is_what_the_program_prints": ("text\nhello", "text\ngoodbye"),
    "test_the_commands_of_a_page_do_what_it_shows": ("word.py\nbelow", "word.py\nabove"),
    "test_an_excerpt_is_part_of_its_file": ('print("hello")', 'print("hi")'),
    "test_links_lead_somewhere": ("../greet.md", "greet.md"),
    "test_lines_have_at_most_120_columns": ("See ", "See " * 30),
}


@pytest.fixture
def root(tmp_path):
    files = {
        "README.md": "# Home\n",
        "docs/greet.md": ABOVE,
        "docs/how-to/greet.md": BELOW,
        "examples/greeting.py": 'print("hello")\n',
        "pytest.ini": "[pytest]\nmarkers = system\n",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    for name in ("tests/examples", "tests/support"):
        shutil.copytree(REPOSITORY / name, tmp_path / name)
    for name in ("docs/site_hooks.py", "docs/site.css"):
        shutil.copy(REPOSITORY / name, tmp_path / name)
    return tmp_path


def run(root, *arguments):
    paths = [root, REPOSITORY, REPOSITORY / "transports"]
    return subprocess.run(
        [sys.executable, "-m", *arguments],
        cwd=root,
        env=os.environ | {"PYTHONPATH": os.pathsep.join(map(str, paths)), "COLUMNS": "200"},
        capture_output=True,
        text=True,
        check=False,
    )


def outcomes(root):
    """Return the outcome, the test and the page for each test of the two pages."""
    files = ["tests/examples/test_docs.py", "tests/examples/test_manual.py"]
    printed = run(root, "pytest", "-rpf", "--tb=no", "-k", "greet.md", *files).stdout
    return set(re.findall(r"^(PASSED|FAILED) \S+::(\w+)\[(\S+?\.md)", printed, re.MULTILINE))


@pytest.mark.full
def test_each_fault_is_found_on_the_page_that_has_it(root):
    assert {(outcome, page) for outcome, _, page in outcomes(root)} == {
        ("PASSED", "docs/greet.md"),
        ("PASSED", "docs/how-to/greet.md"),
    }
    text = BELOW
    for right, wrong in FAULTS.values():
        text = text.replace(right, wrong)
    (root / "docs/how-to/greet.md").write_text(text)
    failed = {(test, page) for outcome, test, page in outcomes(root) if outcome == "FAILED"}
    assert failed == {(test, "docs/how-to/greet.md") for test in FAULTS}


def test_make_pages_writes_into_each_page_its_own_output(root):
    outdated = BELOW.replace("word.py\nbelow", "word.py\nold").replace("text\nhello", "text\nold")
    (root / "docs/how-to/greet.md").write_text(outdated)
    assert run(root, "tests.examples.pages").stderr == ""
    assert (root / "docs/greet.md").read_text() == ABOVE
    assert (root / "docs/how-to/greet.md").read_text() == BELOW


def test_the_site_needs_the_page_in_its_navigation_and_resolves_its_links(root):
    settings = (REPOSITORY / "mkdocs.yml").read_text().partition("\nextra:")[0]
    navigation = "\nnav:\n  - index.md\n  - greet.md\n"
    (root / "mkdocs.yml").write_text(settings + navigation)
    built = run(root, "mkdocs", "build")
    assert (built.returncode, "how-to/greet.md" in built.stderr) == (1, True)

    (root / "mkdocs.yml").write_text(f"{settings}{navigation}  - how-to/greet.md\n")
    built = run(root, "mkdocs", "build")
    assert built.returncode == 0, built.stderr
    page = (root / "build/site/how-to/greet/index.html").read_text()
    assert 'href="../../greet/#above"' in page
    assert 'href="../../repository/examples/greeting.py/"' in page
