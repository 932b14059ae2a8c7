"""The servers of the page "Serve a model" work with the real models."""

import json
import math

import pytest

from tests.examples.pages import blocks
from tests.examples.shell import KILL_ALL, Command, commands, is_as_shown, shell

EMBED, WRITE = (
    list(commands(block.text))
    for block in blocks()
    if block.page == "docs/how-to/serve-a-model.md" and block.language == "console"
)
COMMANDS = [command.line for command in EMBED + WRITE]


@pytest.fixture
def run():
    """Runs a command, checks that it does what the page shows, and returns its output."""
    with shell() as opened:

        def run_as_shown(command):
            code, printed = opened.run(command)
            assert code == 0, printed
            assert is_as_shown(command, printed, []), printed
            return printed

        yield run_as_shown
        run_as_shown(Command(KILL_ALL, ""))


def test_similar_texts_get_similar_vectors(run):
    serve, call = EMBED
    run(serve)
    tea = json.loads(run(call))
    assert len(tea) == 384
    assert math.hypot(*tea) == pytest.approx(1, abs=1e-3)

    def similarity_to(text):
        vector = json.loads(run(Command(call.line.replace("green tea", text), "")))
        return sum(one * other for one, other in zip(tea, vector, strict=True))

    assert similarity_to("black tea") > similarity_to("a tax return") + 0.1


def test_an_actor_streams_tokens_and_outlives_a_client_that_hangs_up(run):
    serve, call = WRITE
    run(serve)
    printed = run(call)
    assert [type(json.loads(line)) for line in printed.splitlines()] == [str] * 8

    assert run(Command(f"{call.line} | head -n 1", "")) == printed.splitlines(keepends=True)[0]
    assert run(call) == printed
