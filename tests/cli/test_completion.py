"""Tab completion offers files wherever a file may stand, and never fails."""

from __future__ import annotations

import pytest

from holon_actors.cli.command_list import COMMANDS


@pytest.fixture
def press_tab(holon, monkeypatch):
    """Return the lines that Bash gets for a command line. `file,WORD` has it complete a file."""

    def press(line):
        monkeypatch.setenv("_HOLON_COMPLETE", "bash_complete")
        monkeypatch.setenv("COMP_WORDS", line)
        monkeypatch.setenv("COMP_CWORD", str(line.count(" ")))
        ended = holon()
        assert (ended.code, ended.err) == (0, "")
        return ended.out.split()

    return press


@pytest.mark.parametrize(
    "line",
    [
        "holon run sh",
        "holon run shop.py --output sh",
        "holon serve --http 8000 sh",
        "holon serve --config missing.toml sh",
        "holon serve shop.py --tls-cert sh",
        "holon worker --store sh",
        "holon node shop.py --security sh",
        "holon keygen sh",
        "holon store copy jobs.db sh",
        "holon raft force-new-group sh",
    ],
)
def test_a_file_is_completed(press_tab, line):
    assert press_tab(line) == ["file,sh"]


def test_options_and_choices_are_completed(press_tab):
    assert press_tab("holon run --js") == ["plain,--json"]
    assert press_tab("holon run shop.py --format t") == ["plain,table"]


@pytest.mark.parametrize("line", ["holon rn sh", "holon raft stat sh", "holon run --nope x sh"])
def test_a_typo_is_no_error(press_tab, line):
    assert set(press_tab(line)) <= {"file,sh", "plain,snapshot"}


@pytest.mark.slow
def test_every_command_can_be_completed(press_tab):
    for command in COMMANDS:
        assert "plain,--help" in press_tab(f"holon {command} --h")
        press_tab(f"holon {command} nonsense ")
