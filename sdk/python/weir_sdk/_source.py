"""Decides how workers get a function of the caller: by an import, or else from a pickle."""

from __future__ import annotations

import fcntl
import hashlib
import os
import pickle
import re
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import NamedTuple, Union

from ._map_values import PICKLE_PROTOCOL
from ._stable_pickle import StablePickler
from .errors import WeirError

PathText = Union[str, "os.PathLike[str]"]

# The name of a pickled function ends in this many hex digits.
DIGEST_LENGTH = 32
_PICKLE_FILE_NAME = re.compile(rf"\.weir-map-[0-9a-f]{{{DIGEST_LENGTH}}}\.py")
# The module that holds a pickled function. weir treats it as the role's code, and ships it like any other.
_PICKLE_MODULE = """import pickle, sys
if sys.version_info[:2] != {version}:
    raise ImportError("the function was pickled, and so needs Python {version[0]}.{version[1]} on each node")
"""
_LOAD_PICKLE = """function = pickle.loads({data!r})
"""
_LOAD_PICKLE_WITH_SETS = """import io
class Unpickler(pickle.Unpickler):
    sets = {{}}
    def persistent_load(self, pid):
        return self.sets.setdefault(id(pid), (pid, pid[0](pid[1])))[1]
function = Unpickler(io.BytesIO({data!r})).load()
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
        _remove_abandoned_pickles(self.directory)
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


def _remove_abandoned_pickles(directory: str) -> None:
    """Remove the files of callers that were killed. A run in progress has a lock on its own."""
    for name in filter(_PICKLE_FILE_NAME.fullmatch, os.listdir(directory)):
        with suppress(OSError), open(os.path.join(directory, name), "r+b") as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if os.fstat(file.fileno()).st_nlink > 0:  # Otherwise the name may be that of a newer file.
                os.remove(file.name)


def _is_defined_in_guard(script: str, name: str) -> bool:
    """Report whether a script defines a name under its test of __name__, where a worker's import would miss it."""
    import ast

    with open(script, "rb") as file:
        statements = ast.parse(file.read()).body
    guards = [each for each in statements if isinstance(each, ast.If) and "'__name__'" in ast.dump(each.test)]
    definitions = (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)
    return any(isinstance(node, definitions) and node.name == name for guard in guards for node in ast.walk(guard))


def locate(
    function: Callable[..., object],
    project_dir: str | None,
    is_remote: bool,
    pickler: FunctionPickler,
) -> Source:
    """Return the source of a function, which runs in project_dir or else in the current directory."""
    directory = os.path.realpath(project_dir or os.curdir)
    module = sys.modules.get(getattr(function, "__module__", ""))
    name = getattr(function, "__qualname__", type(function).__name__)
    path = getattr(module, "__file__", None) or ""
    if module is None or getattr(module, name, None) is not function or not os.path.isfile(path):
        return pickler.source_of(function, directory, name)
    if module.__name__ == "__main__" and path.endswith(".py") and _is_defined_in_guard(path, name):
        return pickler.source_of(function, directory, name)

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
        return pickler.source_of(function, directory, name)
    if is_remote and not project_dir and not _is_below(path, directory):  # weir ships only what is below.
        directory = root
    return Source(
        directory, f"{os.path.relpath(path, directory) if _is_below(path, directory) else path}:{name}", file_name
    )


class FunctionPickler:
    """Pickles a function that cannot be imported, and with pickles_items also the items, whose classes it may share."""

    def __init__(self, data_dir: str | None, pickles_items: bool, hides_location: bool = False) -> None:
        self._data_dir, self._pickles_items, self._hides_location = data_dir, pickles_items, hides_location
        self._by_value: StablePickler | None = None

    def _cloudpickler(self, sorts_sets: bool = True) -> StablePickler:
        import cloudpickle

        return StablePickler(cloudpickle.Pickler, None, self._pickles_items, sorts_sets, self._hides_location)

    def for_items(self, is_script: bool) -> StablePickler:
        """Return the pickler of the items. Unless the workers import the script, its classes must travel by value."""
        with suppress(ImportError):
            if not is_script:
                return self._by_value or self._cloudpickler()
        return StablePickler(pickle.Pickler, PICKLE_PROTOCOL, names_classes=True)

    def source_of(self, function: Callable[..., object], directory: str, name: str) -> Source:
        """Return the module that holds the function."""
        try:
            self._by_value = self._cloudpickler()
        except ImportError:
            problem = f"{name} cannot be imported from a file: install cloudpickle, or move it to a module"
            raise WeirError(problem) from None
        data = self._by_value.dumps(function)
        if not self._by_value.has_sorted_sets:
            return _module_source(_LOAD_PICKLE, data, directory, name)
        if self._data_dir:  # Release 0.10.0 did not sort, and has stored results that count wherever the order repeats.
            unsorted = _module_source(_LOAD_PICKLE, self._cloudpickler(False).dumps(function), directory, name)
            if os.path.isdir(os.path.join(self._data_dir, unsorted.name)):
                return unsorted
        return _module_source(_LOAD_PICKLE_WITH_SETS, data, directory, name)


def _module_source(loader: str, data: bytes, directory: str, name: str) -> Source:
    text = (_PICKLE_MODULE + loader).format(version=sys.version_info[:2], data=data)
    digest = hashlib.sha256(text.encode()).hexdigest()[:DIGEST_LENGTH]
    return Source(directory, f".weir-map-{digest}.py:function", f"{_to_file_name(name)}-{digest}", text)


def _is_below(path: str, directory: str) -> bool:
    return os.path.commonpath([path, directory]) == directory


def _to_file_name(name: str) -> str:
    return re.sub(r"[^\w.]", "", name, flags=re.ASCII)[-100:].lstrip(".") or "function"
