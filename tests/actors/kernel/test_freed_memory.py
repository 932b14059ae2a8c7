"""Neither a failed call nor an earlier run of a script keeps its data alive."""

import asyncio
import gc
import weakref
from dataclasses import make_dataclass

import pytest
from holon_transports.codec.registry import Registry

from tests.actors.kernel.narrators import Model, Page


async def call(model, method):
    message = getattr(Model, method)()
    if method.endswith("stream"):
        return [item async for item in model.stream(message)]
    return await model.ask(message)


@pytest.mark.system
@pytest.mark.parametrize("method", ["fail_stream", "fail_call"])
async def test_an_error_in_a_process_frees_the_variables_of_its_method(scene, method):
    with pytest.raises(MemoryError):
        await call(scene.spawn("model", "process", Model), method)
    await scene.noted("freed")


@pytest.mark.system
@pytest.mark.parametrize("method", ["hang_stream", "hang_ask"])
async def test_a_caller_that_leaves_frees_the_variables_of_its_method(scene, method):
    calling = asyncio.create_task(call(scene.spawn("model", "process", Model), method))
    await scene.noted("hanging")
    calling.cancel()
    await scene.noted("freed")


SCRIPT = """
from dataclasses import dataclass
from holon_actors import Actor, handler

@dataclass
class Row:
    def find_page(self):
        return page

class Rerun(Actor):
    @handler
    def find{signature}: ...
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "signature", ["(self, row: Row = None) -> Row", "(self, rows: list[Row] = None) -> Row | None"]
)
def test_a_script_that_runs_again_frees_the_globals_of_its_earlier_runs(signature):
    pages = []
    for _ in range(5):
        script_globals = {"__name__": __name__, "page": Page([])}
        pages.append(weakref.ref(script_globals["page"]))
        exec(SCRIPT.format(signature=signature), script_globals)
    gc.collect()
    assert [page() for page in pages[:-1]] == [None] * 4


def test_a_replaced_class_with_other_hints_still_allows_their_classes():
    registry = Registry()
    parts = [make_dataclass(name, []) for name in ("Bolt", "Nut")]
    for part in parts:
        registry.add(make_dataclass("Order", [("part", part)]))
    assert set(parts) <= set(registry.classes())
