import pytest
from search.jobs import LIST_MAX, Enqueue, GetActivity, Session, ingest
from search.settings import Settings, settings

from holon_actors import Rejected
from holon_actors.testing import crash_test


@pytest.fixture(autouse=True)
def _files(tmp_path):
    for path in ["ada/notes/one.txt", "ada/notes/two.txt", "ada/mail/three.txt"]:
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).write_text(path)
    with settings.override(Settings(str(tmp_path / "search.db"), "lexical", files=str(tmp_path))):
        yield


def ingestions_of(session):
    ingestions = session.ask(GetActivity()).ingestions
    return [(each.directory, each.status, each.totals) for each in reversed(ingestions)]


def test_a_session_works_through_its_directories_whenever_it_crashes():
    def scenario(engine):
        for directory in ["notes", "missing", "mail", "mail"]:
            engine.ref(Session, "ada").send(Enqueue(directory))

    def invariant(engine):
        assert ingestions_of(engine.ref(Session, "ada")) == [
            ("notes", "done", {"documents": 2, "passages": 2}),
            ("missing", "failed", None),
            ("mail", "done", {"documents": 1, "passages": 1}),
        ]
        assert ingestions_of(engine.ref(Session, "bob")) == []

    crash_test(scenario, invariant, faults=["crash"], flows=[ingest], entities=[Session])


def test_a_session_hears_that_its_job_was_cancelled(holon_engine):
    engine = holon_engine(entities=[Session])  # without the flow, so its jobs stay queued
    ada = engine.ref(Session, "ada")
    engine.cancel(ada.ask(Enqueue("notes")).ingestions[0].job)
    assert ingestions_of(ada) == [("notes", "cancelled", None)]


def test_only_so_many_directories_can_wait(holon_engine):
    ada = holon_engine(entities=[Session]).ref(Session, "ada")
    for number in range(1 + LIST_MAX):
        ada.ask(Enqueue(str(number)))
    with pytest.raises(Rejected, match="are waiting already"):
        ada.ask(Enqueue("notes"))
