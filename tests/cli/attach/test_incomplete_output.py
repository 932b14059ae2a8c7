"""A command whose output lacks something says so, and exits with an error."""

import json

import pytest

from holon_actors import Actor
from holon_actors.actors.admin import ListActors
from holon_actors.cli.attach import dumping
from holon_actors.cli.servers.cluster_state import ClusterState


class Parent(Actor):
    def started(self):
        self.child = self.spawn(Actor, name="child")

    def receive(self, message, sender):
        return self.child.path


@pytest.fixture
def bank_with_process(bank):
    parent = bank.system.spawn(Parent, name="parent", dispatcher="process")
    assert parent.ask_future("path", 50).result() == "/user/parent/child"
    return bank


@pytest.mark.full
@pytest.mark.slow
@pytest.mark.parametrize("form", [[], ["--json"]])
def test_ps_fails_beyond_its_default_limit(holon, bank, form):
    bank.on_loop(lambda: [bank.system.spawn(Actor) for _ in range(1_000)])

    ended, chosen = holon("ps", *form), holon("ps", "--limit", "2", *form)

    assert (ended.code, chosen.code) == (1, 0)
    assert "1000 of 1005 actors" in ended.err
    assert "2 of 1005 actors" in chosen.err


def test_a_dump_without_some_actors_is_written_and_fails(holon, bank, tmp_path, monkeypatch):
    monkeypatch.setitem(dumping._QUESTIONS, "tree", ListActors("/", "path", 0, 2))

    ended = holon("dump", "report.json")

    assert ended.code == 1
    (missing,) = json.loads((tmp_path / "report.json").read_text())["missing"]
    assert (missing["what"], missing["reason"]) == ("tree", "it has 2 of 5 actors")


def test_a_mailbox_beyond_the_default_count_names_the_option(holon, bank):
    bank.on_loop(lambda: [bank.stuck.tell(number) for number in range(31)])

    assert "20 of 30 messages" in holon("attach", "bank", stdin="mailbox /user/stuck\n").err


@pytest.mark.system
def test_a_trace_fails_if_it_lacks_the_children_in_a_process(holon, bank_with_process):
    bank_with_process.keep_telling("nothing")

    ended = holon("trace", "--count", "1")

    assert ended.code == 1
    assert "children of /user/parent are not traced" in ended.err
    assert holon("trace", "/user/ada", "--count", "1").code == 0


@pytest.mark.system
def test_a_blocked_system_does_not_deny_the_children_in_a_process(holon, bank_with_process, block):
    assert "/user/parent/\n" in holon("ls").out
    block(bank_with_process)

    tree, child = holon("tree"), holon("ps", "/user/parent/child")

    assert tree.code != 0
    assert "children of /user/parent are missing" in tree.err
    assert "has been blocked" in child.err
    assert "no actor" not in child.err
    assert holon("ls").code == 0


def test_a_login_shell_finds_the_cluster_of_a_service(monkeypatch):
    with monkeypatch.context() as service:
        service.delenv("XDG_RUNTIME_DIR")
        cluster = ClusterState("night")
        cluster.folder.mkdir(parents=True)
        cluster.write()

    assert ClusterState.find("night").folder == cluster.folder != ClusterState("night").folder
