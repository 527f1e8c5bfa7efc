"""Loads the user's module, and inspects its function."""

from __future__ import annotations

import inspect
import os
import sys
from collections.abc import Callable
from importlib.machinery import ModuleSpec
from types import ModuleType

from ._frames import to_os_path


class Target:
    """The function or class that a role names. ImportError and SyntaxError mean that it does not exist as named."""

    def __init__(self, path: str, name: str) -> None:
        self._module = _load_module(os.path.abspath(to_os_path(path)))
        try:
            self.function: Callable[..., object] = getattr(self._module, name)
        except AttributeError as error:
            raise ImportError(error) from None
        self.takes_context = False
        self._name = name

    def is_async_class(self) -> bool:
        """Report whether the constructor may need a running event loop, as that of an HTTP session does."""
        method = inspect.getattr_static(self.function, "__call__", None)
        return inspect.iscoroutinefunction(method) or inspect.isasyncgenfunction(method)

    def prepare(self) -> None:
        """Replace a class by an instance, and check that the result can be called with a document."""
        if isinstance(self.function, type):
            self.function = self.function()
        if not callable(self.function):
            raise ImportError(f"{self._name} is neither a function nor a class with __call__")
        self.takes_context = not _accepts_arguments(self.function, 1)
        if self.takes_context and not _accepts_arguments(self.function, 2):
            raise ImportError(f"{self._name} must take a document, or a document and a context")

    def close_functions(self) -> list[Callable[[], object]]:
        """Return the method `close` of the instance and the function `close` of the module, where they exist."""
        candidates = [getattr(owner, "close", None) for owner in (self.function, self._module)]
        return [close for close in candidates if callable(close) and _accepts_arguments(close, 0)]


def _accepts_arguments(function: Callable[..., object], count: int) -> bool:
    try:
        signature = inspect.signature(function, follow_wrapped=False)
        if any(parameter.kind is parameter.VAR_POSITIONAL for parameter in signature.parameters.values()):
            signature = inspect.signature(function)  # A decorator passes its arguments on.
        signature.bind(*range(count))
    except TypeError:
        return False
    except ValueError:  # Some built-in functions have no signature.
        pass
    return True


def _load_module(path: str) -> ModuleType:
    """Run a file under the name that an import would give it, so that pickle and relative imports work."""
    directory, file_name = os.path.split(path)
    root, name = directory, file_name.removesuffix(".py")
    while root != os.getcwd() and os.path.basename(root) and os.path.isfile(os.path.join(root, "__init__.py")):
        root, package = os.path.split(root)
        name = f"{package}.{name}"
    sys.path[:0] = dict.fromkeys([root, directory])
    sys.argv = [path]
    try:
        with open(path, "rb") as file:
            # Cached bytecode would hide an edit that keeps the file's size and the second of its time.
            code = compile(file.read(), path, "exec", dont_inherit=True)
    except OSError as error:
        raise ImportError(error) from None
    if name in sys.modules:  # A file such as token.py must not replace the module that others have imported.
        name += "_function"
    module = sys.modules[name] = ModuleType(name)
    module.__file__ = path
    module.__spec__ = ModuleSpec(name, None, origin=path)
    module.__package__ = module.__spec__.parent
    exec(code, vars(module))
    return module
