"""`docs/command-line.md` has every command with its options, and every exit code."""

import re

import click
import pytest

from holon_actors.cli.attach.prompt import VERBS
from holon_actors.cli.attach.prompt_commands import PROMPT_VERBS
from holon_actors.cli.exits import ExitCode
from holon_actors.cli.main import COMMANDS, cli
from tests.examples.pages import REPOSITORY

PAGE = (REPOSITORY / "docs" / "command-line.md").read_text().split("## What `--json` prints")[0]
RAFT = cli.get_command(None, "raft").commands
CLUSTER = cli.get_command(None, "cluster").commands
GROUPS = {"raft": RAFT, "cluster": CLUSTER}
EACH = [
    *(name for name in COMMANDS if name not in GROUPS),
    *(f"{group} {name}" for group, commands in GROUPS.items() for name in commands),
]

OF_ALL = "### Options of all commands"
OF_FLOWS = "### Options of `run` and `test`"
OF_SYSTEMS = "### Options for a running system"
OF_SERVERS = "### Options of `serve` and `node`"
OF_SERVE = "### Options of `serve` alone"
OF_CONSUME = "### Options of `consume`"
OF_DASHBOARD = "### Options of `dashboard`"
OF_CLUSTERS = "### Options of `worker` and `coordinator`"
OWN = {
    "worker": "- `holon worker [",
    "coordinator": "- `holon coordinator` takes",
    "cluster up": "- `holon cluster up",
    "cluster status": "- `holon cluster status",
    "cluster down": "- `holon cluster down",
    "submit": "- `holon submit",
    "jobs": "- `holon jobs` lists",
    "call": "- `holon call SERVICE`",
    "mesh": "- `holon mesh`",
    "dlq": "### Options of `dlq`",
    "run": "### `holon run`",
    "test": "### `holon test`",
    "debug": "### `holon debug`",
    "inspect": "### `holon inspect` and",
    "visualize": "### Options of `visualize`",
    "keygen": "- `holon keygen DIR`",
    "doctor": "- `holon doctor`",
    "bench": "- `holon bench`",
}


def options_in(start):
    """The options that the section, row or paragraph has that begins with `start`."""
    (after,) = PAGE.split(f"\n{start}")[1:]
    end = r"^#+ " if start.startswith("#") else r"^(- |\||$)"
    text = re.split(end, after, maxsplit=1, flags=re.MULTILINE)[0]
    rows = re.findall(r"^\| (`--.*?) \|", text, re.MULTILINE) if start.startswith("#") else [text]
    return set(re.findall(r"`(--[a-z-]+)", " ".join(rows)))


def documented(name):
    found = options_in(OF_ALL)
    if name in ("run", "test"):
        found |= options_in(OF_FLOWS)
    if name in VERBS or name == "attach" or name.startswith("raft "):
        found |= options_in(OF_SYSTEMS) if name != "raft force-new-group" else set()
        return found | options_in(f"| `{name} ")
    if name == "dashboard":
        return found | options_in(OF_SYSTEMS) | options_in(OF_DASHBOARD)
    if name == "consume":
        return found | options_in(OF_CONSUME)
    if name in ("serve", "node"):
        found |= options_in(OF_SERVE) if name == "serve" else set()
        return found | options_in(OF_SERVERS) - {"--mesh" if name == "node" else "--port"}
    if name in ("worker", "coordinator"):
        found |= options_in(OF_CLUSTERS)
    if name in ("call", "mesh", "submit", "jobs"):
        found |= options_in(OF_SYSTEMS)
    return found | options_in(OWN[name])


@pytest.mark.parametrize("name", EACH)
def test_a_command_has_the_options_of_the_page_and_no_others(name):
    group, _, inner = name.partition(" ")
    command = GROUPS[group][inner] if inner else cli.get_command(None, name)
    options = [each for each in command.params if isinstance(each, click.Option)]
    assert documented(name) == {"--help", *(opt for each in options for opt in each.opts)}


def test_the_page_has_what_only_the_prompt_knows():
    for verb in PROMPT_VERBS:
        assert re.search(f"`{verb}[` ]", PAGE)


def test_the_page_has_every_exit_code():
    table = PAGE.split("## Exit codes")[1].split("##")[0]
    codes = [int(code) for code in re.findall(r"^\| (\d+) \|", table, re.MULTILINE)]
    assert codes == sorted(ExitCode)
