"""The job that turns files into files. As a script, this module runs it in a ProcessPoolExecutor."""

import json
import os
import random
import sys
from concurrent.futures import ProcessPoolExecutor
from importlib import import_module
from itertools import repeat
from pathlib import Path

import tasks
from workloads import CORES

IMAGES = 400
_IMAGE_SIZE = (1600, 1200)
# Each image is enlarged from random pixels of this size, which makes it compress about as well as a photograph.
_NOISE_SIZE = (200, 150)


def write_images(directory: Path) -> None:
    """Write the same JPEG files on every call."""
    images, rng = import_module("PIL.Image"), random.Random(0)
    for number in range(IMAGES):
        noise = images.frombytes("RGB", _NOISE_SIZE, rng.randbytes(3 * _NOISE_SIZE[0] * _NOISE_SIZE[1]))
        noise.resize(_IMAGE_SIZE, images.Resampling.BILINEAR).save(directory / f"{number}.jpg")


def pipeline() -> str:
    """Return weir's pipeline file."""
    work = {"function": "tasks.py:thumbnail", "input": "path", "output": "files"}
    roles = {
        "read": {"tap": {"glob": "in/*.jpg"}, "records": "file"},
        "work": {**work, "procs": CORES, "interpreter": [sys.executable]},
        "write": {"sink": {"directory": "out"}},
    }
    return json.dumps({"pipeline": "bench", "graph": "read -> work -> write", "roles": roles})


if __name__ == "__main__":
    os.mkdir("out")
    with ProcessPoolExecutor(CORES) as _pool:
        list(_pool.map(tasks.thumbnail, map(str, Path("in").iterdir()), repeat("out")))
