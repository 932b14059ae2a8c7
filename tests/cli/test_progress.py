"""The progress bar."""

import asyncio
import io
import math
from contextlib import redirect_stderr
from types import SimpleNamespace

import pytest

from holon_actors.cli.output import progress
from holon_actors.cli.output.progress import job_progress, progress_bar
from holon_actors.util.values.progress_values import shown_progress


class Terminal(io.StringIO):
    def isatty(self):
        return True


@pytest.fixture(autouse=True)
def _on_an_ordinary_terminal(monkeypatch):
    monkeypatch.setenv("TERM", "xterm")


@pytest.fixture
def _at_once(monkeypatch):
    monkeypatch.setattr(progress, "DELAY_S", 0)


@pytest.mark.usefixtures("_at_once")
async def test_nothing_is_drawn_where_there_is_no_terminal_even_with_colour(capsys, monkeypatch):
    monkeypatch.setenv("FORCE_COLOR", "1")
    with progress_bar("run", 2) as bar:
        await asyncio.sleep(0)
        await asyncio.sleep(0)
        bar.advance()
    assert capsys.readouterr().err == ""


async def test_nothing_is_drawn_for_a_quick_run():
    with redirect_stderr(Terminal()) as terminal, progress_bar("run", 2) as bar:
        bar.advance()
    assert terminal.getvalue() == ""


async def test_a_long_run_shows_its_title_and_steps_and_is_wiped_after():
    with redirect_stderr(Terminal()) as terminal, progress_bar("weather [bold]", 2) as bar:
        bar.advance()
        bar.show()
        bar.advance()
    drawn = terminal.getvalue()
    assert "weather [bold]" in drawn
    assert "2/2" in drawn
    assert drawn.endswith("\x1b[2K")


@pytest.mark.usefixtures("_at_once")
async def test_the_bar_appears_by_itself_after_a_while():
    with redirect_stderr(Terminal()) as terminal, progress_bar("run"):
        await asyncio.sleep(0)
        await asyncio.sleep(0)
    assert "run" in terminal.getvalue()


@pytest.mark.usefixtures("_at_once")
async def test_without_colour_when_the_user_wants_none(monkeypatch):
    monkeypatch.setenv("NO_COLOR", "1")
    with redirect_stderr(Terminal()) as terminal, progress_bar("run", 2):
        await asyncio.sleep(0)
        await asyncio.sleep(0)
    assert "run" in terminal.getvalue()
    assert "\x1b[3" not in terminal.getvalue()
    assert "\x1b[9" not in terminal.getvalue()


async def test_steps_that_are_counted_elsewhere_are_shown_once_their_number_is_known():
    with redirect_stderr(Terminal()) as terminal, progress_bar("job") as bar:
        bar.show()
        bar.update(3, None)
        bar.update(4, 10)
    assert "4/10" in terminal.getvalue()
    assert "3/" not in terminal.getvalue()


@pytest.mark.parametrize(
    ("value", "fraction", "words"),
    [
        (None, None, ""),
        (0, 0.0, "0%"),
        (0.29, 0.29, "29%"),
        (0.999, 0.999, "99%"),
        (1, 1.0, "100%"),
        ({"done": 3, "total": 12, "message": "a.txt"}, 0.25, "3/12 a.txt"),
        ({"done": 1.5, "total": 3.0, "message": None}, 0.5, "1.5/3"),
        ({"done": 5, "total": 4}, 1.0, "5/4"),
        ({"done": 0, "total": 0}, 0.0, "0/0"),
        (SimpleNamespace(done=1, total=2), 0.5, "1/2"),
        ("reading", None, "reading"),
        (17, None, "17"),
        (-0.5, None, "-0.5"),
        (True, None, "true"),
        (math.nan, None, "NaN"),
        ({"done": 3, "total": None}, None, '{"done": 3, "total": null}'),
        ({"done": 3, "total": math.inf}, None, '{"done": 3, "total": Infinity}'),
        ({"done": 10**600, "total": 1}, None, '{"done": 1' + "0" * 487 + "..."),
        ({1}, None, "{1}"),
    ],
    ids=lambda each: str(each)[:20],
)
def test_a_fraction_or_done_and_total_is_a_bar_and_any_other_value_is_text(value, fraction, words):
    shown = shown_progress(value)
    assert (shown.fraction, str(shown)) == (fraction, words)


@pytest.mark.parametrize("has_bar", [True, False])
async def test_a_long_message_with_escape_sequences_is_one_line_of_text(monkeypatch, has_bar):
    monkeypatch.setenv("COLUMNS", "70")
    message = "[red]\x1b]0;title\x07\n\x9b2J" + "宽" * 300
    with redirect_stderr(Terminal()) as terminal, progress_bar("\x1b[2Jjob") as bar:
        bar.report({"done": 1, "total": 2, "message": message} if has_bar else message)
        bar.show()
    drawn = terminal.getvalue()
    assert "[red]\\x1b]0;title\\x07 \\x9b2J" in drawn
    assert ("━" in drawn, drawn.count("\n")) == (has_bar, 1)
    assert not [each for each in ("\x1b]", "\x07", "\x9b", "\x1b[2J") if each in drawn]


async def test_the_progress_of_a_job_is_not_read_without_a_terminal():
    with job_progress("job", pytest.fail):
        await asyncio.sleep(0)
