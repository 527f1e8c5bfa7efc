"""Turns an exception of the user's code into the error of a record."""

from __future__ import annotations

import json
import os
import sys
import traceback
from contextlib import suppress

# weir keeps 4 KiB of an error, which must leave space for a hint.
_MAX_ERROR_BYTES = 3800
# A pipeline that runs from Python sets this variable. Its name keeps it out of the role's settings.
EXCEPTIONS_VARIABLE = "PYTHON_EXCEPTIONS_SECRET"
# With that variable, a traceback is followed by a line with this text and the exception as JSON.
EXCEPTION_MARK = "exception: "
_MAX_DESCRIPTION_BYTES = 1000
_describes_exceptions = EXCEPTIONS_VARIABLE in os.environ


def has_class_name(error: BaseException, name: str) -> bool:
    """Report whether the class of error, or one of its bases, has the given name. In a group, all must have it."""
    return all(_is_a(member, name) for member in _ungroup(error))


def is_bug(error: BaseException) -> bool:
    """Report whether the code uses an undefined name, or a lazy import that fails.

    The subclass UnboundLocalError may depend on the record.
    """
    return any(type(member) is NameError or _is_from_lazy_import(member) for member in _ungroup(error))


def _is_from_lazy_import(error: BaseException) -> bool:
    cause = error.__cause__  # Python marks such an error only with this text.
    return isinstance(error, ImportError) and type(cause) is ImportError and str(cause).startswith("lazy import of ")


def is_device_broken() -> bool:
    """Report whether PyTorch's GPU has an error that only a new process is rid of, such as a failed assert."""
    cuda = sys.modules.get("torch.cuda")
    try:
        if cuda is not None and cuda.is_initialized():
            cuda.synchronize()
    except RuntimeError:
        return True
    return False


def _is_a(error: BaseException, class_name: str) -> bool:
    return any(base.__name__ == class_name for base in type(error).__mro__)


def _ungroup(error: BaseException) -> list[BaseException]:
    """Return the exceptions within a group, such as a TaskGroup raises, or else the error itself."""
    members = getattr(error, "exceptions", ()) if _is_a(error, "BaseExceptionGroup") else ()
    return [leaf for member in members for leaf in _ungroup(member)] or [error]


def format_error(error: BaseException, missing_file_hint: str = "") -> str:
    """Return a traceback that starts in the user's code. For a group, it is that of the first exception.

    missing_file_hint follows it if a module, or a file of the project, is missing.
    """
    error = _ungroup(error)[0]
    description = _describe(error) if _describes_exceptions else ""
    text = _format_traceback(error)
    if description:
        text = shorten(text, _MAX_ERROR_BYTES - len(description))
    return (f"{text}; {missing_file_hint}" if missing_file_hint and _is_missing_file(error) else text) + description


def _describe(error: BaseException) -> str:
    """Return the line from which _run_errors rebuilds the error. If JSON cannot hold its args, its message does."""
    kind = {"module": type(error).__module__, "name": type(error).__qualname__}
    scalars = {key: value for key, value in vars(error).items() if type(value) in (str, int, float, bool, type(None))}
    message = []
    with suppress(Exception):  # The user's __str__ may fail.
        message = [shorten(str(error), _MAX_DESCRIPTION_BYTES // 4)]
    for args, attributes in (error.args, vars(error)), (error.args, scalars), (message, scalars), (message, {}):
        with suppress(TypeError, ValueError, RecursionError):
            if len(text := json.dumps({**kind, "args": args, "attributes": attributes})) <= _MAX_DESCRIPTION_BYTES:
                return f"\n{EXCEPTION_MARK}{text}"
    return ""


def _is_missing_file(error: BaseException) -> bool:
    if isinstance(error, FileNotFoundError):
        path = str(error.filename)
        return not os.path.isabs(path) or path.startswith(os.getcwd() + os.sep)
    return isinstance(error, ModuleNotFoundError)


def _format_traceback(error: BaseException) -> str:
    """A long traceback loses its causes, and then the middles of its stack and its message."""
    stack = error.__traceback__
    while stack is not None and stack.tb_frame.f_globals.get("__package__") in (__package__, "importlib"):
        stack = stack.tb_next
    if stack is None and not isinstance(error, SyntaxError):  # The runner itself has raised the error.
        return shorten(str(error) or type(error).__name__)
    text = "".join(traceback.format_exception(type(error), error, stack)).rstrip()
    if shorten(text) == text:
        return text
    calls = "Traceback (most recent call last):\n" + "".join(traceback.format_tb(stack))
    message = "".join(traceback.format_exception_only(type(error), error)).rstrip()
    return shorten(calls, _MAX_ERROR_BYTES // 2) + shorten(message, _MAX_ERROR_BYTES // 2)


def shorten(text: str, max_bytes: int = _MAX_ERROR_BYTES) -> str:
    """Remove the middle of a text that is too long for an error, and any unpaired surrogate."""
    data = text.encode(errors="replace")
    if len(data) > max_bytes:
        half = max_bytes // 2
        data = data[:half] + "…".encode() + data[-half:]
    return data.decode(errors="ignore")
