"""Reads the requests and writes the responses of `mode: frame`."""

from __future__ import annotations

import io
import json
import os
import stat
import sys
import threading
from _thread import start_new_thread  # Bound before the user's code runs, since gevent replaces it.
from array import array
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cache
from json.encoder import encode_basestring as quote
from time import monotonic, sleep
from typing import Any, BinaryIO, NamedTuple, TypedDict

from ._buffers import Data
from ._codec import Decoder, decode_exactly, decoder_for, encode
from ._sections import SECTION_START, BufferedText, Section, with_types

_STDOUT_PIPE_FD = 3
_READ_BYTES = 1 << 16  # For much more, malloc would map new memory for each read.
# After large buffers, a read takes only this much more. The rest of the next section then needs no copy.
_LOOKAHEAD_BYTES = 1 << 11
# Slices and arrays have megabytes. With the default of 64 KiB, both processes would wake up for each such amount.
_LARGE_PIPE_BYTES = 1 << 20
# glibc returns freed memory to the kernel, so that each batch of arrays would fault its pages in again. Once a block of
# this size was freed, it keeps twice as much. It ignores larger blocks.
_RETAINED_BLOCK_BYTES = 31 << 20
_MAX_VECTORS = 1000  # For readv and writev, which take at most 1024.
# Responses share a write, because a system call costs more than a small function. They are written once they
# represent this much work, and always before the next read.
_MAX_UNWRITTEN_SECONDS = 0.01
# Heartbeats are at least this far apart, so that a tight loop may ask for them.
_HEARTBEAT_SECONDS = 0.02
# A request that has waited for one to two such periods goes back to weir. A pipe normally has 32 ms of work at most.
_GIVE_BACK_SECONDS = 0.1
# internal/worker/frame explains these, in short_form.go and give_back.go.
_SHORT_REQUEST = b" "
_RESUME_LINE = b"-"


class Crash(TypedDict):
    """A call during which a process has died."""

    rows: list[int]  # The first, and the one after the last.
    error: str


class SliceRequest(TypedDict):
    """What a request says about its slice. internal/worker/frame defines and explains these."""

    bytes: int
    first_row: int
    reports_calls: bool
    crashes: list[Crash] | None
    suspects: list[list[int]] | None


class Frame(TypedDict, total=False):
    """A record, as weir sends it, or a request to cancel the call for one."""

    id: int
    attempt: int
    last: bool
    pinned: bool  # The record must not be given back.
    body: str
    path: str  # With `input: path`, instead of the body.
    directory: str  # With `output: files`.
    table: SliceRequest  # With `records: table`, instead of the body.
    key: str
    header: dict[str, str]
    section: Section  # The runner adds this key if the body has buffers.
    is_split: bool  # The runner adds this key if the outputs for a file are lines, and not one file.
    cancel: int
    is_cancelled: bool  # The runner adds this key once it has responded to a cancel. Nothing more may be sent then.


class Block(NamedTuple):
    """Consecutive requests in the short form."""

    first_id: int
    size: int
    unstarted: deque[bytes]  # The caller takes lines from the left, and the watchdog from the right.
    outputs: list[str]  # For the requests just before the current one. The watchdog may take them from the left.
    decode: Decoder


def short_frame(frame_id: int, line: bytes) -> Frame:
    """Return the usual form of a request in the short form."""
    return {"id": frame_id, "attempt": 1, "body": line[1:].decode()}


def to_os_path(text: str) -> str:
    """Return a path from weir, which is UTF-8, in the form that the current locale requires."""
    return os.fsdecode(text.encode())


def _header_of_lines(frame: Frame) -> str:
    """Return the member of a response that gives its output the headers of a file, without the mark of one."""
    return f'"header":{encode({name: text for name, text in frame["header"].items() if name != "weir-record"})},'


def _is_pipe(fd: int) -> bool:
    try:
        return stat.S_ISFIFO(os.fstat(fd).st_mode)
    except OSError:
        return False


@cache
def _enlarge_pipe(fd: int) -> None:
    import fcntl

    with suppress(AttributeError, OSError):  # Only Linux can, and only within the user's quota.
        fcntl.fcntl(fd, fcntl.F_SETPIPE_SZ, _LARGE_PIPE_BYTES)


@cache
def _retain_freed_memory() -> None:
    bytes(_RETAINED_BLOCK_BYTES)  # Its pages are never touched.


