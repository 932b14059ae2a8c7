"""The help of one verb of a command."""

import re
import shlex

import pytest

from holon_actors.cli.commands import dlq, entities, jobs, schedules, store
from holon_actors.cli.options.verbs import parse_verb

COMMANDS = {
    module.command.name: module.command for module in (dlq, entities, jobs, schedules, store)
}
VERBS = [(name, verb) for name, command in COMMANDS.items() for verb in command.verbs if verb]


def options_in(text):
    return set(re.findall(r"^  (?:-\w, )?(--[a-z-]+)", text, re.MULTILINE))


@pytest.mark.parametrize(("name", "verb"), VERBS)
def test_each_verb_has_a_valid_example_with_its_own_options(holon, name, verb):
    text = holon(name, verb, "--help").out
    assert f" {name} {verb} [OPTIONS]" in text.splitlines()[0]
    (example,) = re.findall(rf"Example:\n +holon {name} (.+)", text)
    assert set(re.findall(r"--[a-z-]+", example)) <= options_in(text)
    command = COMMANDS[name]
    with command.make_context(name, shlex.split(example)) as ctx:
        assert parse_verb(name, command.verbs, ctx.params["words"])[0] == verb


def test_the_help_of_a_verb_leaves_out_what_concerns_the_others(holon):
    text = holon("jobs", "resume", "--help").out
    assert {"--force", "--cause", "--store"} <= options_in(text)
    assert options_in(text).isdisjoint({"--follow", "--before", "--on"})
    assert re.findall(r"JSON of `(.+?)`", text) == ["jobs resume"]


def test_the_value_of_an_option_is_not_taken_for_the_verb(holon):
    assert holon("jobs", "--flow", "show", "-h", "count") == holon("jobs", "count", "--help")
    assert holon("jobs", "--flow", "show", "--help") == holon("jobs", "--help")


def test_a_verb_of_attach_has_its_help_without_a_running_system(holon):
    text = holon("attach", "absent", "pause", "--help").out
    assert "--for" in options_in(text)
    assert "holon attach bank pause /user/ada" in text
