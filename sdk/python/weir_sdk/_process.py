"""Runs one weir process: writes its input, relays its messages, and makes sure that it ends."""

from __future__ import annotations

import json
import os
import re
import selectors
import subprocess
import sys
from collections.abc import Generator, Iterator
from contextlib import ExitStack, suppress
from typing import IO, BinaryIO
from weakref import WeakSet

from ._graph import PipelineFile
from ._progress import REFRESH_SECONDS, Progress
from ._run_errors import split_exception
from .errors import RunFailed

_CHUNK_BYTES = 1 << 16
_EXIT_USAGE = 2
_FLAG = re.compile(r"--([a-z][a-z-]*)")
# The time that weir gets to end its workers, before it is killed.
_EXIT_SECONDS = 2
# Of the messages before a failure, so many are part of its error.
_MAX_KEPT_MESSAGES = 20
# weir's name for a place in a pipeline file that it has read from a pipe.
_FILE_POSITION = re.compile(r"\(pipe\):(\d+)(?::\d+)?")
# weir's notices about --from-start, which map passes by itself.
_NEEDLESS_NOTICE = re.compile(r"reading all input again|--from-start repeats the calls|the last run was stopped")
# weir's advice, in the terms of Python.
_ADVICE = {
    "raise deadline if it is slow": "if it is slow, pass a longer one, as in deadline='10m'",
    "write ${HOME}": "use os.path.expanduser",
    "raise record-max": "pass a larger limit, as in record_max='64MiB'",
}
_MAP_ADVICE = {"--keep map": "keep=True", "--forget map": "forget=True"}
# The pipes whose end weir must notice.
_watched_pipes: WeakSet[IO[bytes]] = WeakSet()


def _release_watched_pipes() -> None:
    """Keep a forked child, such as a worker of a DataLoader, from holding those pipes open."""
    for pipe in _watched_pipes:
        if not pipe.closed:
            with open(os.devnull, "wb") as null:
                os.dup2(null.fileno(), pipe.fileno(), inheritable=False)


os.register_at_fork(after_in_child=_release_watched_pipes)


def reword(message: str, is_map: bool) -> str:
    """Return a message of weir with advice that suits its caller."""
    for advice, replacement in {**_ADVICE, **(_MAP_ADVICE if is_map else {})}.items():
        message = message.replace(advice, replacement)
    return message


def run_weir(
    command: list[str],
    file: PipelineFile,
    directory: str,
    environment: dict[str, str],
    lines: Iterator[bytes] | None,
    stop_seconds: float | None,
) -> Generator[bytes, None, None]:
    """Yield the stdout of weir in chunks, and raise RunFailed if it fails. lines become its stdin.

    Any exception, such as KeyboardInterrupt or the closing of this generator, stops the run. The calls in progress
    then get stop_seconds. With None, they get as long as weir allows, or until another interrupt.
    """
    with ExitStack() as cleanup:
        # A byte on the second pipe makes weir drain. It exits once that is closed, even by a kill of this process.
        (file_reader, file_writer), (caller_reader, caller_writer) = _open_pipe(cleanup), _open_pipe(cleanup)
        with file_reader, caller_reader:
            file_fd, caller_fd = file_reader.fileno(), caller_reader.fileno()
            process = subprocess.Popen(
                [*command, "--log-format=json", f"--caller-fd={caller_fd}", f"/dev/fd/{file_fd}"],
                bufsize=0,
                stdin=subprocess.DEVNULL if lines is None else subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                pass_fds=[file_fd, caller_fd],
                cwd=directory,  # The paths of a file on a pipe are relative to it.
                env=environment,
            )
        _watched_pipes.update(filter(None, [caller_writer, process.stdin]))
        progress = Progress(process.pid)
        cleanup.callback(progress.close)
        cleanup.callback(_stop, process, caller_writer, stop_seconds)
        with suppress(BrokenPipeError), file_writer:  # weir's exit will explain it.
            file_writer.write(file.text.encode())
        messages = _Messages(file, progress)
        yield from _exchange(process, lines, messages, progress)
        if process.wait() != 0:
            raise messages.to_error(process.returncode)


def _open_pipe(cleanup: ExitStack) -> tuple[BinaryIO, BinaryIO]:
    read_end, write_end = os.pipe()
    return cleanup.enter_context(open(read_end, "rb")), cleanup.enter_context(open(write_end, "wb"))


