"""Runs an inference job in Ray Data or Daft: python inference_peers.py TOOL JOB PROCESSES.

Both get the functions that weir gets, except that Daft decodes images itself, as its users would have it do.
"""

import os
import sys
from collections.abc import Callable
from importlib import import_module
from typing import Any

import inference_tasks as tasks

_IMAGES_PER_CALL = 256


def _open_ray(processes: int) -> Any:
    os.environ["RAY_USAGE_STATS_ENABLED"] = "0"
    ray = import_module("ray")
    # The model mostly waits, so it gets a core beyond those that decode.
    ray.init(num_cpus=processes + 1, include_dashboard=False, _node_ip_address="127.0.0.1")
    return ray.data.read_parquet(os.path.abspath("in"))


def _images_in_ray(processes: int) -> None:
    def decode(row: tasks.Row) -> tasks.Row:
        return {"id": row["id"], "pixels": tasks.decode(row)["arrays"][0]}

    class Model:
        def __call__(self, batch: tasks.Row) -> tasks.Row:
            return {"id": batch["id"], "label": tasks.classify_pixels(batch["pixels"])}

    labels = _open_ray(processes).map(decode).map_batches(Model, batch_size=_IMAGES_PER_CALL, concurrency=1)
    labels.write_parquet(os.path.abspath("out"))


def _texts_in_ray(processes: int) -> None:
    class Model:
        def __call__(self, batch: tasks.Row) -> tasks.Row:
            return {**batch, "vector": tasks.embed_texts(list(batch["text"]))}

    vectors = _open_ray(processes).map_batches(Model, batch_size=tasks.TEXTS_PER_CALL, concurrency=1)
    vectors.write_parquet(os.path.abspath("out"))


def _daft_model(daft: Any, call: Callable[[list[Any]], Any], result_type: Any, batch_rows: int) -> Any:
    """Return the expression of a model that exists once, and gets batches."""

    class Model:
        __call__ = daft.method.batch(return_dtype=result_type, batch_size=batch_rows)(
            lambda _self, column: call(column.to_pylist())
        )

    return daft.cls(max_concurrency=1)(Model)()


def _open_daft() -> tuple[Any, Any]:
    os.environ["DO_NOT_TRACK"] = "true"
    daft = import_module("daft")
    return daft, daft.read_parquet("in/*.parquet")


def _images_in_daft(_processes: int) -> None:
    daft, rows = _open_daft()
    model = _daft_model(daft, tasks.classify_pixels, daft.DataType.float64(), _IMAGES_PER_CALL)
    images = daft.functions.decode_image(daft.col("jpeg"), mode="RGB")
    pixels = daft.functions.resize(images, tasks.IMAGE_SIDE, tasks.IMAGE_SIDE)
    rows.select("id", model(pixels).alias("label")).write_parquet("out")


def _texts_in_daft(_processes: int) -> None:
    daft, rows = _open_daft()
    vector_type = daft.DataType.embedding(daft.DataType.float32(), tasks.VECTOR_LENGTH)
    model = _daft_model(daft, tasks.embed_texts, vector_type, tasks.TEXTS_PER_CALL)
    rows.with_column("vector", model(daft.col("text"))).write_parquet("out")


_RUNNERS = {
    ("ray", "images"): _images_in_ray,
    ("ray", "texts"): _texts_in_ray,
    ("daft", "images"): _images_in_daft,
    ("daft", "texts"): _texts_in_daft,
}

if __name__ == "__main__":
    _RUNNERS[sys.argv[1], sys.argv[2]](int(sys.argv[3]))
