"""Turns the roles that a user has connected into a pipeline file. weir validates that file."""

from __future__ import annotations

import json
import math
import os
import re
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from ._codec import encode

# Within a setting, two of these enclose the name of a variable. It is random, so that no text can pose as one.
VARIABLE_MARK = "\0" + os.urandom(8).hex()
# weir replaces ${NAME} at any depth below these keys, and never below the others. Only its parser knows the rest.
_EXPANDED_KEYS = frozenset(
    [
        "accept",
        "args",
        "body",
        "directory",
        "env",
        "exec",
        "file",
        "function",
        "glob",
        "http",
        "interpreter",
        "jq",
        "route",
        "s3",
    ]
)
_LITERAL_KEYS = frozenset(["sh"])
_NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_-]*")
_PLAIN_KEY = re.compile(r"(?!(?:true|false|null)$)[a-z_][a-z0-9_-]*", re.ASCII | re.IGNORECASE)
# JSON allows these characters in a string, but YAML rejects them or takes them for line breaks.
_UNPRINTABLE = re.compile("[\x7f-\x9f\u2028\u2029\ufeff\ufffe\uffff]")


class Outlet(NamedTuple):
    """A port of a role. Its main one has no name."""

    role: Role
    port: str = ""


class Role:
    """A role with everything upstream of it. Its settings never change, and it is equal only to itself.

    Without a name, it is called default_name. If that is empty too, it is named after its first input.
    """

    def __init__(
        self,
        name: str | None,
        default_name: str,
        keys: Mapping[str, object],
        inputs: Sequence[Outlet] = (),
        function: Callable[..., object] | None = None,
        items: Iterable[object] | None = None,
    ) -> None:
        self.name = None if name is None else check_name(name)
        self.default_name, self.inputs = default_name, tuple(inputs)
        self.keys: dict[str, Any] = copy_setting({key: value for key, value in keys.items() if value is not None})
        self.function, self.items = function, items
        self.call_site = find_call_site()
        self._has_run = False

    def claim_items(self) -> None:
        """Record that a run reads the items. Raise an error if an earlier one has used them up."""
        if self._has_run and isinstance(self.items, Iterator):
            raise ValueError(f"{self.call_site}: an earlier run has read from this iterator: pass a list, or a new one")
        self._has_run = True


class PipelineFile(NamedTuple):
    """The text of a pipeline file, and for each of its lines the user's call that has caused it."""

    text: str
    call_sites: list[str]


def check_name(name: str) -> str:
    """Return the name of a role or a port, unless the graph would read it as something else."""
    if not isinstance(name, str) or not _NAME.fullmatch(name):
        raise ValueError(f"{name!r} cannot name a role or a port: use letters, digits, - and _")
    return name


def find_call_site() -> str:
    """Return FILE:LINE of the innermost call from outside this package."""
    frame = sys._getframe()
    while frame.f_back and frame.f_globals.get("__package__") == __package__:
        frame = frame.f_back
    return f"{frame.f_code.co_filename}:{frame.f_lineno}"


def copy_setting(value: object) -> Any:
    """Return a copy that has only the types of JSON, and that later changes of the original do not affect."""
    if isinstance(value, Mapping):
        return {str(key): copy_setting(item) for key, item in value.items()}
    if isinstance(value, (list, tuple)):
        return list(map(copy_setting, value))
    if isinstance(value, float) and not math.isfinite(value):
        raise ValueError(f"a setting cannot be {value}: pass it as text")
    return os.fspath(value) if isinstance(value, os.PathLike) else json.loads(encode(value))


def name_roles(last_roles: Iterable[Role]) -> dict[Role, str]:
    """Return the name of each role from the taps up to last_roles. A role follows its inputs."""
    names: dict[Role, str] = {}

    def visit(role: Role) -> None:
        if role not in names:
            for outlet in role.inputs:
                visit(outlet.role)
            names[role] = role.name or ""

    for role in last_roles:
        visit(role)
    taken: dict[str, Role] = {}
    for role in names:
        if role.name and (first := taken.setdefault(role.name, role)) is not role:
            raise ValueError(f"two roles are named {role.name}, at {first.call_site} and {role.call_site}: rename one")
    for role in names:
        if not role.name:
            name = base = role.default_name or "after_" + names[role.inputs[0].role]
            count = 1
            while taken.setdefault(name, role) is not role:
                name = f"{base}_{(count := count + 1)}"
            names[role] = name
    return names


def format_file(
    names: Mapping[Role, str], keys: Mapping[Role, Mapping[str, object]], settings: Mapping[str, object], call_site: str
) -> PipelineFile:
    """Return the file, with one line for each role and for the edges into it. settings are the top-level keys."""
    lines = [(f"{_format_key(key)}: {_format(value, key)}", call_site) for key, value in settings.items()]
    lines.append(("graph: |", call_site))
    for role, name in names.items():
        if inputs := [names[each] + (f".{port}" if port else "") for each, port in role.inputs]:
            lines.append((f"  {', '.join(inputs)} -> {name}", role.call_site))
    lines.append(("roles:", call_site))
    for role, name in names.items():
        try:
            lines.append((f"  {_format_key(name)}: {_format(keys[role], '')}", role.call_site))
        except ValueError as error:
            raise ValueError(f"{role.call_site}: {error}") from None
    return PipelineFile("".join(line + "\n" for line, _ in lines), [site for _, site in lines])


def _format(value: object, setting: str) -> str:
    """Return a value as one line of YAML. setting is the key that decides whether weir replaces variables in it."""
    if isinstance(value, Mapping):
        is_decided = setting in _EXPANDED_KEYS or setting in _LITERAL_KEYS
        members = (f"{_format_key(k)}: {_format(item, setting if is_decided else k)}" for k, item in value.items())
        return "{" + ", ".join(members) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(_format(item, setting) for item in value) + "]"
    return _quote(_spell_variables(value, setting)) if isinstance(value, str) else json.dumps(value)


def _spell_variables(text: str, setting: str) -> str:
    parts = text.split(VARIABLE_MARK)
    texts, variables = parts[::2], parts[1::2]
    if len(texts) == len(variables) or any(part.endswith("$") for part in texts[:-1]):
        raise ValueError(f"{setting} cannot contain a part of a variable, or a $ directly before one")
    if setting in _LITERAL_KEYS:
        if variables:
            raise ValueError(f"{setting} cannot contain a variable: pass it in env")
        return text
    if setting not in _EXPANDED_KEYS and "${" in text:
        raise ValueError(f"{setting} cannot contain the text ${{: for a variable, use weir_sdk.variable")
    return "".join(f"${{{part}}}" if i % 2 else part.replace("${", "$${") for i, part in enumerate(parts))


def _format_key(key: str) -> str:
    return key if _PLAIN_KEY.fullmatch(key) else _quote(key)


def _quote(text: str) -> str:
    return _UNPRINTABLE.sub(lambda match: f"\\u{ord(match[0]):04x}", json.dumps(text, ensure_ascii=False))
