"""Calls the user's function for a record or a batch, and responds with its results.

A record gets no output until all of its calls have succeeded, so that weir can retry it, or split it into lines. Only
outputs that are too large to wait in memory are sent earlier.
"""

from __future__ import annotations

import inspect
import os
import re
import types
from collections.abc import AsyncIterator, Callable, Coroutine, Generator, Iterator
from importlib import import_module
from itertools import count
from time import monotonic
from typing import Any, NamedTuple

from ._buffers import is_same, rows_of
from ._codec import Decoder, UnknownType, as_row, bytes_decoder, decode_lines, frame_hint, to_list
from ._failures import format_error, has_class_name, is_bug
from ._frames import Block, Channel, Frame, Heartbeat, short_frame, to_os_path
from ._loader import Target
from ._sections import MAX_DOCUMENT_BYTES, BufferedText, attach_collected, collected, join_lines, make_result_encoder
from ._settings import Settings
from .worker import BadDocument, Context

# The outputs of a block are joined into records of about this length, whose frames fit any record-max.
_BLOCK_CHARS = 1 << 14
# Such a record also ends once it has this much data in buffers.
_BLOCK_BUFFER_BYTES = 1 << 20
# The outputs of a record wait until it is complete, or until they have this size. Then they flow in small steps.
_MAX_HELD_BYTES = 64 << 20
_FLOWING_BYTES = 1 << 20
# The results for a batch wait in memory, so an endless generator must fail. No batch has so many lines.
_MAX_BATCH_RESULTS = 1 << 20
# weir rejects a line that is longer than this many times record-max.
_MAX_LINE_FACTOR = 3
_MAX_BYTES_PER_CHAR = 4

# An output is the JSON of a result, or one of these two.
_NOTHING = ""
_DROPPED = " "
# With the setting aligns_results, these mark the lines of a block's response.
_NO_RESULT = "="
_DROPPED_RESULT = "!"
_FURTHER_RESULT = "+"

_ONE_FILE_ERROR = (
    f"the results for a file have more than {_MAX_HELD_BYTES >> 20} MiB, and a later role needs them as one file: "
    "write it with output: files"
)


class Call(NamedTuple):
    """A request that is not complete."""

    frame: Frame  # For a batch, the first.
    coroutine: Coroutine[object, None, None]


class Batch(NamedTuple):
    """A batch that is ready for its call."""

    frames: list[Frame]  # Those with a document.
    documents: list[Any]
    argument: object  # What the function gets, or the exception that has prevented making it.
    skipped: list[tuple[Frame, BadDocument | None]]  # The other frames, each with its error unless it is blank.
    decode: Decoder


@types.coroutine
def require_event_loop() -> Generator[None, None, None]:
    """Suspend the caller once. The runner resumes it in an event loop, which it starts if there is none."""
    yield


def run_until_suspended(coroutine: Coroutine[object, None, None]) -> bool:
    """Run a coroutine, and report whether it has finished."""
    for _ in coroutine.__await__():
        return False
    return True


class _Backlog:
    """The outputs of a record that wait for its end. Once they are too large, all but the last are sent."""

    def __init__(
        self, channel: Channel, frame: Frame, splits_files: bool, is_block: bool = False, is_aligned: bool = False
    ) -> None:
        self._channel, self._frame, self._is_block, self._is_aligned = channel, frame, is_block, is_aligned
        self._splits_files = splits_files
        self.outputs: list[str] = []  # Of the calls that have ended.
        self._free_bytes = _MAX_HELD_BYTES

    def add(self, outputs: list[str]) -> None:
        """Add the remaining outputs of a call that has ended."""
        if self._is_block and len(outputs) == 1 and type(output := outputs[0]) is BufferedText:
            output.copy_views()  # The next call may reuse the array.
            self.count_last(outputs)
        self.outputs += _align(outputs) if self._is_aligned else outputs

    def count_last(self, current: list[str]) -> None:
        """Count the last of the outputs that the current call has so far, and remove those that are then sent."""
        last = current[-1]
        self._free_bytes -= len(last) + 1 + (last.size if type(last) is BufferedText else 0)
        if self._free_bytes >= 0:
            return
        self._free_bytes = _FLOWING_BYTES
        if not (results := _results_among(current)):
            current[:] = sorted(current)[-2:]  # Any number of them means the same as these two.
            return
        # The result that stays is marked already, which suits _align: that never marks the first.
        *earlier, last = _align(results) if self._is_aligned else results
        bodies, current[:] = _results_among(self.outputs) + earlier, [last]
        self.outputs.clear()
        if bodies and _is_file(self._frame):
            if not self._splits_files:
                raise BadDocument(_ONE_FILE_ERROR)
            self._frame["is_split"] = True
        if "is_cancelled" not in self._frame:
            for body in _join_into_blocks(bodies) if self._is_block and bodies else bodies:
                self._channel.send_output(self._frame, body)
            self._channel.flush()


