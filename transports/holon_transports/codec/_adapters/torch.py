"""Adapters for the tensors of PyTorch, and for their shapes and dtypes.

The elements of a tensor are sent as a numpy array of bytes, because numpy lacks some of their
dtypes, such as bfloat16. The graph, the gradient and the attributes of a tensor are left out.
"""

import math
from importlib import import_module
from typing import Any

from holon_transports.codec.adapters import adapter, imported, raise_if_torch_is_refused
from holon_transports.errors import CodecError

torch: Any = import_module("torch")  # A type checker needs no torch this way.

_QUANTIZED = ("qint", "quint")  # how the names of these dtypes begin


def _read_tensor(tensor: Any) -> list[Any]:
    raise_if_torch_is_refused()
    if tensor.device.type != "cpu":
        raise CodecError(f"a tensor on the device {tensor.device} cannot be sent: call .cpu()")
    if tensor.layout is not torch.strided or tensor.is_quantized or tensor.is_nested:
        raise CodecError("a sparse, quantized or nested tensor cannot be sent: make it dense")
    numpy = imported("numpy", "sending a tensor")
    content = numpy.empty(0, numpy.uint8)
    if tensor.numel():
        # A conjugate or a negation may be only a flag of the tensor.
        dense = tensor.detach().resolve_conj().resolve_neg().contiguous()
        # A single element counts as contiguous with any stride, which `view` rejects.
        content = dense.as_strided((tensor.numel(),), (1,)).view(torch.uint8).numpy()
    return [_name_of(tensor.dtype), list(tensor.shape), content, tensor.requires_grad]


def _tensor(dtype: str, shape: list[int], content: Any, requires_grad: bool) -> Any:
    numpy = imported("numpy", "receiving a tensor")
    element_type = _dtype(dtype)
    is_bytes = type(content) is numpy.ndarray and content.dtype == numpy.uint8
    size = math.prod(shape) * element_type.itemsize
    if not is_bytes or content.shape != (size,) or min(shape, default=0) < 0:
        raise CodecError(f"the content does not make a {dtype} tensor of the shape {shape[:8]}")
    with torch.inference_mode(False):
        tensor = torch.empty(shape, dtype=element_type, device="cpu")
        if size:
            # numpy copies in this thread, whereas torch would start threads of its own.
            tensor.view(-1).view(torch.uint8).numpy()[:] = content
        return tensor.requires_grad_(requires_grad)


def _parameter(dtype: str, shape: list[int], content: Any, requires_grad: bool) -> Any:
    with torch.inference_mode(False):
        return torch.nn.Parameter(_tensor(dtype, shape, content, False), requires_grad)


def _read_size(size: Any) -> list[Any]:
    raise_if_torch_is_refused()
    return [list(size)]


def _size(sizes: list[int]) -> Any:
    return torch.Size(sizes)


def _read_dtype(dtype: Any) -> list[Any]:
    raise_if_torch_is_refused()
    return [_name_of(dtype)]


def _name_of(dtype: Any) -> str:
    name = str(dtype).removeprefix("torch.")
    if name.startswith(_QUANTIZED):
        raise CodecError(f"the quantized dtype {dtype} cannot be sent")
    return name


def _dtype(name: str) -> Any:
    dtype = vars(torch).get(name)  # `getattr` would import a submodule of that name.
    if not isinstance(dtype, torch.dtype) or name.startswith(_QUANTIZED):
        raise CodecError(f"{name[:64]!r} is not a dtype that this version of torch can receive")
    return dtype


ADAPTERS = (
    adapter(torch.Tensor, "torch.Tensor", _read_tensor, _tensor),
    adapter(torch.nn.Parameter, "torch.Parameter", _read_tensor, _parameter),
    adapter(torch.Size, "torch.Size", _read_size, _size),
    adapter(torch.dtype, "torch.dtype", _read_dtype, _dtype),
)
