"""Calls the user's function for a record or a batch, and responds with its results.

A record gets no output until all of its calls have succeeded, so that weir can retry it, or split it into lines.
"""

from __future__ import annotations

import inspect
import os
import types
from collections.abc import AsyncIterator, Callable, Coroutine, Generator, Iterator
from itertools import count
from time import monotonic
from typing import NamedTuple

from ._codec import Decoder, bytes_decoder, decode_lines, encode, frame_hint, to_list
from ._failures import format_error, has_class_name, is_bug
from ._frames import Block, Channel, Frame, Heartbeat, short_frame, to_os_path
from ._loader import Target
from ._settings import Settings
from .worker import BadDocument, Context

# The outputs of a block are joined into records of about this length, whose frames fit any record-max.
_BLOCK_CHARS = 1 << 14
# The outputs of a generator wait in memory, so an endless one must fail.
_MAX_GENERATED_CHARS = 64 << 20
_MAX_BYTES_PER_CHAR = 4

# An output is the JSON of a result, or one of these two.
_NOTHING = ""
_DROPPED = " "
# With the setting aligns_results, these mark the lines of a block's response.
_NO_RESULT = "="
_DROPPED_RESULT = "!"
_FURTHER_RESULT = "+"


class Call(NamedTuple):
    """A request that is not complete."""

    frame: Frame  # For a batch, the first.
    coroutine: Coroutine[object, None, None]


@types.coroutine
def require_event_loop() -> Generator[None, None, None]:
    """Suspend the caller once. The runner resumes it in an event loop, which it starts if there is none."""
    yield


def run_until_suspended(coroutine: Coroutine[object, None, None]) -> bool:
    """Run a coroutine, and report whether it has finished."""
    for _ in coroutine.__await__():
        return False
    return True


