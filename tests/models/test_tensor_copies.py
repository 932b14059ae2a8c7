"""Snapshots, slices and the rows of batches have their own memory."""

import asyncio
import pickle
from collections import OrderedDict
from dataclasses import dataclass

import pytest
import torch

from holon_actors import flows
from holon_actors.distributed import slices
from holon_actors.util.values.item_copies import snapshot
from holon_actors.util.values.map_inputs import snapshot_input


@dataclass
class Word:
    vector: torch.Tensor

    def __post_init__(self):
        self._tables = [torch.ones(100)]


@pytest.mark.parametrize("holder", [list, lambda items: OrderedDict(enumerate(items))])
@pytest.mark.parametrize("is_reply", [False, True])
def test_a_snapshot_does_not_see_a_later_step(holder, is_reply):
    weights = torch.zeros(3)
    activations = torch.zeros(3, requires_grad=True) * 2
    copied = snapshot(holder([weights, activations]), is_reply=is_reply)
    weights += 1
    activations += 1
    assert [copied[0].sum().item(), copied[1].sum().item()] == [0, 0]


def test_a_snapshot_keeps_what_a_pickle_of_a_tensor_has():
    bias = torch.nn.Parameter(torch.ones(2))
    bias.no_weight_decay = True
    bias.grad = torch.full((2,), 3.0)
    images = torch.ones(2, 3, 4, 4).to(memory_format=torch.channels_last)
    first, tied, layout = snapshot([bias, bias, images])
    assert first is tied
    assert first is not bias
    assert (type(first), first.requires_grad) == (torch.nn.Parameter, True)
    assert (first.no_weight_decay, first.grad.tolist()) == (True, [3, 3])
    assert layout.stride() == images.stride()


def test_a_snapshot_of_sliding_windows_is_no_larger_than_their_memory():
    series = torch.arange(1000.0)
    windows = series[10:].unfold(0, 100, 1)
    expected = windows.tolist()
    copied = snapshot(windows)
    series.zero_()
    assert copied.tolist() == expected
    assert copied.untyped_storage().nbytes() <= series.nbytes


def test_a_snapshot_shares_the_tensors_in_attributes_that_are_no_fields():
    word = Word(torch.ones(2))
    copied = snapshot(word)
    assert copied.vector is not word.vector
    assert copied._tables[0] is word._tables[0]


def test_the_pickle_of_a_slice_has_only_its_own_rows():
    rows = torch.ones(1000, 100)
    assert len(pickle.dumps(slices.sliced(rows, 0, 10))) < rows.nbytes / 50


@pytest.mark.parametrize("columns", [2, slices.COPY_BYTES // 10])
def test_slices_are_joined_along_the_first_axis(columns):
    rows = torch.rand(9, columns)
    parts = [slices.sliced(rows, start, start + 4) for start in (0, 4, 8)]
    assert all(map(slices.is_joinable, parts))
    assert torch.equal(slices.join(parts), rows)
    assert not slices.is_joinable(rows.sum())


@pytest.mark.parametrize("shape", [(2,), (2, 3)])
async def test_each_caller_of_a_batch_gets_a_copy_of_its_row(shape):
    with torch.inference_mode():
        buffer = torch.rand(shape)
    batched = flows.batch(lambda _: buffer, 2, "1h")
    rows = await asyncio.gather(batched("tea"), batched("cake"))
    assert [row.tolist() for row in rows] == buffer.tolist()
    assert [row.untyped_storage().nbytes() for row in rows] == [buffer[0].nbytes] * 2


@pytest.mark.parametrize("holder", [list, tuple, lambda items: dict(enumerate(items))])
@pytest.mark.parametrize("make_weights", [torch.nn.Parameter, torch.Tensor.requires_grad_])
def test_an_optimizer_in_an_item_of_a_map_trains_the_weights_beside_it(holder, make_weights):
    weights = make_weights(torch.ones(2))
    batch = torch.ones(2)
    copied = snapshot_input(holder([weights, torch.optim.SGD([weights], lr=1), batch]))
    batch.zero_()
    sent = pickle.loads(pickle.dumps(copied))
    (sent[0] * sent[2]).sum().backward()
    sent[1].step()
    assert sent[0].tolist() == [0, 0]


def test_weights_that_no_object_holds_are_copied_for_a_map():
    weights = torch.nn.Parameter(torch.ones(2))
    copied, _ = snapshot_input((weights, torch.nn.Linear(2, 2)))
    weights.data.zero_()
    assert copied.tolist() == [1, 1]
