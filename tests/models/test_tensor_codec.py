"""Tensors, and the arrays of `ml_dtypes`, on a link and in a store."""

import subprocess
import sys
from dataclasses import replace

import ml_dtypes
import numpy as np
import pytest
import torch
from holon_transports.codec import dumps, loads
from holon_transports.codec._adapters import torch as torch_adapters
from holon_transports.errors import CodecError
from PIL import Image
from transformers import BatchEncoding
from transformers.modeling_outputs import BaseModelOutput

from holon_actors.persistence.codec import values

GRID = torch.arange(12.0).reshape(3, 4)
with torch.inference_mode():
    INFERRED = GRID * 2

TENSORS = {
    "plain": GRID,
    "transposed": GRID.T,
    "column": GRID[:, 1],
    "one element with a stride": GRID[:1, 1],
    "expanded": GRID[0].expand(2, 4),
    "scalar": GRID[1, 1],
    "empty": GRID[:0],
    "large": torch.arange(90_000.0).reshape(300, 300),
    "conjugate": torch.complex(GRID, GRID).conj(),
    "negated": torch.complex(GRID, GRID).conj().imag,
    "with a graph": GRID.clone().requires_grad_() * 2,
    "inferred": INFERRED,
    "parameter": torch.nn.Parameter(GRID.clone()),
    "frozen parameter": torch.nn.Parameter(GRID.long(), requires_grad=False),
    "bfloat16": GRID.bfloat16(),
    "float8": GRID.to(torch.float8_e4m3fn),
    "bool": GRID.bool(),
}


def over_a_link(value):
    return loads(dumps(value))


def through_a_store(value):
    return values.load(values.dump(value))


@pytest.fixture(params=[over_a_link, through_a_store])
def carried(request):
    return request.param


def facts_of(tensor):
    return type(tensor), tensor.dtype, tensor.shape, tensor.requires_grad, tensor.tolist()


@pytest.mark.parametrize("name", TENSORS)
def test_a_tensor_arrives_as_an_equal_one_with_its_own_memory(name, carried):
    arrived = carried(TENSORS[name])
    assert facts_of(arrived) == facts_of(TENSORS[name])
    assert arrived.is_contiguous()
    assert arrived.is_leaf
    assert not arrived.is_inference()
    assert arrived.untyped_storage().nbytes() == arrived.nbytes


def test_a_view_sends_only_its_own_elements():
    assert len(dumps(TENSORS["large"][:, 0])) < 1500


def test_a_state_dict_can_be_loaded_on_arrival(carried):
    sent, other = torch.nn.Linear(3, 2), torch.nn.Linear(3, 2)
    other.load_state_dict(carried(sent.state_dict()))
    assert torch.equal(other.weight, sent.weight)


def test_a_shape_and_a_dtype_keep_their_types(carried):
    shape, dtype = carried([GRID.shape, torch.bfloat16])
    assert (type(shape), shape, dtype) == (torch.Size, (3, 4), torch.bfloat16)


class Labelled(torch.Tensor):
    pass


@pytest.mark.parametrize(
    ("value", "remedy"),
    [
        (torch.ones(2, device="meta"), r"call \.cpu\(\)"),
        (torch.ones(2).to_sparse(), "make it dense"),
        (torch.qint8, "quantized"),
        (GRID.as_subclass(Labelled), "would arrive as a plain Tensor"),
        (BatchEncoding({"input_ids": [1]}), r"convert it with dict\(\)"),
        (BaseModelOutput(last_hidden_state=GRID), r"convert it with dict\(\)"),
        (Image.new("L", (2, 2)), r"convert it with numpy\.asarray\(\)"),
    ],
    ids=["device", "sparse", "quantized", "subclass", "encoding", "model output", "image"],
)
def test_what_cannot_be_sent_is_refused_with_its_remedy(value, remedy):
    with pytest.raises(CodecError, match=remedy):
        dumps(value)


@pytest.mark.parametrize(
    "fields",
    [
        ["float32", [3], np.zeros(8, "u1"), False],
        ["float32", [-1, -2], np.zeros(8, "u1"), False],
        ["float32", [2], np.zeros(8, "f4"), False],
        ["float32", [2], b"12345678", False],
        ["float32", [0, 2**62, 2**62, 2**62], np.zeros(0, "u1"), False],
        ["int32", [2], np.zeros(8, "u1"), True],
        ["nn", [2], np.zeros(8, "u1"), False],
        ["qint32", [2], np.zeros(8, "u1"), False],
    ],
)
def test_a_malformed_tensor_is_rejected(fields, monkeypatch):
    shape = torch_adapters.ADAPTERS[0]
    monkeypatch.setattr(
        "holon_transports.codec.encoder.adapter_for",
        lambda cls: replace(shape, read=lambda _: list(fields)) if cls is torch.Tensor else None,
    )
    data = dumps(GRID)
    with pytest.raises(CodecError):
        loads(data)


@pytest.mark.parametrize("name", ["bfloat16", "float8_e4m3fn", "float8_e5m2", "int4"])
def test_an_array_of_ml_dtypes_keeps_its_dtype(name, carried):
    grid = np.array([[0, 1, 2], [3, 4, 6]], getattr(ml_dtypes, name))
    records = np.array([(1, 2)], [("weight", grid.dtype), ("count", "i4")])
    for sent in (grid, grid.T, grid[:, ::2], grid[:0], records):
        arrived = carried(sent)
        assert (arrived.dtype, arrived.tolist()) == (sent.dtype, sent.tolist())


def test_an_array_of_bfloat16_in_a_swapped_byte_order_is_refused():
    swapped = np.dtype(ml_dtypes.bfloat16).newbyteorder()
    with pytest.raises(CodecError, match="swapped byte order"):
        dumps(np.ones(2, ml_dtypes.bfloat16).view(swapped))


def test_a_program_that_sends_no_tensor_does_not_import_torch():
    program = (
        "import sys, numpy; from holon_actors import Coordinator, DurableEngine, Engine;"
        "from holon_transports.codec import dumps, loads; loads(dumps([numpy.ones(2)]));"
        "assert 'torch' not in sys.modules"
    )
    subprocess.run([sys.executable, "-c", program], check=True)
