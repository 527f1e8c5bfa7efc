"""The functions of the kind "arrays" of TestSituations. Each compares its input with a new document for its ID."""

import datetime
import enum
import math
import os
import random
import time
from decimal import Decimal
from importlib.util import find_spec
from uuid import UUID
from zoneinfo import ZoneInfo, available_timezones

from weir_sdk import BadDocument

HAS_NUMPY = find_spec("numpy") is not None
if HAS_NUMPY:
    import numpy as np

DTYPES = [*"?bhiqBHIQefdFD", "M8[ms]", "m8[s]", "U3", "S5", "i2,f4"]
SHAPES = [(), (0,), (2, 0, 3), (1,), (7,), (3, 4), (2, 3, 4), (90, 70), (224, 224, 3)]
LAYOUTS = [lambda a: a, lambda a: a.T, lambda a: a[::-1], lambda a: a[..., ::2]]
# Text that looks like the forms in which buffers travel must stay text.
TEXTS = ["", "a\nb", "weir-buffer:" + "0" * 32, '"weir-buffer:0"', "\x00", "weir-typed:" + "0" * 16 + "Dp|2026-01-02"]
ZONES = [None, datetime.timezone.utc, datetime.timezone(-datetime.timedelta(hours=3, minutes=30))]
ZONES += [ZoneInfo(name) for name in sorted(available_timezones() & {"Europe/Paris", "Etc/GMT+5"})]
Color = enum.Enum("Color", {"RED": 'a "red" | one', "PAIR": (1, "=")})
Level = enum.IntEnum("Level", "LOW HIGH")
Mode = enum.Flag("Mode", "READ WRITE")


def new_typed_value(rng):
    """Return a value that can be a key too."""
    # Paris has this hour twice.
    moment = datetime.datetime(2026, 10, 25, 2, 30, 0, rng.choice([0, 500_000, 1]), rng.choice(ZONES), fold=rng.randrange(2))
    return rng.choice(
        [
            moment,
            moment.date(),
            moment.timetz(),
            datetime.timedelta(rng.randint(-1, 1), rng.choice([0, 90]), rng.choice([0, 1])),
            Decimal(rng.choice(["9.50", "-0", "1E+3", "0.000010", "1." + "7" * 40, "-Infinity"])),
            UUID(int=rng.getrandbits(128)),
            rng.choice([Color.RED, Color.PAIR, Level.HIGH, Mode.READ | Mode.WRITE]),
            rng.choice([2.0, -0.0, 0.5, math.inf, 7, 2**70, True, None]),
        ]
    )


def new_array(rng):
    dtype, shape = np.dtype(rng.choice(DTYPES)).newbyteorder(rng.choice("<>")), rng.choice(SHAPES)
    if dtype.kind in "biufc":  # Random bits include each kind of NaN.
        data = rng.randbytes(dtype.itemsize * int(np.prod(shape)))
        array = np.frombuffer(data, "u1") < 128 if dtype.kind == "b" else np.frombuffer(data, dtype)
    else:
        shape = shape[:1]
        array = np.arange(int(np.prod(shape))).astype(dtype)
    array = array.reshape(shape)
    return rng.choice(LAYOUTS)(array) if shape else array


def new_value(rng, depth):
    kind = rng.choice(["text", "array", "typed", "typed", "bytes"] + (["list", "dict", "map"] if depth < 3 else []))
    if kind == "typed":
        return math.nan if rng.random() < 0.1 else new_typed_value(rng)
    if kind == "map":
        return {new_typed_value(rng): new_value(rng, depth + 1) for _ in range(rng.randrange(4))}
    if kind == "text":
        return rng.choice(TEXTS)
    if kind == "array" and HAS_NUMPY:
        return new_array(rng)
    if kind in ("array", "bytes"):
        return rng.randbytes(rng.choice([0, 1, 300, 40_000, 1_200_000 if depth == 0 else 9]))
    if kind == "list":
        return [new_value(rng, depth + 1) for _ in range(rng.randrange(4))]
    return {f"k{i}": new_value(rng, depth + 1) for i in range(rng.randrange(4))}


def make(row):
    rng = random.Random(f"{row['seed']} {row['id']}")
    return {**row, "key": rng.randbytes(1), "a": new_value(rng, 0), "b": new_value(rng, 0)}


def is_equal(got, want):
    if type(got) is not type(want):
        return False
    if isinstance(want, dict):
        return is_equal(list(got.items()), list(want.items()))
    if isinstance(want, (list, tuple)):
        return len(got) == len(want) and all(map(is_equal, got, want))
    if HAS_NUMPY and isinstance(want, np.ndarray):
        return got.flags.writeable and (got.dtype, got.shape, got.tobytes()) == (want.dtype, want.shape, want.tobytes())
    return repr(got) == repr(want)  # Unlike ==, this shows zones, digits and NaN.


def one(doc):
    for name, want in make({"seed": doc["seed"], "id": doc["id"]}).items():
        if not is_equal(doc[name], want):
            raise BadDocument(f"{name} is {doc[name]!r:.300}, want {want!r:.300}")
    return doc


def many(docs):
    return list(map(one, docs))


def generate(doc):
    yield one(doc)


def swap(doc):
    return {"a": doc["b"], "b": doc["a"]}


def remake(row):
    return {"b": make({"seed": row["seed"], "id": row["id"]})["b"]}


def reject(doc):
    if doc["id"] % 17 == 3 and not os.path.exists("fixed"):
        raise BadDocument("planted")
    return one(doc)


def check(doc):
    if doc["id"] == 70 and not os.path.exists("held"):
        os.mkdir("held")
        time.sleep(3600)
    return one(doc)["id"]
