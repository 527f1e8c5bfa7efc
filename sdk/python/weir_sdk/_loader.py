"""Loads the user's module, and inspects its function."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable
from typing import Any

from ._frames import to_os_path
from ._imports import import_reference


class Target:
    """The function or class that a role names. ImportError and SyntaxError mean that it does not exist as named."""

    def __init__(self, reference: str, name: str) -> None:
        self._module = import_reference(to_os_path(reference))
        try:
            self.function: Callable[..., object] = getattr(self._module, name)
        except AttributeError as error:
            raise ImportError(error) from None
        self.takes_context = False
        self._name = name

    def is_async_class(self) -> bool:
        """Report whether the constructor may need a running event loop, as that of an HTTP session does."""
        return isinstance(self.function, type) and _is_async(self.function.__call__)

    def prepare(self) -> None:
        """Replace a class by an instance, and check that the result can be called with a document."""
        if isinstance(self.function, type):
            self.function = self.function()
        if not callable(self.function):
            raise ImportError(f"{self._name} is neither a function nor a class with __call__")
        signature, is_decorated = _signature_of(self.function)
        usage = f"{self._name} must take a document, or a document and a context"
        try:
            unfilled = _required_parameters(signature, 1)
        except TypeError:
            raise ImportError(usage) from None
        if is_decorated:  # The decorator may supply the others.
            unfilled = list(filter(_declares_context, unfilled))
        if len(unfilled) > 1 or any(parameter.kind is parameter.KEYWORD_ONLY for parameter in unfilled):
            raise ImportError(usage)
        self.takes_context = bool(unfilled)

    def close_functions(self) -> list[Callable[[], object]]:
        """Return the method `close` of the instance and the function `close` of the module, where they exist."""
        candidates = [getattr(owner, "close", None) for owner in (self.function, self._module)]
        return [close for close in candidates if callable(close) and _accepts_no_arguments(close)]


def _is_async(function: Callable[..., object]) -> bool:
    candidates = (function, inspect.unwrap(function))
    return any(inspect.iscoroutinefunction(each) or inspect.isasyncgenfunction(each) for each in candidates)


def _accepts_no_arguments(function: Callable[..., object]) -> bool:
    signature, _ = _signature_of(function)
    return not _required_parameters(signature, 0)


def _signature_of(function: Callable[..., object]) -> tuple[inspect.Signature, bool]:
    """Return the signature, and whether it is that of a function behind a decorator which takes any arguments."""
    options: dict[str, Any] = {}
    if sys.version_info >= (3, 14):  # An annotation may name a type that only a type checker imports.
        from annotationlib import Format

        options["annotation_format"] = Format.STRING
    try:
        outer = inspect.signature(function, follow_wrapped=False, **options)
        if all(parameter.kind is not parameter.VAR_POSITIONAL for parameter in outer.parameters.values()):
            return outer, False
        inner = inspect.signature(function, **options)
        return inner, list(inner.parameters) != list(outer.parameters)
    except ValueError:  # Some built-in functions have no signature.
        return inspect.signature(lambda *_arguments, **_keywords: None), False


def _required_parameters(signature: inspect.Signature, positional_count: int) -> list[inspect.Parameter]:
    """Return the parameters that need a value after the positional ones. Raise TypeError if those are too many."""
    bound = signature.bind_partial(*range(positional_count)).arguments
    return [
        parameter
        for parameter in signature.parameters.values()
        if parameter.name not in bound
        and parameter.default is parameter.empty
        and parameter.kind not in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD)
    ]


def _declares_context(parameter: inspect.Parameter) -> bool:
    return parameter.name.lstrip("_") in ("context", "ctx") or "Context" in str(parameter.annotation)