class Caller:
    """Handles the requests of one process. Its coroutines suspend only if the function is async."""

    def __init__(self, target: Target, channel: Channel, settings: Settings) -> None:
        self._target = target
        self._channel = channel
        self._settings = settings
        self._always_fitting_chars = settings["record_max"] // _MAX_BYTES_PER_CHAR
        self._merges_changes = settings["merges"]
        self._splits_files = settings["splits_files"]
        self.encode_result: Callable[[object], str] = make_result_encoder(settings["typed_prefix"])

    def begin(self, frames: list[Frame], decode: Decoder) -> Coroutine[object, None, None] | None:
        """Start a request, and return what is left to do.

        The most frequent case, a dict for one document, needs no coroutine, which costs more than a small function.
        """
        frame = frames[0]
        if "last" in frame or "header" in frame or "section" in frame or self._target.takes_context:
            return self.handle(frames, decode)
        try:
            document = decode(frame["body"])
        except (KeyError, ValueError, RecursionError):
            return self.handle(frames, decode)
        try:
            result = self._target.function(document)
            if type(result) is not dict:
                return self._finish_call(frame, result, document, decode)
            self._channel.complete(frame, self._encode(result))
        except BaseException as error:
            self._fail(frames, error)
        return None

    def handle_block(self, block: Block) -> Call | None:
        """Do what begin does for each request of a block that is not given back. Return a call that suspends."""
        channel, function, encode = self._channel, self._target.function, self._encode
        take_line, decode = block.unstarted.popleft, bytes_decoder(block.decode)
        outputs = block.outputs
        for frame_id in count(block.first_id):
            try:
                line = take_line()
                document = decode(line)
            except IndexError:
                break
            except (ValueError, RecursionError):
                rest = self.handle([frame := short_frame(frame_id, line)], block.decode)
            else:
                try:
                    result = function(document)
                    if type(result) is dict:
                        if type(output := encode(result)) is not str:
                            channel.complete_before(frame_id, outputs)
                            channel.complete({"id": frame_id}, output)
                            continue
                        if not outputs:
                            channel.first_output_id = frame_id
                        outputs.append(output)
                        if monotonic() >= channel.write_at:
                            channel.complete_before(frame_id + 1, outputs)
                        continue
                except BaseException as error:
                    channel.complete_before(frame_id, outputs)
                    self._fail([short_frame(frame_id, line)], error)
                    continue
                rest = self._finish_call(frame := short_frame(frame_id, line), result, document, block.decode)
            channel.complete_before(frame_id, outputs)
            if not run_until_suspended(rest):
                return Call(frame, rest)
        channel.complete_before(frame_id, outputs)
        return None

    async def _finish_call(self, frame: Frame, result: object, document: object, decode: Decoder) -> None:
        try:
            backlog = _Backlog(self._channel, frame, self._splits_files)
            with Heartbeat(self._channel, frame) as heartbeat:
                outputs = await self._collect_outputs(result, heartbeat, backlog)
            if self._merges_changes and outputs == [_NOTHING]:
                outputs = [self._to_output(changes_of(document, decode(frame["body"])))]
            self._complete(frame, outputs, 1)
        except BaseException as error:
            self._fail([frame], error)

    async def handle(self, frames: list[Frame], decode: Decoder) -> None:
        """Complete or fail each frame of a request."""
        frame = frames[0]
        if "last" in frame:
            return await self.handle_batch(self.assemble(frames, decode))
        try:
            is_aligned = self._settings["aligns_results"] and _is_block(frame)

            def parse() -> list[object]:
                return self._parse(frame, decode, is_aligned)

            documents = parse()
            self._complete(frame, await self._call_each(frame, documents, is_aligned, parse), len(documents))
        except BaseException as error:
            self._fail(frames, error)

    def _parse(self, frame: Frame, decode: Decoder, is_one_array: bool = False) -> list[object]:
        documents = _parse_valid_lines(frame["body"], decode) if is_one_array else _parse_record(frame, decode)
        if "section" in frame:
            try:  # A merge may need the arrays as they were before the call.
                frame["section"].restore(documents, frame.get("body", ""), keeps_data=self._merges_changes)
            except (TypeError, ValueError) as error:
                raise BadDocument(f"the document cannot be decoded: {error}") from None
        return documents

    async def _call_each(
        self, frame: Frame, documents: list[object], is_aligned: bool, parse_again: Callable[[], list[object]]
    ) -> list[str]:
        if len(documents) > 1 and self._settings["one_call"]:
            raise BadDocument("the record has several documents, and idempotent: false allows only one call for it")
        backlog = _Backlog(self._channel, frame, self._splits_files, len(documents) > 1, is_aligned)
        function, outputs = self._target.function, backlog.outputs
        originals: list[object] = []
        with Heartbeat(self._channel, frame) as heartbeat:
            further: list[object] = [to_os_path(frame["directory"])] if "directory" in frame else []
            if self._target.takes_context:
                further.append(context_of(frame, heartbeat))
            for index, document in enumerate(documents):
                result = function(document, *further) if further else function(document)
                if type(result) is dict:
                    if type(output := self._encode(result)) is str:
                        outputs.append(output)
                    else:
                        backlog.add([output])
                elif result is not None or self._merges_changes:
                    own = [_NOTHING] if result is None else await self._collect_outputs(result, heartbeat, backlog)
                    if self._merges_changes and own == [_NOTHING]:
                        originals = originals or parse_again()
                        own = [self._to_output(changes_of(document, originals[index], "section" in frame))]
                    backlog.add(own)
                    if "is_cancelled" in frame:
                        break
                elif is_aligned:
                    outputs.append(_NO_RESULT)
                if monotonic() >= heartbeat.due_at:  # A call of send would cost as much as a small function.
                    heartbeat.send()
        return outputs

    def assemble(self, received: list[Frame], decode: Decoder) -> Batch:
        """Decode the frames of a batch. This sends nothing, so it may run during the call for an earlier batch."""
        frames, documents, library = [], [], self._settings["batch_input"]
        skipped: list[tuple[Frame, BadDocument | None]] = []
        for frame in received:
            try:
                parsed = self._parse(frame, decode)
                if len(parsed) > 1:
                    raise BadDocument("the record has several documents, but is one item of a batch")
                if library and parsed and type(parsed[0]) is not dict:
                    raise BadDocument(f"with input: {library}, each document must be an object")
            except BadDocument as error:
                skipped.append((frame, error))
                continue
            if parsed:
                frames.append(frame)
                documents += parsed
            else:
                skipped.append((frame, None))
        try:  # The function may change its list.
            argument = _batch_frames().to_frame(library, documents) if library else documents.copy()
        except Exception as error:
            argument = error
        return Batch(frames, documents, argument, skipped, decode)

    async def handle_batch(self, batch: Batch) -> None:
        """Complete or fail each frame of a batch."""
        frames = batch.frames
        for frame, problem in batch.skipped:
            if problem:
                self._fail([frame], problem)
            else:
                self._complete(frame, [], 0)
        if not frames:
            return
        try:
            if isinstance(batch.argument, Exception):
                raise batch.argument
            outputs = await self._call_batch(batch)
            if self._merges_changes and _NOTHING in outputs:
                self._add_changes(batch, outputs)
        except BaseException as error:
            return self._fail(frames, error)
        if all(map(str.strip, outputs)):
            return self._channel.complete_batch(frames, outputs)
        for frame, output in zip(frames, outputs):
            self._complete(frame, [output], 1)

    def _add_changes(self, batch: Batch, outputs: list[str]) -> None:
        """Replace each missing output with what the function has changed in its argument."""
        library = self._settings["batch_input"]
        documents = self._split_frame(batch, batch.argument) if library else batch.documents
        for index, frame in enumerate(batch.frames):
            if outputs[index] == _NOTHING:
                original, has_buffers = self._parse(frame, batch.decode)[0], bool(library) or "section" in frame
                changes = changes_of(documents[index], original, has_buffers)
                if library:
                    prefix = self._settings["typed_prefix"]
                    changes = _csv_cells().add_to_changes(prefix, frame["body"], original, documents[index], changes)
                outputs[index] = self._to_output(changes)

    def _respell_cells(self, batch: Batch, results: object) -> object:
        if type(results) is not list or len(results) != len(batch.frames):
            return results
        respell, prefix = _csv_cells().respell, self._settings["typed_prefix"]
        rows = zip(batch.frames, batch.documents, results)
        return [respell(prefix, frame["body"], document, result) for frame, document, result in rows]

    def _split_frame(self, batch: Batch, frame: object) -> list[object]:
        originals = batch.documents
        if self._merges_changes:  # The function may have changed nested values in place.
            originals = [self._parse(each, batch.decode)[0] for each in batch.frames]
        documents: list[object] = _batch_frames().to_documents(self._settings["batch_input"], frame, originals)
        return documents

    async def _call_batch(self, batch: Batch) -> list[str]:
        frames = batch.frames
        with Heartbeat(self._channel, frames[0]) as heartbeat:
            if self._target.takes_context:
                contexts = [context_of(frame, heartbeat) for frame in frames]
                context = Context(max(item.attempt for item in contexts), heartbeat=heartbeat.send, batch=contexts)
                result = self._target.function(batch.argument, context)
            else:
                result = self._target.function(batch.argument)
            if inspect.isawaitable(result):
                await require_event_loop()
                result = await result
            if self._settings["batch_input"]:
                if result is None or type(result).__name__ == "WeirDrop":
                    result = [result] * len(frames)
                elif _batch_frames().is_frame(result):
                    result = self._split_frame(batch, result)
            if self._merges_changes and type(result) in (list, tuple) and len(frames) > 1:
                from ._batch_order import check_order

                check_order(
                    batch.documents, list(map(as_row, result)) if result and type(result[0]) is not dict else result
                )
            if self._settings["batch_input"]:
                result = self._respell_cells(batch, result)
            outputs = await self._collect_outputs(result, heartbeat, None)
        if len(outputs) != len(frames):
            raise ValueError(f"the function returned {len(outputs)} results for a batch of {len(frames)}")
        return outputs

    async def _collect_outputs(self, result: object, heartbeat: Heartbeat, backlog: _Backlog | None) -> list[str]:
        """Return the outputs of one call that were not sent yet. A batch has no backlog.

        Each output is encoded immediately, since a generator may reuse its object.
        """
        if inspect.isawaitable(result):
            await require_event_loop()
            result = await result
        if not isinstance(result, (Iterator, AsyncIterator)):
            return list(map(self._to_output, [result] if backlog else self._batch_items(result)))
        if backlog and os.environ.get("WEIR_PIPELINE", "").startswith("weir-sdk-map"):
            raise BadDocument("map needs one result for each item: return a list instead of an iterator")
        outputs: list[str] = []

        def add(item: object) -> None:
            outputs.append(output := self._to_output(item))
            if type(output) is BufferedText:
                output.copy_views()
            if backlog:
                backlog.count_last(outputs)
            elif len(outputs) > _MAX_BATCH_RESULTS:
                raise BadDocument(f"the generator yielded more than {_MAX_BATCH_RESULTS} results for a batch")
            heartbeat.send()

        if isinstance(result, Iterator):
            for item in result:
                add(item)
        else:
            await require_event_loop()
            async for item in result:
                add(item)
        return outputs

    def _batch_items(self, result: object) -> list[object]:
        return batch_items(result)

    def _to_output(self, result: object) -> str:
        if result is None:
            return _NOTHING
        return _DROPPED if type(result).__name__ == "WeirDrop" else self._encode(self._as_row(result))

    def _as_row(self, result: object) -> object:
        return result if type(result) is dict or self._settings["has_under"] else as_row(result)

    def _encode(self, result: object) -> str:
        try:
            text = self.encode_result(result)
        except BaseException as error:
            attach_collected("")
            if isinstance(error, MemoryError) or not isinstance(error, Exception):
                raise
            # The call has been carried out, so a retry would only repeat its effects.
            raise BadDocument(f"the result cannot be encoded: {error}") from None
        if collected:
            text = attach_collected(text)
            self._check_size(text)
        elif len(text) > self._always_fitting_chars:
            self._check_size(text)
        return text

    def _check_size(self, text: str) -> None:
        limit = self._settings["record_max"]
        if len(text) > self._always_fitting_chars and len(text.encode()) > limit + self._type_chars(text):
            raise BadDocument(f"the result has more than {limit} bytes: raise record-max")
        if type(text) is BufferedText:
            if text.size > MAX_DOCUMENT_BYTES:
                problem = f"the result has more than {MAX_DOCUMENT_BYTES >> 20} MiB of bytes and arrays"
                raise BadDocument(f"{problem}: yield it in parts")
            if sum(map(len, text.entries)) + len(text.entries) > _MAX_LINE_FACTOR * limit:
                raise BadDocument(
                    "the result has too many arrays, or too many dates or strings in them: raise record-max"
                )

    def _type_chars(self, text: str) -> int:
        """Return how much of a text only states types, which do not count toward record-max."""
        return sum(map(len, re.findall(self._settings["typed_prefix"] + "[^|=]*.", text)))

    def _complete(self, frame: Frame, outputs: list[str], document_count: int) -> None:
        if "is_cancelled" in frame:
            return
        bodies = _results_among(outputs)
        headers = frame.get("header", {})
        is_tombstone = frame.get("body") == "" and headers.get("weir-value") == "null"
        if is_tombstone and self._settings["tombstones"]:
            bodies = [""]
        elif not bodies:
            return self._channel.respond(frame, done=True, drop=_DROPPED in outputs)
        elif len(bodies) > 1 and _is_file(frame) and "is_split" not in frame:
            bodies = self._join_into_file(frame, bodies)
        elif document_count > 1:
            bodies = list(_join_into_blocks(bodies))
        for body in bodies[:-1]:
            self._channel.send_output(frame, body)
        self._channel.complete(frame, bodies[-1])

    def _join_into_file(self, frame: Frame, bodies: list[str]) -> list[str]:
        """Files of one name would replace each other. Results that are too large for one become lines, if they may."""
        try:
            self._check_size(file := join_lines(bodies, "\n"))
        except BadDocument:
            if not self._splits_files:
                raise
            frame["is_split"] = True
            return bodies
        return [file]

    def _fail(self, frames: list[Frame], error: BaseException) -> None:
        if "is_cancelled" in frames[0]:
            return
        if isinstance(error, (MemoryError, SystemExit, KeyboardInterrupt, GeneratorExit)):
            raise error
        fields: dict[str, str | bool] = {"error": format_error(error, self._settings["missing_file_hint"])}
        if isinstance(error, TypeError) and _is_file_document(frames[0]):
            fields["error"] = f"{fields['error']}; a file arrives as {{path, bytes}}, or as its path with input: path"
        if has_class_name(error, "Retry"):
            fields["retry"] = True
        elif is_bug(error) and self._settings["stops_at_bug"]:
            fields["bug"] = True
        elif len(frames) > 1:
            fields["split"] = True
        elif has_class_name(error, "BadDocument"):
            fields["poison"] = True
        for frame in frames:
            self._channel.respond(frame, **fields)