class Caller:
    """Handles the requests of one process. Its coroutines suspend only if the function is async."""

    def __init__(self, target: Target, channel: Channel, settings: Settings) -> None:
        self._target = target
        self._channel = channel
        self._settings = settings
        self._always_fitting_chars = settings["record_max"] // _MAX_BYTES_PER_CHAR
        self._merges_changes = settings["merges"]
        self.encode_result: Callable[[object], str] = encode

    def begin(self, frames: list[Frame], decode: Decoder) -> Coroutine[object, None, None] | None:
        """Start a request, and return what is left to do.

        The most frequent case, a dict for one document, needs no coroutine, which costs more than a small function.
        """
        frame = frames[0]
        if "last" in frame or "header" in frame or self._target.takes_context:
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
        channel, function, encode_result = self._channel, self._target.function, self._encode
        take_line, decode = block.unstarted.popleft, bytes_decoder(block.decode)
        outputs: list[str] = []  # For the requests just before the current one.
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
                        outputs.append(encode_result(result))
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
            with Heartbeat(self._channel, frame) as heartbeat:
                outputs = await self._collect_outputs(result, heartbeat)
            if self._merges_changes and outputs == [_NOTHING]:
                outputs = [self._to_output(changes_of(document, decode(frame["body"])))]
            self._complete(frame, outputs, 1)
        except BaseException as error:
            self._fail([frame], error)

    async def handle(self, frames: list[Frame], decode: Decoder) -> None:
        """Complete or fail each frame of a request."""
        frame = frames[0]
        if "last" in frame:
            return await self._handle_batch(frames, decode)
        try:
            is_aligned = self._settings["aligns_results"] and _is_block(frame)
            is_one_array = is_aligned and not self._channel.adapt_decoder  # A decoder of rows takes only one.

            def parse() -> list[object]:
                return _parse_valid_lines(frame["body"], decode) if is_one_array else _parse_record(frame, decode)

            documents = parse()
            self._complete(frame, await self._call_each(frame, documents, is_aligned, parse), len(documents))
        except BaseException as error:
            self._fail(frames, error)

    async def _call_each(
        self, frame: Frame, documents: list[object], is_aligned: bool, parse_again: Callable[[], list[object]]
    ) -> list[str]:
        if len(documents) > 1 and self._settings["one_call"]:
            raise BadDocument("the record has several documents, and idempotent: false allows only one call for it")
        function, outputs = self._target.function, []
        originals: list[object] = []
        with Heartbeat(self._channel, frame) as heartbeat:
            further: list[object] = [to_os_path(frame["directory"])] if "directory" in frame else []
            if self._target.takes_context:
                further.append(context_of(frame, heartbeat))
            for index, document in enumerate(documents):
                result = function(document, *further) if further else function(document)
                if type(result) is dict:
                    outputs.append(self._encode(result))
                elif result is not None or self._merges_changes:
                    collected = [_NOTHING] if result is None else await self._collect_outputs(result, heartbeat)
                    if self._merges_changes and collected == [_NOTHING]:
                        originals = originals or parse_again()
                        collected = [self._to_output(changes_of(document, originals[index]))]
                    outputs += _align(collected) if is_aligned else collected
                    if "is_cancelled" in frame:
                        break
                elif is_aligned:
                    outputs.append(_NO_RESULT)
                if monotonic() >= heartbeat.due_at:  # A call of send would cost as much as a small function.
                    heartbeat.send()
        return outputs

    async def _handle_batch(self, received: list[Frame], decode: Decoder) -> None:
        frames, documents = [], []
        for frame in received:
            try:
                parsed = _parse_record(frame, decode)
                if len(parsed) > 1:
                    raise BadDocument("the record has several documents, but is one item of a batch")
            except BadDocument as error:
                self._fail([frame], error)
                continue
            if parsed:
                frames.append(frame)
                documents += parsed
            else:
                self._complete(frame, [], 0)
        if not frames:
            return
        try:
            outputs = await self._call_batch(frames, documents.copy())  # The function may change its list.
            for index, frame in enumerate(frames):
                if self._merges_changes and outputs[index] == _NOTHING:
                    outputs[index] = self._to_output(changes_of(documents[index], _parse_record(frame, decode)[0]))
        except BaseException as error:
            return self._fail(frames, error)
        for frame, output in zip(frames, outputs):
            self._complete(frame, [output], 1)

    async def _call_batch(self, frames: list[Frame], documents: list[object]) -> list[str]:
        with Heartbeat(self._channel, frames[0]) as heartbeat:
            if self._target.takes_context:
                contexts = [context_of(frame, heartbeat) for frame in frames]
                context = Context(max(item.attempt for item in contexts), heartbeat=heartbeat.send, batch=contexts)
                result = self._target.function(documents, context)
            else:
                result = self._target.function(documents)
            outputs = await self._collect_outputs(result, heartbeat, is_batch=True)
        if len(outputs) != len(frames):
            raise ValueError(f"the function returned {len(outputs)} results for a batch of {len(frames)}")
        return outputs

    async def _collect_outputs(self, result: object, heartbeat: Heartbeat, is_batch: bool = False) -> list[str]:
        """Return the outputs of one call. Each is encoded immediately, since a generator may reuse its object."""
        if inspect.isawaitable(result):
            await require_event_loop()
            result = await result
        if not isinstance(result, (Iterator, AsyncIterator)):
            return [self._to_output(item) for item in (batch_items(result) if is_batch else [result])]
        if not is_batch and os.environ.get("WEIR_PIPELINE", "").startswith("weir-sdk-map"):
            raise BadDocument("map needs one result for each item: return a list instead of an iterator")
        outputs, total_chars = [], 0

        def add(item: object) -> None:
            nonlocal total_chars
            outputs.append(self._to_output(item))
            total_chars += len(outputs[-1]) + 1
            if total_chars > _MAX_GENERATED_CHARS:
                raise BadDocument(f"the generator yielded more than {_MAX_GENERATED_CHARS >> 20} MiB")
            heartbeat.send()

        if isinstance(result, Iterator):
            for item in result:
                add(item)
        else:
            await require_event_loop()
            async for item in result:
                add(item)
        return outputs

    def _to_output(self, result: object) -> str:
        if result is None:
            return _NOTHING
        return _DROPPED if type(result).__name__ == "WeirDrop" else self._encode(result)

    def _encode(self, result: object) -> str:
        try:
            text = self.encode_result(result)
        except MemoryError:
            raise
        except Exception as error:  # The call has been carried out, so a retry would only repeat its effects.
            raise BadDocument(f"the result cannot be encoded: {error}") from None
        if len(text) > self._always_fitting_chars:
            self._check_size(text)
        return text

    def _check_size(self, text: str) -> None:
        if len(text.encode()) > self._settings["record_max"]:
            raise BadDocument(f"the result has more than {self._settings['record_max']} bytes: raise record-max")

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
        elif headers.get("weir-record") == "file" and len(bodies) > 1:  # Files of one name would replace each other.
            bodies = ["\n".join(bodies) + "\n"]
            self._check_size(bodies[0])
        elif document_count > 1:
            bodies = list(_join_into_blocks(bodies))
        for body in bodies[:-1]:
            self._channel.respond(frame, body=body)
        self._channel.complete(frame, bodies[-1])

    def _fail(self, frames: list[Frame], error: BaseException) -> None:
        if "is_cancelled" in frames[0]:
            return
        if isinstance(error, (MemoryError, SystemExit, KeyboardInterrupt, GeneratorExit)):
            raise error
        fields: dict[str, str | bool] = {"error": format_error(error, self._settings["missing_file_hint"])}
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


