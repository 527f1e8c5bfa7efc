"""Decides how the workers of `map` get their function: by an import, or else from a pickle."""

from __future__ import annotations

import fcntl
import hashlib
import inspect
import io
import os
import re
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any, NamedTuple, Union

from .errors import WeirError

PathText = Union[str, "os.PathLike[str]"]

# The form of the random ID that cloudpickle gives each class which it pickles by value.
_CLASS_ID = re.compile("[0-9a-f]{32}")
# The module that holds a pickled function. weir treats it as the role's code, and ships it like any other.
_PICKLE_MODULE = """import pickle, sys
if sys.version_info[:2] != {version}:
    raise ImportError("the function was pickled, and so needs Python {version[0]}.{version[1]} on each node")
function = pickle.loads({data!r})
"""


class Source(NamedTuple):
    """Where weir finds a function."""

    directory: str  # The pipeline's paths are relative to it.
    reference: str  # the value of the key function
    name: str  # usable as a file name
    module_text: str = ""  # for a pickled function, the content of the file in reference

    @contextmanager
    def written(self) -> Iterator[None]:
        """Provide the file of a pickled function. Concurrent runs share it, and the last one removes it."""
        if not self.module_text:
            yield
            return
        path = os.path.join(self.directory, self.reference.partition(":")[0])
        while True:
            with open(os.open(path, os.O_RDWR | os.O_CREAT, 0o600), "r+b", buffering=0) as file:
                fcntl.flock(file, fcntl.LOCK_SH)
                status, content = os.fstat(file.fileno()), self.module_text.encode()
                if status.st_nlink == 0:  # Another run has just removed it.
                    continue
                if status.st_size != len(content):
                    file.write(content)
                try:
                    yield
                finally:
                    with suppress(OSError):
                        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                        os.remove(path)
                return


def locate(function: Callable[..., object], project_dir: str | None, is_remote: bool, takes_batches: bool) -> Source:
    """Return the source of a function, which runs in project_dir or else in the current directory."""
    if not callable(function):
        raise TypeError(f"map needs a function or a class, not {type(function).__name__}")
    if not takes_batches and (inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function)):
        raise TypeError("map needs one result for each item: return a list instead of yielding")
    directory = os.path.realpath(project_dir or os.curdir)
    module = sys.modules.get(getattr(function, "__module__", ""))
    name = getattr(function, "__qualname__", type(function).__name__)
    path = getattr(module, "__file__", None) or ""
    if module is None or getattr(module, name, None) is not function or not os.path.isfile(path):
        return _pickled(function, directory, name)

    path = os.path.join(os.path.realpath(os.path.dirname(path)), os.path.basename(path))
    stem = os.path.splitext(os.path.basename(path))[0]
    module_name = module.__spec__.name if module.__spec__ else stem
    root = path
    for _ in range(module_name.count(".") + 1 + (stem == "__init__")):
        root = os.path.dirname(root)
    is_installed = root == os.path.dirname(os.__file__) or os.path.basename(root) in ("site-packages", "dist-packages")
    file_name = _to_file_name(f"{module_name}.{name}")
    if module.__spec__ and (is_installed or root in (directory, os.path.join(directory, "src")) or path[-3:] != ".py"):
        return Source(directory, f"{module_name}:{name}", file_name)
    if not path.endswith(".py"):  # Python cannot import a script without that suffix.
        return _pickled(function, directory, name)
    if is_remote and not project_dir and not _is_below(path, directory):  # weir ships only what is below.
        directory = root
    return Source(
        directory, f"{os.path.relpath(path, directory) if _is_below(path, directory) else path}:{name}", file_name
    )


def _pickled(function: Callable[..., object], directory: str, name: str) -> Source:
    try:
        import cloudpickle
    except ImportError:
        raise WeirError(f"{name} cannot be imported from a file: install cloudpickle, or move it to a module") from None
    class_ids: dict[str, str] = {}

    def number_class(argument: object) -> object:
        is_random_id = isinstance(argument, str) and _CLASS_ID.fullmatch(argument)
        return class_ids.setdefault(str(argument), f"class-{len(class_ids)}") if is_random_id else argument

    class StablePickler(cloudpickle.Pickler):  # type: ignore[misc]
        """Numbers the classes to which cloudpickle gives random IDs, so that the same code has the same pickle."""

        def reducer_override(self, value: object) -> Any:
            reduced = super().reducer_override(value)
            if isinstance(value, type) and isinstance(reduced, tuple):
                return (reduced[0], tuple(map(number_class, reduced[1])), *reduced[2:])
            return reduced

    data = io.BytesIO()
    StablePickler(data).dump(function)
    text = _PICKLE_MODULE.format(version=sys.version_info[:2], data=data.getvalue())
    digest = hashlib.sha256(text.encode()).hexdigest()[:32]
    return Source(directory, f".weir-map-{digest}.py:function", f"{_to_file_name(name)}-{digest}", text)


def _is_below(path: str, directory: str) -> bool:
    return os.path.commonpath([path, directory]) == directory


def _to_file_name(name: str) -> str:
    return re.sub(r"[^\w.]", "", name, flags=re.ASCII)[-100:].lstrip(".") or "function"