class FileCaller(Caller):
    """Handles the requests of a role with `output: files`. A result is ignored unless the graph has a port for it."""

    def begin(self, frames: list[Frame], decode: Decoder) -> Coroutine[object, None, None]:
        return self.handle(frames, decode)

    def _encode(self, result: object) -> str:
        return super()._encode(result) if self._settings["has_result_port"] else _NOTHING


def _batch_frames() -> Any:
    """Each process compiles the modules that it imports, and few need this one."""
    return import_module("._batch_frames", __package__)


def _csv_cells() -> Any:
    return import_module("._csv_cells", __package__)


def _parse_record(frame: Frame, decode: Decoder) -> list[object]:
    """Return the documents of a record: its path, or its body if that is one JSON value, or else its lines."""
    if "path" in frame:
        return [to_os_path(frame["path"])]
    if "body" not in frame:
        raise BadDocument("not a JSON document: the record is not UTF-8: set encoding on the tap")
    try:
        try:
            return [decode(frame["body"])]
        except UnknownType:
            raise
        except ValueError:
            return decode_lines(frame["body"], decode)
    except UnknownType as error:
        raise BadDocument(error) from None
    except (ValueError, RecursionError) as error:
        raise BadDocument(f"not a JSON document (plain text needs a parse step first): {error}") from None


