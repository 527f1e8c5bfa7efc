"""Converts between bytes, arrays or tensors and the buffers that internal/record/docbuffer defines.

numpy and PyTorch are imported only once a buffer arrives that needs them.
"""

from __future__ import annotations

import json
import math
import struct
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import cache, lru_cache, partial
from importlib import import_module
from typing import Any, TypedDict, Union

from ._codec import is_instance

# Data is in row-major order. A view is of single bytes, and shows memory that the user's code may still change.
Data = Union[bytes, memoryview]

# Less data is copied, so that its response can wait to share a write with others.
_MIN_VIEW_BYTES = 32 << 10
# The formats of the module struct. That of a complex number is for each of its two parts.
_FORMATS = {
    **{"bool": "?", "int8": "b", "int16": "h", "int32": "i", "int64": "q"},
    **{"uint8": "B", "uint16": "H", "uint32": "I", "uint64": "Q"},
    **{"float16": "e", "bfloat16": "H", "float32": "f", "float64": "d", "complex64": "ff", "complex128": "dd"},
}
ITEM_SIZES = {dtype: struct.calcsize("<" + code) for dtype, code in _FORMATS.items()}


class Descriptor(TypedDict, total=False):
    """An entry in the table of a section. internal/record/docbuffer defines and explains these."""

    kind: str
    dtype: str
    shape: list[int]
    numpy: str
    json: str
    notation: str
    spelled: bool
    bytes: int


def _ndarray_class() -> Any:
    return getattr(sys.modules.get("numpy"), "ndarray", ())  # Another thread may be in the middle of the import.


def is_buffer(value: Any) -> bool:
    """Report whether value travels as a buffer. Arrays of objects and masked arrays do not."""
    if isinstance(value, ndarray := _ndarray_class()):
        is_masked = type(value) is not ndarray and is_instance(value, "numpy.ma", "MaskedArray")
        return not is_masked and _describe_dtype(value.dtype) is not None
    return isinstance(value, (bytes, bytearray, memoryview)) or is_instance(value, "torch", "Tensor")


def to_buffer(value: Any, notation: str, encode: Callable[[object], str]) -> tuple[str, Data]:
    """Return the table entry and the data for a value that is_buffer accepts. encode gives JSON without buffers."""
    if not isinstance(value, _ndarray_class()):
        if not isinstance(value, (bytes, bytearray, memoryview)):
            dtype, data = _tensor_data(value)
            return _format_entry("tensor", dtype, "", tuple(value.shape), notation, len(data)), data
        data = bytes(value) if isinstance(value, bytes) else _view_or_copy(memoryview(value))
        return f'{{"kind":"bytes","bytes":{len(data)}}}', data
    array = sys.modules["numpy"].asarray(value)
    dtype, exact_dtype = _describe_dtype(array.dtype) or ("", "")
    if dtype and exact_dtype:
        array = array.astype(array.dtype.newbyteorder("<"))
    data = _array_data(array)
    entry = _format_entry("array", dtype, exact_dtype, array.shape, notation, len(data))
    if not dtype:
        with suppress(TypeError):  # Such an array fails only where text is needed.
            entry = f'{{"json":{json.dumps(encode(array))},{entry[1:]}'
    return entry, data


@lru_cache(maxsize=1024)
def _format_entry(kind: str, dtype: str, exact_dtype: str, shape: tuple[int, ...], notation: str, size: int) -> str:
    fields = {"dtype": dtype, "shape": shape, "numpy": exact_dtype, "notation": notation}
    entry = {"kind": kind, **{name: value for name, value in fields.items() if value}, "bytes": size}
    return json.dumps(entry, separators=(",", ":"))


@lru_cache(maxsize=256)
def _describe_dtype(dtype: Any) -> tuple[str, str] | None:
    """Return the fields dtype and numpy of a descriptor, or None if raw data cannot restore such an array."""
    numpy = sys.modules["numpy"]
    if dtype.hasobject or dtype.isbuiltin == 2:  # The latter is the type of another package.
        return None
    if dtype.names is not None:
        return "", repr(numpy.lib.format.dtype_to_descr(dtype))  # As in a .npy file.
    if dtype.name not in ITEM_SIZES:
        return "", dtype.str
    return dtype.name, dtype.str if dtype.str.startswith(">") else ""


def _array_data(array: Any) -> Data:
    if array.nbytes < _MIN_VIEW_BYTES:
        data: bytes = array.tobytes()
        return data
    return memoryview(sys.modules["numpy"].ascontiguousarray(array).reshape(-1).view("uint8"))


def _view_or_copy(view: memoryview) -> Data:
    return view.cast("B") if view.c_contiguous and view.nbytes >= _MIN_VIEW_BYTES else view.tobytes()


def _tensor_data(tensor: Any) -> tuple[str, Data]:
    torch, dtype = sys.modules["torch"], str(tensor.dtype).removeprefix("torch.")
    if dtype not in ITEM_SIZES:
        raise TypeError(f"a tensor of {dtype} cannot travel (convert it with float() or dequantize())")
    if tensor.layout != torch.strided or tensor.is_nested:
        raise TypeError("a sparse or nested tensor cannot travel (convert it with to_dense() or unbind())")
    tensor = tensor.detach().cpu().resolve_conj().resolve_neg()
    if import_if_installed("numpy"):
        return dtype, _array_data((tensor.view(torch.int16) if dtype == "bfloat16" else tensor).numpy())
    memory = bytearray(tensor.numel() * ITEM_SIZES[dtype])
    if memory:
        torch.frombuffer(memory, dtype=tensor.dtype).view(tensor.shape).copy_(tensor)
    return dtype, _view_or_copy(memoryview(memory))


