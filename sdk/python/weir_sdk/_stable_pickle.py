"""Pickles a function or an item so that equal ones have the same bytes in each process, as stored results require."""

from __future__ import annotations

import io
import operator
import os
import pickle
import re
import types
from importlib import import_module
from typing import Any

# The form of the random ID that cloudpickle gives each class which it pickles by value.
_CLASS_ID = re.compile("[0-9a-f]{32}")
_LAZY_IMPORT: Any = getattr(types, "LazyImportType", None)  # since Python 3.15


class _SetContainsItself(Exception):
    """A set cannot be sorted, since one of its elements leads back to it."""


class _OsModule:
    """Is unpickled as the module os, which the standard pickler cannot refer to."""

    def __reduce__(self) -> tuple[object, tuple[str]]:
        return import_module, ("os",)


class StablePickler:
    """Pickles with base, which is the Pickler of pickle or of cloudpickle.

    A set becomes the persistent ID (type, sorted elements), since its own order differs between processes.
    Classes that are pickled by value get a number instead of a random ID. With names_classes they get their name,
    so that several pickles agree. With hides_location, code has no file, and its lines count from its own start, so
    that moving it or restarting a notebook is no edit.
    """

    def __init__(
        self,
        base: Any,
        protocol: int | None,
        names_classes: bool,
        sorts_sets: bool = True,
        hides_location: bool = False,
    ) -> None:
        self.has_sorted_sets = False
        self._protocol, self._names_classes = protocol, names_classes
        self._open_sets: set[int] = set()  # the ids of those that are being sorted
        self._ids_by_name: dict[str, list[str]] = {}
        self._sets: dict[int, tuple[object, object]] = {}  # by id, each set and its persistent ID
        owner = self

        class Pickler(base):  # type: ignore[misc]
            class_ids: dict[str, str]

            def reducer_override(self, value: Any) -> Any:
                if type(value) is _LAZY_IMPORT:  # The pickle has what it stands for.
                    return operator.getitem, ((value.resolve(),), 0)
                if value is os.environ:  # A copy would put every credential into the pickle.
                    return getattr, (_OsModule(), "environ")
                if hides_location and type(value) is types.CodeType:
                    code = value.replace(co_filename=f"<{value.co_name.strip('<>')}>", co_firstlineno=1)
                    return self.dispatch_table[types.CodeType](code)
                reduced = NotImplemented if base is pickle.Pickler else super().reducer_override(value)
                if isinstance(value, type) and isinstance(reduced, tuple):
                    arguments = tuple(owner._replace_class_id(each, value, self.class_ids) for each in reduced[1])
                    if hides_location and len(reduced) > 2:  # cloudpickle's state starts with a copy of the attributes.
                        reduced[2][0].pop("__firstlineno__", None)
                    return (reduced[0], arguments, *reduced[2:])
                return reduced

            def persistent_id(self, value: Any) -> object:
                if not sorts_sets or type(value) not in (set, frozenset) or len(value) < 2:
                    return None
                if id(value) not in owner._sets:
                    owner._sets[id(value)] = (value, owner._sort(value))
                return owner._sets[id(value)][1]

        self._pickler_class = Pickler

    def dumps(self, value: object) -> bytes:
        """Return the pickle of value."""
        self._sets.clear()  # The caller may have changed them.
        return self._dump(value)

    def _dump(self, value: object) -> bytes:
        data = io.BytesIO()
        pickler = self._pickler_class(data, self._protocol)
        pickler.class_ids = {}
        pickler.dump(value)
        return data.getvalue()

    def _replace_class_id(self, argument: object, cls: type, ids: dict[str, str]) -> object:
        if not isinstance(argument, str) or not _CLASS_ID.fullmatch(argument):
            return argument
        name = f"{cls.__module__}.{cls.__qualname__}"
        if self._names_classes:  # Classes of one name, as from a factory, must stay apart.
            return ids.setdefault(argument, f"{name}-{self._namesakes(name, argument)}")
        return ids.setdefault(argument, f"class-{len(ids)}")

    def _namesakes(self, name: str, class_id: str) -> int:
        """Return how many other classes of that name were pickled before this one."""
        known = self._ids_by_name.setdefault(name, [])
        if class_id not in known:
            known.append(class_id)
        return known.index(class_id)

    def _sort(self, elements: Any) -> object:
        """Return the persistent ID of a set, or None if it must be pickled as it is."""
        if id(elements) in self._open_sets:
            raise _SetContainsItself
        is_outermost = not self._open_sets
        self._open_sets.add(id(elements))
        try:
            ordered = sorted(elements, key=None if set(map(type, elements)) in ({str}, {int}) else self._dump)
        except _SetContainsItself:
            if is_outermost:
                return None
            raise
        finally:
            self._open_sets.remove(id(elements))
        self.has_sorted_sets = True
        return (type(elements), ordered)