def _is_block(frame: Frame) -> bool:
    return "\n" in frame.get("body", "") and not _is_file(frame)


def _is_file_document(frame: Frame) -> bool:
    return _is_file(frame) and "section" in frame and frame.get("body", "").startswith('{"path":')


def _is_file(frame: Frame) -> bool:
    return frame.get("header", {}).get("weir-record") == "file"


def _parse_valid_lines(body: str, decode: Decoder) -> list[object]:
    """Return the documents of a block whose lines weir has checked. One call of the decoder is faster than many."""
    try:
        documents: list[object] = decode("[" + body.replace("\n", ",") + "]")
    except (ValueError, RecursionError) as error:
        raise BadDocument(f"not a JSON document: {error}") from None
    return documents


def _results_among(outputs: list[str]) -> list[str]:
    return list(filter(str.strip, outputs))  # _NOTHING and _DROPPED are blank.


def _align(outputs: list[str]) -> list[str]:
    """Return the lines that stand for the outputs of one call in the response to a block."""
    bodies = _results_among(outputs)
    if not bodies:
        return [_DROPPED_RESULT if _DROPPED in outputs else _NO_RESULT]
    return [bodies[0], *map(_mark_as_further, bodies[1:])]


def _mark_as_further(body: str) -> str:
    return body.with_text(_FURTHER_RESULT + body) if type(body) is BufferedText else _FURTHER_RESULT + body


