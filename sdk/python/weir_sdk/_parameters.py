"""Matches the role's args and the context to the parameters of the user's function.

The errors are ImportErrors, because the function does not exist as the role describes it.
"""

from __future__ import annotations

import inspect
import json
import re
import sys
import traceback
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any

_SCALAR_ANNOTATION = re.compile(r"(?:(?:typing\.)?Optional\[|None \| )?(int|float|bool|str)(?:\]| \| None)?")
_BOOLEANS = {"true": True, "1": True, "false": False, "0": False}
_PARSERS: dict[str, Callable[[str], object]] = {
    "str": str,
    "int": int,
    "float": float,
    "bool": lambda text: _BOOLEANS[text.lower()],
}


class Parameters:
    """The parameters of a function or a constructor. name is for errors."""

    def __init__(self, function: Callable[..., object], name: str) -> None:
        self._function = function
        self._name = name
        self._signature, self._is_decorated = _signature_of(function)

    def are_optional(self) -> bool:
        """Report whether a call needs no argument."""
        return not self._unfilled(0, {})

    def keywords(self, args: str, variable_args: list[str], positional_count: int) -> dict[str, object]:
        """Return the keyword arguments for args, a JSON object. Those in variable_args get their parameter's type."""
        keywords: dict[str, object] = json.loads(args or "{}")
        try:
            self._signature.bind_partial(*range(min(positional_count, len(self._signature.parameters))), **keywords)
        except TypeError as error:
            if keywords:
                raise ImportError(f"args do not fit {self._name}: {error}") from None
        for key in variable_args:
            type_name = _scalar_type_of(_find_parameter(self._function, key))
            try:
                keywords[key] = _PARSERS.get(type_name, str)(str(keywords[key]))
            except (KeyError, ValueError):  # The message omits the value, which may be secret.
                raise ImportError(f"{self._name} takes {key} as {type_name}, but its variable is not one") from None
        return keywords

    def bind(self, positional: list[str], keywords: dict[str, object]) -> tuple[Callable[..., object], bool]:
        """Return a function that takes the positional arguments, and whether the context must follow them."""
        usage = f"{self._name} must take {' and '.join(positional)}, and may then take a context"
        try:
            unfilled = self._unfilled(len(positional), keywords)
        except TypeError:
            raise ImportError(usage) from None
        function = partial(self._function, **keywords) if keywords else self._function
        may_take_context = len(unfilled) == 1 and _may_be_context(unfilled[0])
        if self._is_decorated:  # The decorator may supply any parameter that is not declared as the context.
            declared = list(filter(_declares_context, unfilled))
            if not declared and may_take_context and self._follows(len(positional), unfilled[0]):
                return _ContextOnDemand(function, unfilled[0].name), True
            unfilled = declared
        missing = [parameter.name for parameter in unfilled if not _declares_context(parameter)]
        if len(unfilled) > 1 or (missing and not may_take_context):
            raise ImportError(f"{usage}: give {', '.join(missing) or 'the rest'} a value under args")
        if unfilled and not self._follows(len(positional), unfilled[0]):
            key = unfilled[0].name
            return lambda *arguments: function(*arguments[:-1], **{key: arguments[-1]}), True
        return function, bool(unfilled)

    def _follows(self, positional_count: int, parameter: inspect.Parameter) -> bool:
        index = list(self._signature.parameters).index(parameter.name)
        return index == positional_count and parameter.kind is not parameter.KEYWORD_ONLY

    def _unfilled(self, positional_count: int, keywords: dict[str, object]) -> list[inspect.Parameter]:
        """Return the parameters that still need a value. Raise TypeError if the arguments do not fit."""
        bound = self._signature.bind_partial(*range(positional_count), **keywords).arguments
        return [
            parameter
            for parameter in self._signature.parameters.values()
            if parameter.name not in bound
            and parameter.default is parameter.empty
            and parameter.kind not in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD)
        ]


class _ContextOnDemand:
    """Calls a decorated function without its last argument, the context, until Python reports that one is missing."""

    def __init__(self, function: Callable[..., Any], parameter_name: str) -> None:
        self._function = function
        self._missing = re.compile(rf"(\w+)\(\) missing 1 required positional argument: '{parameter_name}'")
        self._needs_context = False

    def __call__(self, *arguments: object) -> object:
        if not self._needs_context:
            try:
                result = self._function(*arguments[:-1])
                return self._finish(result, arguments) if inspect.iscoroutine(result) else result
            except TypeError as error:
                if not self._lacks_context(error):
                    raise
        return self._function(*arguments)

    async def _finish(self, call: Awaitable[object], arguments: tuple[object, ...]) -> object:
        try:
            return await call
        except TypeError as error:
            if not self._lacks_context(error):
                raise
        return await self._function(*arguments)

    def _lacks_context(self, error: TypeError) -> bool:
        """Report whether the error has kept the function from starting, and remember that."""
        match = self._missing.search(str(error))
        started = [frame.f_code.co_name for frame, _ in traceback.walk_tb(error.__traceback__)]
        if match is None or match[1] in started:
            return False
        self._needs_context = True
        return True


def _inspect(function: Callable[..., object], follow_wrapped: bool) -> inspect.Signature:
    options: dict[str, Any] = {}
    if sys.version_info >= (3, 14):  # An annotation may name a type that only a type checker imports.
        from annotationlib import Format

        options["annotation_format"] = Format.STRING
    return inspect.signature(function, follow_wrapped=follow_wrapped, **options)


def _find_parameter(function: Callable[..., object], name: str) -> inspect.Parameter | None:
    """Return the parameter that a keyword reaches, possibly through a decorator or a subclass that passes it on."""
    layers = [function]
    if isinstance(function, type):
        layers += [vars(base)["__init__"] for base in function.__mro__ if "__init__" in vars(base)]
    for layer in layers:
        for follow_wrapped in (False, True):
            with suppress(ValueError, KeyError):  # Some built-in functions have no signature.
                return _inspect(layer, follow_wrapped).parameters[name]
    return None


def _signature_of(function: Callable[..., object]) -> tuple[inspect.Signature, bool]:
    """Return the signature, and whether it is that of a function behind a decorator which takes any arguments."""
    try:
        outer = _inspect(function, follow_wrapped=False)
        if all(parameter.kind is not parameter.VAR_POSITIONAL for parameter in outer.parameters.values()):
            return outer, False
        inner = _inspect(function, follow_wrapped=True)
        return inner, list(inner.parameters) != list(outer.parameters)
    except ValueError:  # Some built-in functions have no signature.
        return inspect.signature(lambda *_arguments, **_keywords: None), False


def _declares_context(parameter: inspect.Parameter) -> bool:
    has_name = parameter.name.lstrip("_") in ("context", "ctx") or "Context" in str(parameter.annotation)
    return has_name and _scalar_type_of(parameter) not in _PARSERS


def _may_be_context(parameter: inspect.Parameter) -> bool:
    """Report whether a parameter gets the context without declaring it. As a bool, the context would be true."""
    return parameter.kind is not parameter.KEYWORD_ONLY and _scalar_type_of(parameter) not in _PARSERS


def _scalar_type_of(parameter: inspect.Parameter | None) -> str:
    """Return the name of the type that a parameter's annotation states, or else that of its default."""
    if parameter is None:
        return "str"
    annotation = parameter.annotation
    text = annotation.__name__ if isinstance(annotation, type) else str(annotation).strip("'\"")
    match = _SCALAR_ANNOTATION.fullmatch(text)
    return match[1] if match else type(parameter.default).__name__
