"""The API reference: its examples, links and order, and the site's files for language models."""

from __future__ import annotations

import ast
import asyncio
import inspect
import re
import shutil
import subprocess
import sys
from importlib import import_module

import pytest

from tests.examples import reference
from tests.examples.pages import REPOSITORY

EXAMPLES = reference.examples()


def page(name):
    return (reference.DIRECTORY / f"{name}.md").read_text()


def entry(name, heading):
    return page(name).partition(f"# {heading}\n")[2].partition("\n###")[0]


@pytest.mark.system
@pytest.mark.parametrize("name", EXAMPLES)
def test_an_example_in_a_docstring_runs(name, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    flags = ast.PyCF_ALLOW_TOP_LEVEL_AWAIT
    code = compile(EXAMPLES[name], name, "exec", flags, dont_inherit=True)
    outcome = eval(code, {"__name__": "__main__"})
    if inspect.iscoroutine(outcome):
        asyncio.run(outcome)


@pytest.mark.parametrize(
    ("name", "main"),
    [
        ("actors", "Actor"),
        ("durable", "DurableEngine"),
        ("http", "HttpServer"),
        ("runtime", "Engine"),
        ("testing", "TestEngine"),
    ],
)
def test_a_page_opens_with_its_main_class_and_an_example(name, main):
    assert re.findall(r"^### (.+)", page(name), re.MULTILINE)[0] == main
    assert EXAMPLES[f"{name}.{main}"].strip() in entry(name, main)


@pytest.mark.parametrize("name", reference.PAGES)
def test_a_page_links_to_a_guide_and_shows_no_private_name(name):
    assert re.search(r"\]\(\.\./\S+\.md\)", page(name).partition("\n## ")[0])
    code = "".join(re.findall(r"^```python\n(.*?)^```", page(name), re.MULTILINE | re.DOTALL))
    assert re.findall(r"(?<![\w.'])_[A-Za-z]\w*", code) == []
    modules = [import_module(package) for package in reference.PACKAGES[name]]
    public = {each for module in modules for each in module.__all__}
    assert set(reference.GUIDES[name][1].split()) <= public


def test_a_name_links_to_the_entry_that_it_means_on_its_page():
    assert "[`DurableJob`](#durablejob)" in entry("durable", "DurableEngine.submit")
    assert "[`DurableJob`](#durablejob)" in entry("blocking", "DurableEngine.submit")
    assert "[`ActorSystem`](actors.md#actorsystem)" in entry("runtime", "Engine")
    assert "[`StoredRef.send`](actors.md#storedrefsend)" in entry("durable", "EntityRef.send")
    assert "[`flows.wait_for_event`](#wait_for_event)" in entry("flows", "FlowTimeout")


def test_a_parameter_does_not_link_to_a_function_of_the_same_name():
    assert "- `timeout`: " in entry("flows", "flow (function)")


@pytest.mark.parametrize(
    ("text", "is_linked"),
    [
        ("the future's `result()`", False),
        ("Call `result()`", False),
        ("Call `handler(message, sender)`", False),
        ("asyncpg's `Record`", False),
        ("wait for their full `timeout`", False),
        ("Call `current_call()`", True),
        ("a parameter with `needs(...)`", True),
        ("Use `flows.timeout`", True),
        ("the server's `Engine`", True),
        ("Holon's `Record`", True),
    ],
)
def test_a_word_is_linked_only_if_it_means_the_entry_of_that_name(text, is_linked):
    assert ("](" in reference._linked(text, reference._Place("http"))) == is_linked


@pytest.mark.parametrize(
    ("name", "heading"), [("actors", "Timer"), ("runtime", "Execution"), ("testing", "SimDisk")]
)
def test_a_constructor_that_only_holon_can_call_is_not_shown(name, heading):
    assert f"```python\nclass {heading}" in entry(name, heading)


@pytest.mark.parametrize("name", reference.PAGES)
def test_each_entry_has_a_text(name):
    prose = re.sub(r"(?s:```.*?```)|Types: (.+\n)+|<!--.*", "", page(name))
    assert re.findall(r"^###+ (.+)\s+(?=^#|\Z)", prose, re.MULTILINE) == []


@pytest.mark.parametrize("alias", ["Duration", "Flows", "Tags", "IfQueued"])
def test_an_alias_in_a_signature_links_to_its_definition(alias):
    assert f"[`{alias}`](index.md#{alias.lower()})" in page("durable")
    assert f"```python\n{alias} = " in entry("index", alias)


@pytest.mark.parametrize("name", reference.PACKAGES)
def test_inspect_reads_the_signature_of_each_public_function_and_method(name):
    # The reference reads annotations as text, but `inspect` and `mock` evaluate them.
    for package in map(import_module, reference.PACKAGES[name]):
        for public_name in package.__all__:
            value = getattr(package, public_name)
            members = [*vars(value).values()] if inspect.isclass(value) else [value]
            for function in filter(inspect.isfunction, members):
                inspect.signature(function)


def test_a_function_that_returns_a_coroutine_is_shown_as_async():
    assert "async send(" in entry("durable", "EntityRef.send")
    assert "Coroutine" not in entry("durable", "EntityRef.send")


@pytest.mark.system
def test_the_site_has_its_pages_as_markdown_and_lists_them_in_llms_txt(tmp_path):
    settings = (REPOSITORY / "mkdocs.yml").read_text().partition("\nextra:")[0]
    navigation = "\nnav:\n  - Home: index.md\n  - How-to:\n      - Jobs: [how-to/greet.md]\n"
    files = {
        "mkdocs.yml": settings + navigation,
        "README.md": "# Holon\n\n[Greet](docs/how-to/greet.md)\n",
        "docs/how-to/greet.md": "# Say olá\n\n[All of it](../../greet.py)\n",
        "greet.py": "print('olá')\n",
    }
    (tmp_path / "docs/how-to").mkdir(parents=True)
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    shutil.copy(REPOSITORY / "docs/site_hooks.py", tmp_path / "docs")
    subprocess.run([sys.executable, "-m", "mkdocs", "build"], cwd=tmp_path, check=True)

    site = tmp_path / "build/site"
    assert (site / "llms.txt").read_text().split("\n\n") == [
        "# Holon",
        "> An actor runtime for Python, with supervision, clusters and typed flows.",
        "## Home",
        "- [Home](index.md)",
        "## How-to",
        "- [Say olá](how-to/greet.md): Jobs\n",
    ]
    assert (site / "index.md").read_text() == "# Holon\n\n[Greet](how-to/greet.md)\n"
    assert "(../repository/greet.py.md)" in (site / "how-to/greet.md").read_text()
    assert "print('olá')" in (site / "repository/greet.py.md").read_text()
