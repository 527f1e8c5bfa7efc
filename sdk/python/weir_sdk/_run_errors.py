"""Rebuilds the exceptions of workers from their JSON. A host may have sent it, so nothing is imported or unpickled."""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from contextlib import suppress
from typing import Any

from ._executable import find_weir
from ._failures import EXCEPTION_MARK
from .errors import DeadLetter

_DESCRIPTION = re.compile(rf"\n{EXCEPTION_MARK}(\{{.*\}})")
# The error of a run has so many of the newest dead letters.
_MAX_DEAD_LETTERS = 1000


def split_exception(reason: str) -> tuple[str, BaseException | None]:
    """Return a reason without its JSON, and the exception if this process has its class."""
    exception = None
    for description in _DESCRIPTION.findall(reason)[-1:]:
        with suppress(Exception):
            exception = _rebuild(**json.loads(description))
    return _DESCRIPTION.sub("", reason), exception


def _rebuild(module: str, name: str, args: list[object], attributes: dict[str, object]) -> BaseException | None:
    main = sys.modules["__main__"]
    stem = os.path.splitext(os.path.basename(getattr(main, "__file__", None) or ""))[0]
    is_script = module.rpartition(".")[2] in (stem, stem + "_function")  # the names under which workers import it
    found: Any = sys.modules.get(module)
    if is_script and name.partition(".")[0] in vars(main):
        found = main
    for part in name.split("."):
        found = vars(found)[part]  # getattr might import.
    if not isinstance(found, type) or not issubclass(found, Exception):
        return None
    # The parameters of the user's constructor need not be the exception's args.
    base = next(each for each in found.__mro__ if each.__module__ == "builtins" and issubclass(each, Exception))
    error = base.__new__(found, *args)
    base.__init__(error, *args)
    vars(error).update(attributes)
    return error


def list_dead_letters(data_dir: str, environment: dict[str, str]) -> list[DeadLetter]:
    """Return the newest dead letters of a run that has ended, or none if weir cannot open its directory."""
    command = [find_weir(), "dead", "list", "--json", f"--limit={_MAX_DEAD_LETTERS}", "--data-dir=" + data_dir]
    result = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, env=environment, check=False)
    letters = json.loads(result.stdout)["letters"] if result.returncode == 0 else None
    return [
        DeadLetter(each["id"], each["role"], each.get("excerpt", ""), *split_exception(each.get("reason", "")))
        for each in letters or []
    ]
