"""Options that are invalid are rejected before minutes of measuring."""

from pathlib import Path

import pytest

from benchmarks.options import options_parser


def test_an_unknown_benchmark_is_named(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as stop:
        options_parser().parse_args(["--only", "tell,teleport"])
    assert stop.value.code == 2
    assert "no benchmark named teleport" in capsys.readouterr().err


@pytest.mark.parametrize("text", ["0", "-1", "many"])
def test_repeats_that_are_no_count_are_rejected(
    text: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit):
        options_parser().parse_args([f"--repeat={text}"])
    assert f"{text} is not an integer of at least 1" in capsys.readouterr().err


def test_a_file_that_cannot_be_written_is_rejected_before_measuring(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit):
        options_parser().parse_args(["--json", str(tmp_path / "missing" / "out.json")])
    assert "is not a file in an existing directory" in capsys.readouterr().err


def test_a_pattern_selects_the_benchmarks_that_match_it() -> None:
    options = options_parser().parse_args(["--only", "tell,queue-drain-?"])
    assert options.only == ["tell", "queue-drain-1", "queue-drain-2"]


def test_an_unknown_system_is_named(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        options_parser().parse_args(["--systems", "PgQueuer,pigeon"])
    assert "no system named pigeon" in capsys.readouterr().err
