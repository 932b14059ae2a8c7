"""Recognizes and copies the tensors of PyTorch, without importing it."""

import sys
from typing import Any


def is_tensor(value: Any) -> bool:
    """Return whether a value is a `torch.Tensor` or an `nn.Parameter`, and of no other subclass."""
    cls = type(value)
    if cls.__module__ == "torch":
        return cls is sys.modules["torch"].Tensor
    return cls.__module__ == "torch.nn.parameter" and cls.__name__ == "Parameter"


def copy_tensor(tensor: Any) -> Any:
    """Return a tensor with its own memory and no graph, and otherwise as torch would pickle it.

    A tensor that is not dense, or not on the CPU, is returned itself. The codec rejects those.
    """
    torch = sys.modules["torch"]
    is_dense = tensor.layout is torch.strided and not (tensor.is_quantized or tensor.is_nested)
    if not is_dense or tensor.device.type != "cpu":
        return tensor
    with torch.inference_mode(False):
        copied = _copy_elements(tensor.detach())
        if type(tensor) is torch.nn.Parameter:
            copied = torch.nn.Parameter(copied, requires_grad=False)
        copied.requires_grad_(tensor.requires_grad)
        if tensor.is_leaf and tensor.grad is not None:
            copied.grad = tensor.grad.detach().clone()
    vars(copied).update(vars(tensor))
    return copied


def _copy_elements(tensor: Any) -> Any:
    """Clone a tensor. A view whose elements overlap, as sliding windows do, keeps its strides,
    because a plain clone of it could be a thousand times as large.
    """
    axes = zip(tensor.shape, tensor.stride(), strict=True)
    span = 1 + sum((size - 1) * stride for size, stride in axes)
    if not 0 < span < tensor.numel():
        return tensor.clone()
    memory = tensor.as_strided((span,), (1,)).clone()
    return memory.as_strided(tensor.shape, tensor.stride()).detach()
