"""The command finds a bug, shrinks its program, and runs that again, also on the last release."""

import pytest

from holon_actors import StoredActor
from tests.stored.generated import command, verdicts
from tests.stored.generated.generator import generate
from tests.stored.generated.programs import Action, ActorClass, Program, Script, Step

pytestmark = pytest.mark.system


def make_program(*ops):
    script = Script("ask", "A/a0", steps=[Step(op) for op in ops])
    return Program({"A": ActorClass(["columns", "tables"])}, [Action(0, [script])])


@pytest.fixture
def lost_events(monkeypatch):
    monkeypatch.setattr(StoredActor, "emit", lambda self, event: None)


@pytest.mark.usefixtures("lost_events")
def test_a_failure_is_shrunk_to_the_steps_that_it_needs(tmp_path, capsys):
    path = tmp_path / "long.json"
    path.write_text(make_program("broadcast", "emit", "cancel_job").to_json())

    assert command.run_command([str(path), "--shrink", "--out", str(tmp_path / "out")]) == 1
    assert "self.emit(token)" in capsys.readouterr().out
    shrunk = tmp_path / "out" / "long.json"
    assert [step.op for step in Program.from_json(shrunk.read_text()).list_steps()] == ["emit"]

    assert command.run_command([str(shrunk), "--events"]) == 1
    assert "WRONG confirmed:ask" in capsys.readouterr().out


@pytest.mark.usefixtures("lost_events")
def test_a_program_that_passes_only_on_the_last_release_is_listed(
    previous_release, tmp_path, capsys
):
    path = tmp_path / "ledger.json"
    path.write_text(make_program("set", "insert", "emit").to_json())

    assert command.run_command([str(path), "--release"]) == 1
    assert f"These pass only on {previous_release.version}: ledger" in capsys.readouterr().out


def test_a_program_has_the_same_run_after_another_one():
    first = verdicts.judge(generate(1)).run
    verdicts.judge(generate(3))
    second = verdicts.judge(generate(1)).run
    assert first.commit_ticks
    assert second.commit_ticks == first.commit_ticks