def _has_same_repr(value: object, original: object) -> bool:
    return repr(value) == repr(original)  # Unlike ==, this tells True from 1, and equates NaN with itself.


def changes_of(argument: object, original: object, has_buffers: bool = False) -> object:
    """Return what `output: merge` takes for the result of a function that has returned None, given its argument."""
    is_unchanged = is_same if has_buffers else _has_same_repr
    if is_unchanged(argument, original):
        return None
    if not isinstance(argument, dict) or not isinstance(original, dict):
        return argument
    if removed := original.keys() - argument.keys():
        advice = "use output: replace, and return the document"
        raise BadDocument(f"output: merge cannot remove the field {min(removed)!r}: {advice}")
    changes = {
        key: value for key, value in argument.items() if key not in original or not is_unchanged(value, original[key])
    }
    return changes or None


def context_of(frame: Frame, heartbeat: Heartbeat) -> Context:
    """Return the context of a record."""
    headers = frame.get("header", {})
    return Context(frame["attempt"], frame.get("key"), headers, headers.get("weir-job"), heartbeat.send)


def batch_items(result: object) -> list[object]:
    """Return the results in what a function with batch has returned."""
    items = rows_of(result) or to_list(result)
    if items is None:
        message, hint = f"with batch, the function must return a list, not {type(result).__name__}", frame_hint(result)
        raise BadDocument(message + hint) if hint else TypeError(message)  # A table is no sign of an outage.
    return items


def _join_into_blocks(lines: list[str]) -> Iterator[str]:
    if BufferedText in map(type, lines):
        yield from _join_buffered_into_blocks(lines)
        return
    text, start = "\n".join(lines) + "\n", 0
    while start < len(text):
        end = text.index("\n", min(start + _BLOCK_CHARS, len(text) - 1))
        yield text[start:end]
        start = end + 1


def _join_buffered_into_blocks(lines: list[str]) -> Iterator[str]:
    start, chars, size = 0, 0, 0
    for index, line in enumerate(lines):
        own_chars, own_size = len(line), 0
        if type(line) is BufferedText:
            own_chars, own_size = len(line) + sum(map(len, line.entries)), line.size
        if index > start and (chars + own_chars > _BLOCK_CHARS or size + own_size > _BLOCK_BUFFER_BYTES):
            yield join_lines(lines[start:index])
            start, chars, size = index, 0, 0
        chars, size = chars + own_chars, size + own_size
    yield join_lines(lines[start:])