def _stop(process: subprocess.Popen[bytes], caller_pipe: BinaryIO, stop_seconds: float | None) -> None:
    """End weir. A signal would be its second after Ctrl-C, which has reached it too, and would cut its calls short."""
    stdin, process.stdin = process.stdin, None  # It stays open, or weir would take the input for complete.
    try:
        with suppress(BrokenPipeError):
            os.write(caller_pipe.fileno(), b"\n")
        with suppress(subprocess.TimeoutExpired):
            process.communicate(timeout=stop_seconds)
    finally:
        caller_pipe.close()
        with suppress(subprocess.TimeoutExpired):
            process.wait(_EXIT_SECONDS)
        process.kill()
        process.stdin = stdin
        with process:  # closes the pipes, and waits
            pass


def _exchange(
    process: subprocess.Popen[bytes], lines: Iterator[bytes] | None, messages: _Messages, progress: Progress
) -> Iterator[bytes]:
    """Write and read in the caller's thread. weir's backpressure bounds how far the lines run ahead."""
    stdin, stdout, stderr = process.stdin, process.stdout, process.stderr
    assert stdout and stderr
    unwritten = memoryview(b"")
    with selectors.DefaultSelector() as selector:
        selector.register(stdout, selectors.EVENT_READ)
        selector.register(stderr, selectors.EVENT_READ)
        if stdin:
            os.set_blocking(stdin.fileno(), False)
            selector.register(stdin, selectors.EVENT_WRITE)
        while selector.get_map():
            progress.show()
            for key, _ in selector.select(REFRESH_SECONDS):
                if stdin and lines and key.fileobj is stdin:
                    if not unwritten and (line := next(lines, None)) is not None:
                        unwritten = memoryview(line)
                    if unwritten:
                        with suppress(BrokenPipeError):  # weir's exit will explain it.
                            unwritten = unwritten[stdin.write(unwritten) or 0 :]
                            continue
                    selector.unregister(stdin)
                    stdin.close()
                elif not (chunk := os.read(key.fd, _CHUNK_BYTES)):
                    selector.unregister(key.fileobj)
                elif key.fileobj is stdout:
                    progress.hide()  # The caller may print.
                    yield chunk
                else:
                    messages.relay(chunk)
    messages.relay(b"\n")


class _Messages:
    """Prints weir's log as text, except for the reason of a failure, which belongs in the exception."""

    def __init__(self, file: PipelineFile, progress: Progress) -> None:
        self._call_sites, self._progress = file.call_sites, progress
        self._is_map = file.text.startswith('pipeline: "weir-sdk-map"')
        self._partial_line = b""
        self._reasons: list[str] = []
        self._exception: BaseException | None = None

    def relay(self, chunk: bytes) -> None:
        *lines, self._partial_line = (self._partial_line + chunk).split(b"\n")
        for line in filter(None, lines):
            entry = _parse_entry(line.decode(errors="replace"))
            if "line" in entry and "role" in entry:  # A worker has printed it.
                self._print(f"{entry['role']}: {entry['line']}")
                continue
            fields = [f"{key}={value}" for key, value in entry.items() if key not in ("time", "level", "msg", "exit")]
            text, exception = split_exception(" ".join([entry["msg"], *fields]))
            text = reword(_FILE_POSITION.sub(self._to_call_site, text), self._is_map)
            if self._is_map and _NEEDLESS_NOTICE.match(text):
                continue
            self._reasons = [*self._reasons[1 - _MAX_KEPT_MESSAGES :], text]
            self._exception = exception or self._exception
            if "exit" not in entry:
                self._print("weir: " + text)

    def _to_call_site(self, position: re.Match[str]) -> str:
        return self._call_sites[min(int(position[1]), len(self._call_sites)) - 1]

    def _print(self, text: str) -> None:
        self._progress.hide()
        print(text, file=sys.stderr)

    def to_error(self, exit_code: int) -> RunFailed:
        reasons = [text for text in self._reasons if text != "weir run has failed"]
        if exit_code == _EXIT_USAGE and reasons:  # weir has rejected a flag, which the user has given as a keyword.
            reason = reasons[0].partition("\n")[0].replace("unknown flag", "unknown keyword")
            reason = _FLAG.sub(lambda flag: flag[1].replace("-", "_"), reason)
            reasons = [f"{self._call_sites[0]}: {reason}"]
        error = RunFailed(f"weir run exited with code {exit_code}: " + "\n".join(reasons), exit_code)
        error.__cause__ = self._exception
        return error


def _parse_entry(line: str) -> dict[str, str]:
    with suppress(ValueError):
        if isinstance(entry := json.loads(line), dict) and isinstance(entry.get("msg"), str):
            return entry
    return {"msg": line.removeprefix("weir: ")}  # Such as the words of ssh.
