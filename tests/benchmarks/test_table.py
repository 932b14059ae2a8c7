"""The table is sound: every name in it leads somewhere."""

import re
from importlib.util import find_spec
from pathlib import Path

import benchmarks
from benchmarks.report import WIDTHS
from benchmarks.table import WORKS
from benchmarks.work import OURS, Relative

README = Path(benchmarks.__file__).with_name("README.md")


def test_holon_comes_first_in_every_work() -> None:
    for work in WORKS:
        assert [entrant.system for entrant in work.entrants].index(OURS) == 0, work.name


def test_every_target_names_entrants() -> None:
    for work in WORKS:
        systems = {entrant.system for entrant in work.entrants}
        for target in work.targets:
            if isinstance(target, Relative):
                peers = set(target.peers)
                assert peers <= systems - {OURS}, work.name


def test_works_and_the_systems_within_each_have_their_own_names() -> None:
    names = [work.name for work in WORKS]
    assert len(names) == len(set(names))
    for work in WORKS:
        systems = [entrant.system for entrant in work.entrants]
        assert len(systems) == len(set(systems))


def test_every_worker_exists() -> None:
    for worker in {entrant.worker for work in WORKS for entrant in work.entrants}:
        assert find_spec(f"benchmarks.workers.{worker}") is not None, worker


def test_no_target_is_about_a_tuned_variant() -> None:
    for work in WORKS:
        tuned = {entrant.system for entrant in work.entrants if entrant.tuned}
        relative = [target for target in work.targets if isinstance(target, Relative)]
        assert not tuned & {OURS, *(peer for target in relative for peer in target.peers)}


def test_titles_and_names_fit_the_columns_of_the_report() -> None:
    title_width, _, name_width, *_ = WIDTHS
    names = {entrant.system for work in WORKS for entrant in work.entrants if not entrant.tuned}
    assert [work.title for work in WORKS if len(work.title) > title_width] == []
    assert [name for name in names if len(name) > name_width] == []


def test_the_readme_explains_every_benchmark_and_has_its_targets() -> None:
    for work in WORKS:
        item = rf"^- `{work.name}`: .+\n(?:  .+\n)*?  Target: (.+)$"
        (stated,) = re.findall(item, README.read_text(), re.MULTILINE)
        assert bool(work.targets) == (stated != "none."), work.name
        for target in work.targets:
            if isinstance(target, Relative):
                assert f" {target.factor:g}x " in f" {stated}", work.name
            else:
                bound = "at least" if work.unit.better == "more" else "at most"
                assert f"{bound} {work.unit.show(target.bound)}" in stated, work.name
