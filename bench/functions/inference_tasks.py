"""The functions of the inference jobs. As a script, this module runs one job without weir.

A model sleeps for as long as a GPU would take, and derives its label from the values that it has received.
"""

import io
import sys
import time
from collections.abc import Callable, Iterator
from multiprocessing import get_context
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

Row = dict[str, Any]

IMAGE_SIDE = 224
_IMAGE_BYTES = 3 * IMAGE_SIDE**2
VECTOR_LENGTH = 384
TEXTS_PER_CALL = 512
_FILES_PER_TASK = 256
_SECONDS_PER_IMAGE = 1 / 15_000
_SECONDS_PER_TEXT = 1 / 40_000
_RANDOM_BYTES = np.random.default_rng(0).integers(0, 256, 2 * _IMAGE_BYTES, np.uint8)
_RANDOM_FLOATS = _RANDOM_BYTES.astype(np.float32)


def _decode(jpeg: bytes) -> Any:
    from PIL import Image

    return np.asarray(Image.open(io.BytesIO(jpeg)).resize((IMAGE_SIDE, IMAGE_SIDE), Image.Resampling.BILINEAR))


def decode(row: Row) -> Row:
    """Decode an image of a table."""
    return {"id": row["id"], "arrays": [_decode(row["jpeg"])]}


def decode_floats(row: Row) -> Row:
    """Decode an image of a table, and scale it to float32."""
    return {"id": row["id"], "arrays": [_decode(row["jpeg"]) / np.float32(255)]}


def decode_file(file: Row) -> Row:
    """Decode an image file, whose name is its ID."""
    return {"id": int(Path(file["path"]).stem), "arrays": [_decode(file["bytes"])]}


def make_image(row: Row) -> Row:
    """Return 150 KB without any work."""
    return {"id": row["id"], "arrays": [_RANDOM_BYTES[row["id"] % 999 :][:_IMAGE_BYTES]]}


def make_audio(row: Row) -> Row:
    """Return between 1 and 10 seconds of samples at 16 kHz."""
    return {"id": row["id"], "arrays": [_RANDOM_FLOATS[row["id"] % 999 :][: 16_000 + row["id"] * 7919 % 144_000]]}


def make_features(row: Row) -> Row:
    """Return 20 small arrays."""
    return {"id": row["id"], "arrays": [_RANDOM_FLOATS[row["id"] % 999 + n :][:64] for n in range(20)]}


def label(rows: list[Row]) -> list[Row]:
    """Label a batch without any work."""
    return [{"id": row["id"], "label": sum(float(array.flat[-1]) for array in row["arrays"])} for row in rows]


def classify(rows: list[Row]) -> list[Row]:
    """Label a batch of images."""
    time.sleep(len(np.stack([row["arrays"][0] for row in rows])) * _SECONDS_PER_IMAGE)
    return label(rows)


def classify_pixels(images: Any) -> Any:
    """Do what classify does, for a tool that passes a column."""
    batch = np.asarray(images)
    time.sleep(len(batch) * _SECONDS_PER_IMAGE)
    return batch[:, -1, -1, -1].astype(np.float64)


def embed_texts(texts: list[str]) -> Any:
    """Return a matrix with the vector of each text."""
    time.sleep(len(texts) * _SECONDS_PER_TEXT)
    vectors = np.random.default_rng(0).standard_normal((len(texts), VECTOR_LENGTH), np.float32)
    vectors[:, 0] = [len(text) for text in texts]
    return vectors


def embed(rows: list[Row]) -> list[Row]:
    """Return a vector for each text."""
    return [{"vector": vector} for vector in embed_texts([row["text"] for row in rows])]


def _embed_in_loop() -> None:
    for path in sorted(Path("in").iterdir()):
        table = pq.read_table(path)
        texts = table["text"].to_pylist()
        calls = [embed_texts(texts[start : start + TEXTS_PER_CALL]) for start in range(0, len(texts), TEXTS_PER_CALL)]
        column = pa.FixedSizeListArray.from_arrays(np.concatenate(calls).ravel(), VECTOR_LENGTH)
        pq.write_table(table.append_column("vector", column), Path("out", path.name), use_dictionary=False)


def _prepare_group(task: tuple[Callable[[Row], Row], Path, int]) -> list[Row]:
    prepare, path, group = task
    return list(map(prepare, pq.ParquetFile(path).read_row_group(group, use_threads=False).to_pylist()))


def _prepare_files(paths: list[Path]) -> list[Row]:
    return [decode_file({"path": path, "bytes": path.read_bytes()}) for path in paths]


def _prepared_batches(prepare: Callable[[Row], Row], processes: int) -> Iterator[list[Row]]:
    paths = sorted(Path("in").iterdir())
    with get_context("fork").Pool(processes) as pool:
        if prepare is decode_file:
            chunks = [paths[start : start + _FILES_PER_TASK] for start in range(0, len(paths), _FILES_PER_TASK)]
            yield from pool.imap_unordered(_prepare_files, chunks)
        else:
            groups = [(prepare, path, n) for path in paths for n in range(pq.ParquetFile(path).num_row_groups)]
            yield from pool.imap_unordered(_prepare_group, groups)


def _main(processes: str, model: str, prepare: str = "") -> None:
    Path("out").mkdir()
    if not prepare:
        _embed_in_loop()
        return
    batches = map(globals()[model], _prepared_batches(globals()[prepare], int(processes)))
    pq.write_table(pa.concat_tables(map(pa.Table.from_pylist, batches)), "out/all.parquet")


if __name__ == "__main__":
    _main(*sys.argv[1:])
