"""Turns a Python function into a weir program for `mode: frame`. Copy this file next to your script:

    from weir_frames import serve

    def score(doc):
        return {"id": doc["id"], "slow": doc["ms"] > 500}

    serve(score)

The role is `{exec: [python3, score.py], mode: frame}`. If the function is quick, give the tap `records: block`.
Each frame then carries many documents, one on each line.

* The function returns the output document, or None for no output.
* After an exception, weir retries the document or its block. Only a document that keeps failing becomes a dead
  letter. Raise BadDocument to skip the retries.
* Whatever the function, its libraries or its child processes print goes to stderr.
"""
import json
import os
import sys
from json.encoder import c_make_encoder, encode_basestring_ascii as _quote
from time import monotonic

# Responses share a write, because a system call costs more than a small function. They are written once they
# represent this much work, and always before the next read.
_MAX_UNWRITTEN_SECONDS = 0.002
# A block may take longer than the role's deadline, which each heartbeat restarts.
_HEARTBEAT_SECONDS = 0.1
# The output of a block is split after this many bytes, so that its frames fit any record-max.
_OUTPUT_BYTES = 1 << 14
_READ_BYTES = 1 << 16


class BadDocument(Exception):
    """Makes the current document a dead letter without further attempts."""


def serve(function):
    """Calls function with each document, until weir closes the input."""
    requests, responses = _take_standard_streams()
    for frames in _read_frames(requests):
        lines, write_at = [], monotonic() + _MAX_UNWRITTEN_SECONDS
        for frame in frames:
            try:
                if "body" not in frame:
                    raise BadDocument("the record is not UTF-8 text, or comes from merge: parts")
                if "\n" in frame["body"]:
                    _write(responses, lines)
                    lines += _handle_block(function, frame, responses)
                elif output := _handle_document(function, frame["body"]):
                    lines.append(f'{{"id":{frame["id"]},"body":{_quote(output)},"done":true}}\n')
                else:
                    lines.append(f'{{"id":{frame["id"]},"done":true}}\n')
            except Exception as error:
                lines.append(_error_response(frame, error))
            if monotonic() >= write_at:
                _write(responses, lines)
                write_at = monotonic() + _MAX_UNWRITTEN_SECONDS
        _write(responses, lines)


def _handle_document(function, text):
    """Returns the JSON of the function's result, or None if there is no output."""
    try:
        document, end = _scan_value(text, 0)  # json.loads without its two searches for white space
    except (StopIteration, ValueError):
        end = None
    if end != len(text):
        if not text.strip():
            return None
        try:
            document = json.loads(text)
        except ValueError as error:
            raise BadDocument(f"not a JSON document: {error}") from None
    result = function(document)
    return None if result is None else "".join(_encode(result, 0))


def _handle_block(function, frame, responses):
    """Yields the responses to a frame of several lines. If a line fails there are none, so weir can isolate it."""
    try:
        json.loads(frame["body"])
        documents = [frame["body"]]  # one indented document
    except ValueError:
        documents = frame["body"].split("\n")
    outputs, heartbeat_at = [], monotonic() + _HEARTBEAT_SECONDS
    for document in documents:
        if output := _handle_document(function, document):
            outputs.append(output)
        if monotonic() >= heartbeat_at:
            _write(responses, [f'{{"id":{frame["id"]}}}\n'])
            heartbeat_at = monotonic() + _HEARTBEAT_SECONDS
    text, start = "\n".join(outputs + [""]), 0
    while start < len(text):
        end = text.index("\n", min(start + _OUTPUT_BYTES, len(text) - 1))
        yield f'{{"id":{frame["id"]},"body":{_quote(text[start:end])}}}\n'
        start = end + 1
    yield f'{{"id":{frame["id"]},"done":true}}\n'


def _take_standard_streams():
    """Returns private copies of stdin and stdout. All other code gets an empty stdin, and stderr as its stdout."""
    requests, responses = open(os.dup(0), "rb", _READ_BYTES), open(os.dup(1), "wb")
    with open(os.devnull) as empty:
        os.dup2(empty.fileno(), 0)
    os.dup2(2, 1)
    sys.stdout.flush()
    sys.stdout = sys.stderr
    return requests, responses


def _read_frames(requests):
    """Yields lists of the frames that have arrived. One call of the parser decodes an entire list."""
    while text := requests.read1(_READ_BYTES):
        if not text.endswith(b"\n"):
            text += requests.readline()
        yield json.loads(b"[" + text.rstrip().replace(b"\n", b",") + b"]")


def _make_encoder():
    """Returns encode(value, 0), which gives the chunks of a value's JSON. json.dumps builds a new one for each call."""
    encoder = json.JSONEncoder(separators=(",", ":"), allow_nan=False)
    try:
        return c_make_encoder(markers=None, default=encoder.default, encoder=_quote, indent=None, key_separator=":",
                              item_separator=",", sort_keys=False, skipkeys=False, allow_nan=False)
    except TypeError:  # c_make_encoder is an internal of CPython, so it may be None or take other arguments.
        return lambda value, _: [encoder.encode(value)]


_encode = _make_encoder()
_scan_value = json.JSONDecoder().scan_once


def _error_response(frame, error):
    import traceback  # only when needed, because the import delays the start
    is_bad = isinstance(error, BadDocument)
    origin = traceback.extract_tb(error.__traceback__)[-1]
    message = str(error) if is_bad else f"{error!r} at {os.path.basename(origin.filename)}:{origin.lineno}"
    message = message[:1000].encode(errors="replace").decode()  # weir rejects huge frames and unpaired surrogates.
    return json.dumps({"id": frame["id"], "error": message, "poison": is_bad}) + "\n"


def _write(responses, lines):
    responses.write("".join(lines).encode())
    responses.flush()
    lines.clear()
