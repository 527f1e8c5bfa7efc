"""How the items and results of `map` travel: as JSON, which changes some values, or as pickles within JSON."""

from __future__ import annotations

import base64
import io
import math
import pickle
import pkgutil
from types import FunctionType
from typing import Any

# map sets this variable for its workers if all items and results are pickled.
PICKLE_VARIABLE = "MAP_PICKLES"
# map sets this one instead if only those that JSON would change are. It is no part of the role, so hosts lack it.
LOCAL_PICKLE_VARIABLE = "MAP_PICKLES_LOCALLY"
# A pickled result is an object with this field.
PICKLE_FIELD = "pickle"
# Among values that travel as JSON, a pickled one is an object with this field.
MARK_FIELD = "weir_sdk.pickle"
# Every supported Python reads this protocol.
PICKLE_PROTOCOL = 4
# The fields of this error are what and how.
CHANGE_ERROR = "JSON would change {}, which has {}: pass pickle=True to weir_sdk.map to keep such values"

_EXACT_TYPES = {type(None), bool, int, str}


def is_marked(value: object) -> bool:
    """Report whether a decoded value stands for a pickled one."""
    return type(value) is dict and MARK_FIELD in value


def find_json_change(value: object) -> str:
    """Describe a part of value that comes out of JSON as something else, or return ""."""
    try:
        return _find_change(value)
    except RecursionError:
        return "a cycle or too many levels"


def _find_change(value: Any) -> str:
    kind = type(value)
    if kind is float:
        return "" if math.isfinite(value) else f"the float {value}"
    if kind is not dict and kind is not list:
        return "" if kind in _EXACT_TYPES else f"a value of type {kind.__name__}"
    if is_marked(value):
        return f"the key {MARK_FIELD}"
    if kind is dict:
        for key in value:
            if type(key) is not str:
                return f"a key of type {type(key).__name__}"
        value = value.values()
    for part in value:
        # Most parts are plain, and a call for each would cost more than a small function.
        kind = type(part)
        is_plain = kind in _EXACT_TYPES or (kind is float and math.isfinite(part))
        if not is_plain and (change := _find_change(part)):
            return change
    return ""


def to_text(data: bytes) -> str:
    """Return the form that a pickle has in JSON."""
    return base64.b64encode(data).decode()


def unpickle(text: str, script: str = "__main__") -> object:
    """Reverse to_text and the pickling. script is the name under which this process has the caller's main module."""
    return _Unpickler(base64.b64decode(text), script).load()


class _Unpickler(pickle.Unpickler):
    def __init__(self, data: bytes, script: str) -> None:
        super().__init__(io.BytesIO(data))
        self._script = script
        self._sets: dict[int, tuple[object, object]] = {}

    def find_class(self, module: str, name: str) -> Any:
        return super().find_class(self._script if module == "__main__" else module, name)

    def persistent_load(self, pid: Any) -> object:
        """Rebuild a set that _stable_pickle has sorted. Retaining pid keeps its id unique."""
        return self._sets.setdefault(id(pid), (pid, pid[0](pid[1])))[1]


def pickle_result(result: object, script: str) -> str:
    """Pickle a worker's result, in which the classes and functions of script refer to the caller's main module."""

    class ResultPickler(pickle.Pickler):
        def reducer_override(self, value: object) -> Any:
            if isinstance(value, (type, FunctionType)) and value.__module__ in ("__main__", script):
                return pkgutil.resolve_name, (f"__main__:{value.__qualname__}",)
            return NotImplemented

    data = io.BytesIO()
    ResultPickler(data, PICKLE_PROTOCOL).dump(result)
    return to_text(data.getvalue())
