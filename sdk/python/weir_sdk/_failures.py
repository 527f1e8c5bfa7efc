"""Turns an exception of the user's code into the error of a record."""

from __future__ import annotations

import traceback

# weir keeps 4 KiB of an error.
_MAX_ERROR_BYTES = 3900


def has_class_name(error: BaseException, name: str) -> bool:
    """Report whether the class of error, or one of its bases, has the given name."""
    return any(base.__name__ == name for base in type(error).__mro__)


def format_error(error: BaseException) -> str:
    """Return a traceback that starts in the user's code. A long one loses its causes, and then its middle."""
    stack = error.__traceback__
    while stack is not None and stack.tb_frame.f_globals.get("__package__") == __package__:
        stack = stack.tb_next
    if stack is None and not isinstance(error, SyntaxError):  # The runner itself has raised the error.
        return shorten(str(error) or type(error).__name__)
    text = "".join(traceback.format_exception(type(error), error, stack))
    if shorten(text) != text:
        text = "".join(traceback.format_exception(type(error), error, stack, chain=False))
    return shorten(text.rstrip())


def shorten(text: str) -> str:
    """Remove the middle of a text that is too long for an error, and any unpaired surrogate."""
    data = text.encode(errors="replace")
    if len(data) > _MAX_ERROR_BYTES:
        half = _MAX_ERROR_BYTES // 2
        data = data[:half] + "…".encode() + data[-half:]
    return data.decode(errors="ignore")
