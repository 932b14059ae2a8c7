"""The manual has every command with the options of its `--help`, and every exit code."""

import re

import click
import pytest

from holon_actors.cli.attach.prompt_commands import PROMPT_VERBS
from holon_actors.cli.command_list import COMMANDS
from holon_actors.cli.exits import ExitCode
from tests.examples.command_reference import COMMON, commands
from tests.examples.pages import DOCS

PAGE = (DOCS / "reference" / "commands.md").read_text()
SECTIONS = dict(
    re.findall(r"^### holon ([^\n]+)\n(.*?)(?=^#+ |\Z)", PAGE, re.MULTILINE | re.DOTALL)
)
EACH = dict(each for name in COMMANDS for each in commands(name))


@pytest.mark.parametrize("name", EACH)
def test_the_table_of_a_command_has_the_options_of_its_help_and_no_others(name):
    printed = EACH[name].get_help(click.Context(EACH[name], help_option_names=["-h", "--help"]))
    options = printed.partition("\nOptions:\n")[2].partition("\n\n")[0]
    in_help = set(re.findall(r"^  (?:-\w, )?(--[a-z-]+)", options, re.MULTILINE))
    in_table = set(re.findall(r"^\| (?:`-\w`, )?`(--[a-z-]+)", SECTIONS[name], re.MULTILINE))
    assert in_table == in_help - COMMON, "it is out of date: make reference"


def test_a_row_has_the_choices_the_default_and_the_variable_of_its_option():
    expected = "One of `text`, `json`. Default: text. Variable: `HOLON_LOG_FORMAT`. |"
    assert expected in SECTIONS["serve"]


@pytest.mark.parametrize("name", COMMANDS)
def test_the_help_of_a_command_describes_its_json(name):
    assert f"JSON of `{name}" in EACH[name].epilog


@pytest.mark.parametrize("name", COMMANDS)
def test_the_text_after_the_options_has_a_heading_of_its_own(name):
    printed = EACH[name].get_help(click.Context(EACH[name], help_option_names=["-h", "--help"]))
    assert "JSON of" in printed.partition("\nDetails:\n")[2]


def test_the_page_has_what_only_the_prompt_knows():
    for verb in PROMPT_VERBS:
        assert re.search(rf"`{verb}[`\s]", SECTIONS["attach"])


def test_the_overview_has_every_exit_code():
    table = (DOCS / "command-line.md").read_text().split("## Exit codes")[1].split("##")[0]
    codes = [int(code) for code in re.findall(r"^\| (\d+) \|", table, re.MULTILINE)]
    assert codes == sorted(ExitCode)
