"""Loads the function that a role names, or builds its class."""

from __future__ import annotations

import inspect
from collections.abc import Callable

from ._frames import to_os_path
from ._imports import expose_script_as_main, import_reference
from ._parameters import Parameters
from ._settings import Settings


class Target:
    """The function or class that a role names. ImportError and SyntaxError mean that it does not exist as named."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        expose_script_as_main(to_os_path(settings["file"]))
        self._module = import_reference(to_os_path(settings["file"]), to_os_path(settings["project_dir"]))
        try:
            self._callable: Callable[..., object] = getattr(self._module, settings["name"])
        except AttributeError as error:
            raise ImportError(error) from None
        self.function = self._callable  # After prepare, it takes only positional arguments.
        self.takes_context = False
        self.module_name = self._module.__name__
        self.is_async = False  # After prepare, whether the function is known to be async.

    def is_async_class(self) -> bool:
        """Report whether the constructor may need a running event loop, as that of an HTTP session does."""
        return isinstance(self._callable, type) and _is_async(self._callable.__call__)

    def prepare(self) -> None:
        """Replace a class by an instance, and bind the role's args."""
        name, args, variable_args = (
            self._settings["name"],
            self._settings["args"],
            self._settings["variable_args"] or [],
        )
        if not callable(self._callable):
            raise ImportError(f"{name} is neither a function nor a class with __call__")
        self.is_async = self.is_async_class() or _is_async(self._callable)
        if self._settings["threads"] > 1 and self.is_async:
            raise ImportError(f"{name} is async, so its calls overlap without threads: set capacity instead")
        if isinstance(self._callable, type):
            self._callable = self._callable(**Parameters(self._callable, name).keywords(args, variable_args, 0))
            args, variable_args = "", []
            if not callable(self._callable):
                raise ImportError(f"{name} is a class without __call__")
        positional = ["a document", "a directory"] if self._settings["output_files"] else ["a document"]
        parameters = Parameters(self._callable, name)
        keywords = parameters.keywords(args, variable_args, len(positional))
        self.function, self.takes_context = parameters.bind(positional, keywords)

    def close_functions(self) -> list[Callable[[], object]]:
        """Return the method `close` of the instance and the function `close` of the module, where they exist."""
        candidates = [getattr(owner, "close", None) for owner in (self._callable, self._module)]
        return [close for close in candidates if callable(close) and Parameters(close, "close").are_optional()]


def _is_async(function: Callable[..., object]) -> bool:
    candidates = (function, inspect.unwrap(function))
    return any(inspect.iscoroutinefunction(each) or inspect.isasyncgenfunction(each) for each in candidates)
