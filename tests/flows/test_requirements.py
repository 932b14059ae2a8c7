"""`flow(requires=...)`: the labels that a flow requires of a worker."""

from __future__ import annotations

import pickle
from typing import Any

import pytest

from holon_actors.errors import ConfigError
from holon_actors.flows import flow
from holon_actors.flows.requirements import labels_of


def test_a_composition_requires_the_labels_of_all_its_stages() -> None:
    embed, store = flow(abs, requires="gpu"), flow(str, requires=["ssd", "eu"])
    assert labels_of(embed) == {"gpu"}
    assert labels_of((embed.retry(2) | store).with_meta(requires="big")) == {
        *("gpu", "ssd", "eu", "big")
    }
    assert labels_of(flow(abs, on_error=store)) == {"ssd", "eu"}
    assert labels_of(flow(abs)) == frozenset()
    assert (embed | store)(-1) == "1"


@pytest.mark.parametrize("labels", ["", "gpu,ssd", ["a b"], [1], 3, {"gpu": 1}])
def test_what_is_no_label_is_refused(labels: Any) -> None:
    with pytest.raises(ConfigError, match=r"flow\(requires=.*expected a label"):
        flow(abs, requires=labels)


def test_a_pickled_flow_keeps_its_labels() -> None:
    assert pickle.loads(pickle.dumps(flow(abs, requires="gpu"))).meta.requires == ("gpu",)