def _write_all(fd: int, parts: list[Data]) -> None:
    start = 0
    while start < len(parts):
        vectors = parts[start : start + _MAX_VECTORS]
        count = os.writev(fd, vectors)
        if count == sum(map(len, vectors)):
            start += len(vectors)
            continue
        while count >= len(parts[start]):  # A signal has interrupted the write.
            count -= len(parts[start])
            start += 1
        parts[start] = memoryview(parts[start])[count:]


class Channel:
    """The connection to weir. Creating it gives all other code an empty stdin, and a stdout that goes to the log."""

    def __init__(self, has_stdout_pipe: bool, typed_prefix: str) -> None:
        self._typed_prefix = typed_prefix
        has_stdout_pipe = has_stdout_pipe and _is_pipe(_STDOUT_PIPE_FD)  # A launcher may have closed it.
        self.input_fd = os.dup(0)
        self._output = os.fdopen(os.dup(1), "wb")
        with open(os.devnull) as empty:
            os.dup2(empty.fileno(), 0)
        if has_stdout_pipe and isinstance(sys.stdout, io.TextIOWrapper):
            os.dup2(_STDOUT_PIPE_FD, 1)
            os.close(_STDOUT_PIPE_FD)
            sys.stdout.reconfigure(line_buffering=True, errors="backslashreplace")  # As stderr is configured.
        else:
            os.dup2(2, 1)
            sys.stdout = sys.stderr

        # Each request is one frame or the frames of a batch, with a decoder that is exact for their bodies.
        self.requests: deque[tuple[list[Frame], Decoder]] = deque()
        # Makes the decoder of their bodies. It gets the data with those, or None if some came with an earlier read.
        self.adapt_decoder: Callable[[Decoder, bytes | None], Decoder] | None = None
        self._batch: list[Frame] = []  # The frames of an incomplete batch.
        self.forms_blocks = False  # The function takes nothing but a document.
        self.gives_back = False  # Requests that wait behind a long call go back to weir.
        self.block: Block | None = None  # Takes the place of requests, if the last read had nothing else.
        self.first_output_id = 0  # Of the request for the first of the block's outputs.
        self._last_id = 0
        self._may_give_back = False  # The last read had no pinned request, and nothing was given back since.
        self._is_discarding = False
        self._has_watchdog = False
        self._read_lock = threading.Lock()  # Keeps the watchdog out while the fields above change.
        self._unparsed = bytearray()
        self._section: Section | None = None  # Is being read, or awaits its frame.
        self._scratch = memoryview(bytearray(_READ_BYTES))
        self._slice_input: BinaryIO | None = None
        self._unwritten: list[Any] = []  # Each is text, or a list with the parts of responses that have sections.
        self._writes_sections = False
        self.take_child_messages: Callable[[], str] | None = None  # What child processes have read.
        self.write_at = 0.0  # When the unwritten responses are due.
        self.lock = threading.RLock()  # Serializes writes, since any thread may send a heartbeat.

    def read(self, is_sequential: bool = False) -> bool:
        """Read once, and queue the requests that are then complete. Return False at the end of the input.

        If the caller makes one call at a time, the requests may be queued as a block, and may be given back.
        """
        with self._read_lock:
            self.block, self._may_give_back = None, False
            if self._section and self._section.missing:
                if not self._read_section_data(self._section):
                    return False
            else:
                data = os.read(self.input_fd, _READ_BYTES)
                self._unparsed += data
                if b"\n" not in data:
                    return bool(data)
            previous_id, self._may_give_back = self._last_id, is_sequential and self.gives_back
            has_sections = self._section is not None or SECTION_START in self._unparsed
            if has_sections:
                self._queue_sections()
            if (end := self._unparsed.rfind(b"\n")) >= 0:
                self._queue(self._take_lines(end), is_sequential and self.forms_blocks and not has_sections)
            self._may_give_back &= not self._is_discarding
            if self._may_give_back and not self._has_watchdog and self._last_id > previous_id + 1:
                self._has_watchdog = True
                start_new_thread(self._watch_queue, ())  # Unlike a Thread, it is invisible to the user's code.
        self.write_at = monotonic() + _MAX_UNWRITTEN_SECONDS
        return True

    def _read_section_data(self, section: Section) -> bool:
        lookahead = self._scratch[: _LOOKAHEAD_BYTES if section.size > _READ_BYTES // 2 else _READ_BYTES]
        vectors = section.missing[: -_MAX_VECTORS - 1 : -1]
        count = os.readv(self.input_fd, [*vectors, lookahead] if len(vectors) == len(section.missing) else vectors)
        self._unparsed += lookahead[: section.advance(count)]
        return count > 0

    def _take_lines(self, end: int) -> bytes:
        lines = bytes(self._unparsed[:end])
        del self._unparsed[: end + 1]
        return lines

    def _queue_sections(self) -> None:
        """Queue the requests up to the last frame that follows a section."""
        _enlarge_pipe(self.input_fd)
        _retain_freed_memory()
        unparsed = self._unparsed
        while True:
            if self._section is None:
                if (start := unparsed.find(SECTION_START)) > 0:
                    self._queue(self._take_lines(start - 1), False)
                if start < 0 or (end := unparsed.find(b"\n")) < 0:
                    return
                self._section = Section(self._take_lines(end))
                self._section.fill_from(unparsed)
            if (end := unparsed.find(b"\n")) < 0:  # That is so too while data is missing.
                return
            self._queue(self._take_lines(end), False, self._section)
            self._section = None

    def _queue(self, data: bytes, allows_block: bool, section: Section | None = None) -> None:
        decode: Decoder = decode_exactly if self._batch else decoder_for(data)
        decode_body = self.adapt_decoder(decode, None if self._batch else data) if self.adapt_decoder else decode
        if self._batch or self._typed_prefix.encode() in data:
            decode_body = with_types(self._typed_prefix, decode_body)
        lines = data.split(b"\n")
        # The short form sorts first, so if the greatest line has it, all do.
        if allows_block and not self._is_discarding and max(lines).startswith(_SHORT_REQUEST):
            self.block = Block(self._last_id + 1, len(lines), deque(lines), [], decode_body)
            self._last_id += len(lines)
            return
        for line in lines:
            if line == _RESUME_LINE:
                self._is_discarding = False
                continue
            frame = short_frame(self._last_id + 1, line) if line.startswith(_SHORT_REQUEST) else decode(line.decode())
            self._last_id = frame.get("id", self._last_id)
            if section:
                frame["section"] = section
            if "pinned" in frame:
                self._may_give_back = False
            elif self._is_discarding and "id" in frame:
                continue
            self._batch.append(frame)
            if frame.get("last", True):
                self.requests.append((self._batch, decode_body))
                self._batch = []

    def end_sequential_calls(self) -> None:
        """Give nothing back from now on, and move the rest of the block to requests."""
        with self._read_lock:
            self._may_give_back = False
            if block := self.block:
                first_id = block.first_id + block.size - len(block.unstarted)  # The watchdog has taken all, or none.
                for frame_id, line in enumerate(block.unstarted, first_id):
                    self.requests.append(([short_frame(frame_id, line)], block.decode))

    def _watch_queue(self) -> None:
        """Give back the requests that wait behind a long call. This runs in its own thread until the process ends."""
        while True:
            last_id = self._last_id
            sleep(_GIVE_BACK_SECONDS)
            if self._read_lock.acquire(blocking=False):  # Otherwise the process is waiting for input.
                with suppress(OSError, ValueError):  # The main thread finds out itself that the output is closed.
                    if self._may_give_back and last_id == self._last_id:
                        self._give_back()
                self._read_lock.release()

    def _give_back(self) -> None:
        first_id, unstarted = self._last_id + 1, self.block.unstarted if self.block else self.requests
        with suppress(IndexError):  # Each pop is atomic, so either this thread or the caller gets a request.
            while True:
                unstarted.pop()
                first_id -= 1
        self._may_give_back, self._is_discarding = False, True
        with self.lock:  # The results of earlier calls must not wait for the long one either.
            if self.block and (bodies := self.block.outputs.copy()):
                next_id = self.first_output_id = self.first_output_id + len(bodies)
                del self.block.outputs[: len(bodies)]
                self.write_at = float("inf")  # Without the report, weir would take these for a sign of quick calls.
                self.complete_before(next_id, bodies)
            self.report("returned", **{"from": first_id})

    def read_slice(self) -> tuple[Frame, bytes] | None:
        """Return a request and the slice that follows it, or None at the end of the input. This replaces read."""
        if self._slice_input is None:
            self._slice_input = os.fdopen(self.input_fd, "rb")
            _enlarge_pipe(self.input_fd)
            _enlarge_pipe(self._output.fileno())
            _retain_freed_memory()
        line = self._slice_input.readline()
        if not line.endswith(b"\n"):
            return None
        frame: Frame = json.loads(line)
        data = self._slice_input.read(frame["table"]["bytes"])
        return (frame, data) if len(data) == frame["table"]["bytes"] else None

    def send_result(self, frame: Frame, file: bytes, sources: Sequence[int]) -> None:
        """Send a Parquet file of results for a slice, and the index of the input row for each of its rows."""
        with self.lock:
            self.report("result", id=frame["id"], bytes=len(file), sources=len(sources))
            self._output.write(file)
            self._output.write(array("i", sources))

    def complete(self, frame: Frame, body: str) -> None:
        """Ack a record, with its last output."""
        header = _header_of_lines(frame) if "is_split" in frame else ""
        self._send(f'{{"id":{frame["id"]},{header}"body":{quote(body)},"done":true}}\n', body)

    def send_output(self, frame: Frame, body: str) -> None:
        """Send an output that is not the last of its record."""
        header = _header_of_lines(frame) if "is_split" in frame else ""
        self._send(f'{{"id":{frame["id"]},{header}"body":{quote(body)}}}\n', body)

    def _send(self, line: str, body: str) -> None:
        if type(body) is not BufferedText:
            self._unwritten.append(line)
        else:
            self._queue_parts([body.table_line(), *body.data, line.encode()])
            if body.has_views():  # The next call may reuse the array.
                self.flush()
        if monotonic() >= self.write_at:
            self.flush()

    def complete_batch(self, frames: list[Frame], bodies: list[str]) -> None:
        """Ack each record with its only output, and write all responses."""
        parts: list[Data] = []
        next_id, has_sections = None, False
        for frame, body in zip(frames, bodies):
            if type(body) is BufferedText:
                parts += body.table_line(), *body.data
                has_sections = True
            if frame["id"] == next_id:
                parts.append(f"+{body}\n".encode())
            else:
                parts.append(f'{{"id":{frame["id"]},"body":{quote(body)},"done":true}}\n'.encode())
            next_id = frame["id"] + 1
        if has_sections:
            self._queue_parts(parts)
        else:
            self._unwritten.append(b"".join(parts).decode())
        self.flush()

    def _queue_parts(self, parts: list[Data]) -> None:
        _enlarge_pipe(self._output.fileno())
        self._writes_sections = True
        self._unwritten.append(parts)

    def complete_before(self, next_id: int, bodies: list[str]) -> None:
        """Ack the records just before an ID, each with its only output, and empty the list."""
        with self.lock:
            if bodies:
                bodies[0] = f'{{"id":{next_id - len(bodies)},"body":{quote(bodies[0])},"done":true}}'
                self._unwritten.append("\n+".join(bodies) + "\n")  # The others have the short form.
                bodies.clear()
                if monotonic() >= self.write_at:
                    self.flush()

    def respond(self, frame: Frame, **fields: str | bool) -> None:
        """Send a response with the given fields."""
        self._unwritten.append(encode({"id": frame["id"], **fields}) + "\n")
        if monotonic() >= self.write_at:
            self.flush()

    def report(self, event: str, **fields: object) -> None:
        """Send a message about the runner itself, immediately."""
        self.queue_report(event, **fields)
        self.flush()

    def queue_report(self, event: str, **fields: object) -> None:
        """Add a message to the next write. A forked child never writes, so it may call this too."""
        self._unwritten.append(encode({"runner": event, **fields}) + "\n")

    def flush(self) -> None:
        """Write all responses so far."""
        with self.lock:
            count = len(self._unwritten)  # Responses are appended without the lock.
            unwritten = self._unwritten[:count]
            del self._unwritten[:count]
            if self.take_child_messages and (messages := self.take_child_messages()):
                unwritten.insert(0, messages)
            if self._writes_sections:
                parts = [part for item in unwritten for part in ([item.encode()] if type(item) is str else item)]
                _write_all(self._output.fileno(), parts)
            else:
                self._output.write("".join(unwritten).encode())
                self._output.flush()
            self.write_at = monotonic() + _MAX_UNWRITTEN_SECONDS


class Heartbeat:
    """Restarts the deadline of a record, but only within `with`: weir rejects a heartbeat for a completed one."""

    def __init__(self, channel: Channel, frame: Frame) -> None:
        self._channel = channel
        self._frame = frame
        self.due_at = monotonic() + _HEARTBEAT_SECONDS
        self._is_stopped = False

    def send(self) -> None:
        """Send a heartbeat, unless the last one is very recent."""
        if monotonic() < self.due_at:
            return
        with self._channel.lock:
            if not self._is_stopped and "is_cancelled" not in self._frame:
                self.due_at = monotonic() + _HEARTBEAT_SECONDS
                self._channel.respond(self._frame)
                self._channel.flush()

    def __enter__(self) -> Heartbeat:
        return self

    def __exit__(self, *_exception: object) -> None:
        with self._channel.lock:
            self._is_stopped = True
