"""The user's functions, which every tool calls."""

import functools
import os
import time
from importlib import import_module
from typing import Any

Document = dict[str, Any]


@functools.cache
def record_first_call() -> None:
    """Append the time of this process's first call to a file. That is where a tool's start-up ends."""
    with open("first-calls", "a") as file:
        print(time.time(), file=file)


def classify(doc: Document) -> Document:
    """Add two fields, which takes less time than parsing the document."""
    record_first_call()
    return {**doc, "words": len(doc["text"].split()), "slow": doc["ms"] > 500}


def score(doc: Document) -> Document:
    """Return only the two fields that classify adds, for `output: merge`."""
    record_first_call()
    return {"words": len(doc["text"].split()), "slow": doc["ms"] > 500}


def measure(doc: Document) -> Document:
    """Return two new fields for a row of JSON or of CSV, whose numbers are text."""
    record_first_call()
    words = doc["text"].count(" ") + 1
    return {"words": words, "total": words + int(doc["ms"])}


def score_or_fail(doc: Document) -> Document:
    """Do what score does, but fail for one row in a hundred."""
    if doc["id"] % 100 == 0:
        raise ValueError("a bad row")
    return score(doc)


def score_table(table: Any) -> Any:
    """Return a column with the number of spaces in text, plus ms."""
    record_first_call()
    arrow, compute = import_module("pyarrow"), import_module("pyarrow.compute")
    return arrow.table({"result": compute.add(compute.count_substring(table["text"], " "), table["ms"])})


def project_table(table: Any) -> Any:
    """Return a column with the product of each row's vector and a fixed one."""
    record_first_call()
    arrow, numpy = import_module("pyarrow"), import_module("numpy")
    matrix = table["vector"].combine_chunks().flatten().to_numpy().reshape(len(table), -1)
    return arrow.table({"result": matrix @ (numpy.arange(matrix.shape[1], dtype="float32") % 3)})


def compute(doc: Document) -> Document:
    """Use the CPU for about a millisecond."""
    record_first_call()
    state = doc["id"]
    for step in range(10_000):
        state = (33 * state + step) % 999_983
    return {**doc, "state": state}


def wait(doc: Document) -> Document:
    """Sleep, as a call of a slow service does."""
    record_first_call()
    time.sleep(doc["ms"] / 1000)
    return doc


def embed(docs: list[Document]) -> list[Document]:
    """Add the mean of the model's token vectors to each document, as a numpy array."""
    numpy = import_module("numpy")
    tokenizer, session = _load_model()
    record_first_call()
    encodings = tokenizer.encode_batch([doc["text"] for doc in docs])
    tokens = numpy.array([encoding.ids for encoding in encodings], dtype="int64")
    mask = numpy.array([encoding.attention_mask for encoding in encodings], dtype="int64")
    (vectors,) = session.run(
        ["last_hidden_state"], {"input_ids": tokens, "attention_mask": mask, "token_type_ids": numpy.zeros_like(tokens)}
    )
    return [{**doc, "vector": vectors[i][mask[i] == 1].mean(axis=0)} for i, doc in enumerate(docs)]


def thumbnail(source: str, directory: str) -> None:
    """Shrink an image file into the directory."""
    record_first_call()
    with import_module("PIL.Image").open(source) as image:
        image.thumbnail((256, 256))
        image.save(os.path.join(directory, os.path.basename(source)))


@functools.cache
def _load_model() -> tuple[Any, Any]:
    """Return a tokenizer and a model that use one thread."""
    tokenizers, onnxruntime = import_module("tokenizers"), import_module("onnxruntime")
    tokenizers.set_max_threads(1)
    tokenizer = tokenizers.Tokenizer.from_file(os.environ["BENCH_TOKENIZER"])
    tokenizer.padding = tokenizers.Padding()
    options = onnxruntime.SessionOptions()
    options.intra_op_num_threads = 1
    return tokenizer.compile(), onnxruntime.InferenceSession(os.environ["BENCH_MODEL"], options)
