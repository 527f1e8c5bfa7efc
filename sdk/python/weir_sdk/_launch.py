"""Prepares one run of a graph: finds its functions, and builds the file, the command and the environment of weir."""

from __future__ import annotations

import json
import os
import re
import sys
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from typing import Any

from ._executable import find_weir
from ._failures import EXCEPTIONS_VARIABLE
from ._graph import VARIABLE_MARK, PipelineFile, Role, copy_setting, find_call_site, format_file, name_roles
from ._imports import ARGV_VARIABLE, SCRIPT_VARIABLE
from ._opened_files import INPUT_LIST_VARIABLE, listing_opened_files
from ._source import FunctionPickler, Source, locate

# These keywords are top-level keys of the file. All others are flags.
FILE_KEYWORDS = frozenset(["pipeline", "project", "record_max", "files", "edges", "schedule", "zone", "tests"])
# The caller reads what weir prints, and so depends on these flags.
_RESERVED_FLAGS = frozenset("json dry log_format help caller_fd stdin_sections stdout_sections typed_prefix".split())
# Starts the string for a typed value, on stdin and on stdout. See docbuffer.NewPipeMarker.
TYPED_PREFIX = "weir-typed:" + os.urandom(8).hex()
# Longer arguments of a script, as after a large wildcard, do not reach its workers. Linux limits a variable to 128 KiB.
_MAX_ARGV_BYTES = 32 << 10
# The credentials of docs/reference/what-counts-as-an-edit.md.
_CREDENTIAL_NAME = re.compile(
    r"(token|secret|password|authorization|cookie|credentials|signature"
    r"|(api|access|secret|private|license|subscription)[-_]?key)$",
    re.IGNORECASE,
)
# A parameter of a URL or of a connection string, whose value is no variable.
_PARAMETER = re.compile(r"([\w-]+)=[^\s&\0]+(?![^\s&])")
_URL_PASSWORD = re.compile(r"[\w+]+://[^/@:]*:[^/@\0]+@")


def reject_unguarded_script() -> None:
    """Raise an error if a worker is importing the caller. weir does not restart a process after an ImportError."""
    is_importing = getattr(sys.modules.get("_weir_runner._imports"), "open_imports", None)
    if is_importing or os.environ.get("WEIR_PIPELINE", "").startswith("weir-sdk-map"):
        raise ImportError('weir_sdk cannot start a run in its own workers: call it under if __name__ == "__main__":')