def _parse_record(frame: Frame, decode: Decoder) -> list[object]:
    """Return the documents of a record: its path, or its body if that is one JSON value, or else its lines."""
    if "path" in frame:
        return [to_os_path(frame["path"])]
    if "body" not in frame:
        raise BadDocument("not a JSON document: the record is not UTF-8: set encoding on the tap")
    try:
        try:
            return [decode(frame["body"])]
        except ValueError:
            return decode_lines(frame["body"], decode)
    except (ValueError, RecursionError) as error:
        raise BadDocument(f"not a JSON document: {error}") from None


def _is_block(frame: Frame) -> bool:
    return "\n" in frame.get("body", "") and frame.get("header", {}).get("weir-record") != "file"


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
    return [bodies[0], *(_FURTHER_RESULT + body for body in bodies[1:])]


def changes_of(argument: object, original: object) -> object:
    """Return what `output: merge` takes for the result of a function that has returned None, given its argument."""
    if repr(argument) == repr(original):  # Unlike ==, this tells True from 1, and equates NaN with itself.
        return None
    if not isinstance(argument, dict) or not isinstance(original, dict):
        return argument
    if removed := original.keys() - argument.keys():
        advice = "use output: replace, and return the document"
        raise BadDocument(f"output: merge cannot remove the field {min(removed)!r}: {advice}")
    changes = {
        key: value for key, value in argument.items() if key not in original or repr(value) != repr(original[key])
    }
    return changes or None


def context_of(frame: Frame, heartbeat: Heartbeat) -> Context:
    """Return the context of a record."""
    headers = frame.get("header", {})
    return Context(frame["attempt"], frame.get("key"), headers, headers.get("weir-job"), heartbeat.send)


def batch_items(result: object) -> list[object]:
    """Return the results in what a function with batch has returned."""
    items = to_list(result)
    if items is None:
        message, hint = f"with batch, the function must return a list, not {type(result).__name__}", frame_hint(result)
        raise BadDocument(message + hint) if hint else TypeError(message)  # A table is no sign of an outage.
    return items


def _join_into_blocks(lines: list[str]) -> Iterator[str]:
    text, start = "\n".join(lines) + "\n", 0
    while start < len(text):
        end = text.index("\n", min(start + _BLOCK_CHARS, len(text) - 1))
        yield text[start:end]
        start = end + 1