def to_numpy(value: Any) -> Any:
    """Return a tensor as a numpy array, with float32 for bfloat16. Return any other value as it is."""
    if not is_instance(value, "torch", "Tensor"):
        return value
    return (value.float() if str(value.dtype) == "torch.bfloat16" else value).numpy(force=True)


def rows_of(value: Any) -> list[object] | None:
    """Return the rows of an array or a tensor that has several dimensions, and otherwise None."""
    if getattr(value, "ndim", 0) < 2 or isinstance(value, memoryview) or not is_buffer(value):
        return None
    if is_instance(value, "torch", "Tensor"):
        return list(value.detach().cpu())  # One transfer from a GPU serves all rows.
    return list(sys.modules["numpy"].asarray(value))


@cache
def import_if_installed(name: str) -> Any:
    """Return a module, or None if it is missing."""
    try:
        return import_module(name)
    except ImportError:
        return None


def make_restorer(descriptor: Descriptor) -> Callable[[bytearray], object]:
    """Return a function that turns the data of a buffer into its value, which may keep and use that memory."""
    if descriptor["kind"] == "bytes":
        return bytes
    if descriptor["kind"] == "number":
        return lambda data: struct.unpack("<d", data)[0]
    dtype, shape = descriptor.get("dtype", ""), tuple(descriptor.get("shape", ()))
    if descriptor["kind"] == "tensor" and hasattr(torch := import_if_installed("torch"), dtype):
        torch_dtype = getattr(torch, dtype)
        if 0 in shape:  # frombuffer rejects empty data.
            return lambda _: torch.empty(shape, dtype=torch_dtype)
        return lambda data: torch.frombuffer(data, dtype=torch_dtype).reshape(shape)
    if not (numpy := import_if_installed("numpy")):
        return partial(_to_lists, descriptor)
    if dtype == "bfloat16":  # A bfloat16 is the upper half of a float32.
        return lambda data: (numpy.frombuffer(data, "<u2").astype("uint32") << 16).view("float32").reshape(shape)
    if not dtype:
        return partial(numpy.ndarray, shape, _parse_dtype(descriptor["numpy"]))
    little_endian = numpy.dtype(dtype).newbyteorder("<") if sys.byteorder == "big" else numpy.dtype(dtype)
    if "numpy" in descriptor:
        exact_dtype = _parse_dtype(descriptor["numpy"])
        return lambda data: numpy.ndarray(shape, little_endian, data).astype(exact_dtype, casting="equiv")
    return partial(numpy.ndarray, shape, little_endian)


def _parse_dtype(text: str) -> object:
    from ast import literal_eval

    try:
        dtype = sys.modules["numpy"].lib.format.descr_to_dtype(literal_eval(text) if text.startswith("[") else text)
    except (SyntaxError, TypeError):
        raise ValueError(f"this release of numpy does not know the dtype {text:.80}") from None
    if dtype.hasobject:  # numpy would take the data for pointers.
        raise ValueError(f"an array has the dtype {text:.80}, which cannot travel")
    return dtype


def _to_lists(descriptor: Descriptor, data: bytearray) -> object:
    if not (dtype := descriptor.get("dtype")):
        if "json" not in descriptor:
            raise ValueError(f"an array of {descriptor['numpy']:.80} needs the package numpy: install it")
        return json.loads(descriptor["json"])
    code = _FORMATS[dtype]
    items: list[Any] = list(struct.unpack(f"<{len(data) // ITEM_SIZES[dtype] * len(code)}{code[0]}", data))
    if dtype == "bfloat16":
        items = list(struct.unpack(f"<{len(items)}f", struct.pack(f"<{len(items)}I", *(n << 16 for n in items))))
    elif len(code) == 2:
        items = list(map(complex, items[::2], items[1::2]))
    shape = descriptor.get("shape", [])
    for axis in reversed(range(len(shape))):
        length = shape[axis]
        items = [items[index * length : (index + 1) * length] for index in range(math.prod(shape[:axis]))]
    return items[0]


def is_same(value: Any, original: Any) -> bool:
    """Compare two documents as repr would, if it showed each bit of an array."""
    if type(value) is not type(original):
        return False
    if type(value) is dict:
        return repr(list(value)) == repr(list(original)) and all(map(is_same, value.values(), original.values()))
    if type(value) is list:
        return len(value) == len(original) and all(map(is_same, value, original))
    if type(value) is bytes:
        return bool(value == original)
    if not hasattr(original, "shape") or not is_buffer(original):
        return repr(value) == repr(original)
    if value.dtype != original.dtype or value.shape != original.shape or not is_buffer(value):
        return False
    if is_instance(value, "torch", "Tensor"):
        return bytes(_tensor_data(value)[1]) == bytes(_tensor_data(original)[1])
    return bool(value.tobytes() == original.tobytes())