class Launch:
    """A run that has not started. options are the keywords of the user's call.

    sources has the functions that the caller has located itself. Their directory replaces the current one.
    """

    def __init__(
        self, sinks: Sequence[Role], options: Mapping[str, object], sources: Mapping[Role, Source] | None = None
    ) -> None:
        reject_unguarded_script()
        self.call_site = find_call_site()
        given = {key: value for key, value in copy_setting(options).items() if value is not None}
        self.flags = {key: value for key, value in given.items() if key not in FILE_KEYWORDS}
        if VARIABLE_MARK[1:] in json.dumps(self.flags):
            raise TypeError(f"{self.call_site}: the flags of a run cannot contain a variable: pass its value")
        if reserved := _RESERVED_FLAGS.intersection(self.flags):
            raise TypeError(f"a run from Python does not take {', '.join(sorted(reserved))}")
        self.settings = {"pipeline": "python", **{k.replace("_", "-"): given[k] for k in given if k in FILE_KEYWORDS}}
        self.names = name_roles(sinks)
        self.keys = {role: dict(role.keys) for role in self.names}
        self.is_remote = bool(self.flags.get("on") or self.flags.get("join"))
        self.directory = next(iter(sources.values())).directory if sources else os.path.realpath(os.curdir)
        self.sources = dict(sources or {})
        for role in self.names:
            if role.function is not None:
                self.sources[role] = self.sources.get(role) or self._locate(role, role.function)
                self.keys[role] = {"function": self.sources[role].reference, **role.keys}
        # Variables such as WEIR_LIMIT would set flags.
        self.environment = {k: v for k, v in os.environ.items() if not k.startswith("WEIR_") or k == "WEIR_SECRET"}
        self.input_list = ""  # the file that names what the caller opens during the run

    def _locate(self, role: Role, function: Callable[..., object]) -> Source:
        source = locate(function, None, self.is_remote, FunctionPickler(None, False, hides_location=True))
        if source.directory != self.directory:
            problem = f"other machines cannot get {source.reference}, which is outside the current directory"
            raise ValueError(f"{role.call_site}: {problem}: run the script in {source.directory}")
        return source

    def format_for_saving(self) -> str:
        """Return the file without anything that holds only for this process."""
        for role, name in self.names.items():
            if role in self.sources and self.sources[role].module_text:
                raise ValueError(f"{role.call_site}: a file cannot name the function of {name}: define it with def")
            if role.items is not None:
                raise ValueError(f"{role.call_site}: a file cannot hold an iterable: read a path, or {{'stdin': True}}")
            if key := _find_credential(role.keys, ""):
                raise ValueError(f"{role.call_site}: {key} has a credential: pass it as weir_sdk.variable(NAME)")
        return format_file(self.names, self.keys, self.settings, self.call_site).text

    def report_exceptions(self) -> None:
        """Make the workers describe each exception as JSON too."""
        for role in self.sources:
            self._pass_variable(role, EXCEPTIONS_VARIABLE, "1")

    def _pass_variable(self, role: Role, name: str, value: str) -> None:
        self.environment[name] = value
        if isinstance(env := self.keys[role].get("env", {}), dict):  # weir rejects any other.
            self.keys[role]["env"] = {**env, name: VARIABLE_MARK + name + VARIABLE_MARK}

    def _format_for_running(self) -> PipelineFile:
        uses_own_python = not self.is_remote and "project" not in self.settings
        if uses_own_python:
            self.environment["PYTHONPATH"] = os.pathsep.join(os.path.abspath(path) for path in sys.path)
        self.environment[SCRIPT_VARIABLE] = os.path.abspath(getattr(sys.modules["__main__"], "__file__", None) or "")
        argv = json.dumps(sys.argv[1:])
        for role in self.sources:
            if uses_own_python:
                self.keys[role].setdefault("interpreter", sys.executable)
            if len(argv) <= _MAX_ARGV_BYTES:
                self._pass_variable(role, ARGV_VARIABLE, argv)  # A module may read the arguments when it is imported.
        return format_file(self.names, self.keys, self.settings, self.call_site)

    def start(self, *own_flags: str, stop_seconds: float | None) -> Generator[bytes, None, None]:
        """Return a generator that runs weir, and yields its output. See _process.run_weir."""
        from ._process import run_weir  # Workers import this package too, and do not need it.

        iterables = [role.items for role in self.names if role.items is not None]
        if len(iterables) > 1:
            raise ValueError("a pipeline can read only one iterable: chain them, or read files")
        for role in self.names:
            role.claim_items()
        if iterables and not isinstance(iterables[0], Lines):
            own_flags += ("--stdin-sections",)
        command = [find_weir(), "run", *own_flags, f"--typed-prefix={TYPED_PREFIX}", *_format_flags(self.flags)]
        file = self._format_for_running()
        if self.input_list:
            self.environment[INPUT_LIST_VARIABLE] = self.input_list

        def run() -> Generator[bytes, None, None]:
            with ExitStack() as cleanup:
                for source in self.sources.values():
                    cleanup.enter_context(source.written())
                if self.input_list:
                    cleanup.enter_context(listing_opened_files(self.input_list, self.directory))
                lines = _encode_items(iterables[0]) if iterables else None
                yield from run_weir(command, file, self.directory, self.environment, lines, stop_seconds)

        return run()


class Lines(Iterable[str]):
    """Items that are JSON already."""

    def __init__(self, lines: Callable[[], Iterator[str]]) -> None:
        self._lines = lines

    def __iter__(self) -> Iterator[str]:
        return self._lines()


def _encode_items(items: Iterable[Any]) -> Iterator[bytes]:
    """Return the line for each item, with its newline and after any section."""
    if isinstance(items, Lines):
        return (f"{line}\n".encode() for line in items)
    from ._codec import as_row
    from ._sections import MAX_DOCUMENT_BYTES, BufferedText, attach_collected, make_result_encoder

    encode = make_result_encoder(TYPED_PREFIX)

    def to_line(item: object) -> bytes:
        text = ""
        try:
            text = encode(as_row(item))
        finally:
            text = attach_collected(text)
        if type(text) is not BufferedText:
            return f"{text}\n".encode()
        if text.size > MAX_DOCUMENT_BYTES:
            raise ValueError(f"an item has more than {MAX_DOCUMENT_BYTES >> 20} MiB of bytes and arrays: divide it")
        return b"".join([text.table_line(), *text.data, text.encode(), b"\n"])

    return map(to_line, items)


def _format_flags(flags: Mapping[str, Any]) -> Iterator[str]:
    for key, value in flags.items():
        if isinstance(value, dict) and key == "set":
            value = [f"{name}={text}" for name, text in value.items()]
        elif isinstance(value, list) and key in ("on", "replay_dead"):
            value = ",".join(value) or False
        for each in value if isinstance(value, list) else [value]:
            if each is not False:
                text = "" if each is True else "=" + (each if isinstance(each, str) else json.dumps(each))
                yield "--" + key.replace("_", "-") + text


def _find_credential(value: object, key: str) -> str:
    """Return a key whose value is a credential that does not come from a variable, or ""."""
    if isinstance(value, dict):
        return next(filter(None, (_find_credential(item, name) for name, item in value.items())), "")
    if isinstance(value, list):
        return next(filter(None, (_find_credential(item, key) for item in value)), "")
    if not isinstance(value, str):
        return ""
    is_named_so = _CREDENTIAL_NAME.search(key) and value and VARIABLE_MARK not in value
    has_parameter = any(map(_CREDENTIAL_NAME.search, _PARAMETER.findall(value)))
    return key if is_named_so or has_parameter or _URL_PASSWORD.match(value) else ""
