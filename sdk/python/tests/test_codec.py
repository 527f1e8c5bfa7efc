"""Tests that values are the same with and without orjson. `.ci/sdk test` installs the libraries."""

import collections
import dataclasses
import datetime
import decimal
import enum
import json
import random
import unittest
import uuid
from unittest import mock

import numpy
import pydantic

from weir_sdk import _codec, _exact_numbers, _parquet_values


@dataclasses.dataclass
class Point:
    x: float
    _hidden: int = 1


class Order(pydantic.BaseModel):
    day: datetime.date
    price: decimal.Decimal
    score: float


REORDERED = collections.OrderedDict(a=1, b=2)
REORDERED.move_to_end("a")

VALUES = [
    (REORDERED, {"b": 2, "a": 1}),
    (numpy.array([(1, "2030-01-02")], dtype="int8,datetime64[ns]"), [[1, "2030-01-02T00:00:00"]]),
    ([numpy.datetime64("2030-01-02"), numpy.timedelta64("NaT", "s"), numpy.longdouble(0.5)], ["2030-01-02", None, 0.5]),
    (numpy.float32(0.1), float(numpy.float32(0.1))),
    ([numpy.float64(0.1), numpy.int64(2**62), numpy.bool_(True), numpy.str_("a")], [0.1, 2**62, True, "a"]),
    (numpy.array([[1, numpy.nan], [3, numpy.inf]], dtype="float32").T, [[1.0, 3.0], [None, "Infinity"]]),
    (numpy.array(["2030-01-02T03:04:05", "NaT"], dtype="datetime64[ns]"), ["2030-01-02T03:04:05", None]),
    (datetime.datetime(2030, 1, 2, tzinfo=datetime.timezone.utc), "2030-01-02T00:00:00+00:00"),
    ([decimal.Decimal("0.10"), decimal.Decimal("NaN")], ["0.10", None]),
    (uuid.UUID(int=1), "00000000-0000-0000-0000-000000000001"),
    (Point(float("nan")), {"x": None, "_hidden": 1}),
    (Order(day="2030-01-02", price="1.50", score="nan"), {"day": "2030-01-02", "price": "1.50", "score": None}),
    (enum.Enum("Color", {"RED": "red"}).RED, "red"),
    (collections.namedtuple("Pair", "a b")(1, 2), [1, 2]),
    ({1: 2**70, numpy.int64(2): "\ud83d"}, {"1": 2**70, "2": "\ud83d"}),
]


class CodecTest(unittest.TestCase):
    def setUp(self):
        self.assertTrue(_codec._HAS_ORJSON)

    def test_encoding(self):
        for has_orjson in (False, True):
            for value, want in VALUES:
                with self.subTest(value, orjson=has_orjson), mock.patch.object(_codec, "_HAS_ORJSON", has_orjson):
                    self.assertEqual(repr(json.loads(_codec.encode(value).encode())), repr(want))

    def test_error_names_the_field(self):
        with self.assertRaisesRegex(TypeError, r"JSON has no bytes, at \.a\[1\]\.b"):
            _codec.encode({"a": [1, {"b": b""}]})
        with self.assertRaisesRegex(TypeError, r"JSON has no tuple as a key, at \.a"):
            _codec.encode({"a": {(1, 2): 3}})
        with self.assertRaisesRegex(TypeError, r"at \.a"):
            _codec.encode({"a": pydantic.create_model("Opaque", b=(object, ...))(b=object())})

    def test_times_never_become_numbers(self):
        for value in (numpy.timedelta64(1, "ns"), numpy.timedelta64(1, "s"), numpy.datetime64("12000-01-01")):
            with self.subTest(value), self.assertRaisesRegex(TypeError, r"at \.a\[0\]"):
                _codec.encode({"a": numpy.array([value])})

    def test_items_of_a_batch_are_converted_alike(self):
        times = numpy.array(["2030-01-02T03:04:05"], dtype="datetime64[ns]")
        self.assertEqual(_codec.encode(_codec.to_list(times)), '["2030-01-02T03:04:05"]')

    def test_random_text_decodes_equally(self):
        def outcome(decode, text):
            try:
                return repr(decode(text))
            except ValueError:
                return "invalid"

        tokens = [*'[]{}":,-.e019 ', "922337203", "6854775808", '"\\ud83d"', '"a":', "NaN", "null", "\ufeff"]
        generator = random.Random(1)
        for _ in range(50_000):
            text = "".join(generator.choices(tokens, k=generator.randint(1, 6)))
            fast = _codec.decoder_for(text.encode())
            self.assertEqual(outcome(fast, text), outcome(_codec.decode_exactly, text), text)


class ExactNumbersTest(unittest.TestCase):
    def test_no_number_changes(self):
        generator = random.Random(1)
        adapt = _exact_numbers.make_decoder_adapter({"type": {"x": "float"}, "keeps_digits": True})

        def digits():
            return str(generator.getrandbits(generator.choice([3, 25, 50, 100])))

        for has_orjson in (False, True):
            for _ in range(5000):
                number = f"{digits()}.{digits()}" + generator.choice(["", "", "000", "e5", "E-320", "e400"])
                text = f'{{"x":{generator.choice([number, json.dumps("NaN")])},"y":[{number}]}}'
                with mock.patch.object(_codec, "_HAS_ORJSON", has_orjson):
                    value = adapt(_codec.decoder_for(text.encode()), text.encode())(text)
                    got = json.loads(_exact_numbers.encode_row(value), parse_float=decimal.Decimal)
                self.assertNotIsInstance(value["x"], str)
                self.assertEqual(got, json.loads(text, parse_float=decimal.Decimal))

    def test_large_double_of_postgres_is_a_float(self):
        self.assertEqual(repr(_exact_numbers.exact_decoder(decimal.Decimal)("9.999999999999999e+22")), "1e+23")

    def test_long_number_as_a_key_is_text(self):
        number = _exact_numbers.LongNumber("1.234567890123456789")
        self.assertEqual(_exact_numbers.encode_row({number: number}), f'{{"{number}":{number}}}')


class ParquetValuesTest(unittest.TestCase):
    def test_no_text_changes(self):
        """Whether or not a text is taken for a value, it comes back as the same value of the same column."""
        generator = random.Random(1)
        tokens = ["2026-01-02", "0000-13-40", " ", "03:04:00", "24:00:00", ".5", ".000001", ".123456789", "+00", "NaN"]
        tokens += ["\\", "\\x", "\\x5C", "\\x41", "\\xFF", "\\n", "a", "é", "'", str(uuid.UUID(int=1))]
        for kind in "float", "bytes", "uuid", "date", "time", "timestamp":
            columns = {"type": ["list", kind], "keeps_digits": False}
            decode, converted = _parquet_values.make_decoder_adapter(columns)(_codec.decode_exactly, None), 0
            texts = ["".join(generator.choices(tokens, k=generator.randint(1, 4))) for _ in range(5000)]
            for text in [*texts, "2026-01-02 03:04:00", "2026-01-02 03:04:10.5+00", "2026-01-02 24:00:00"]:
                values = decode(json.dumps([text]))
                converted += not isinstance(values[0], str)
                self.assertEqual(json.loads(_parquet_values._text_encoder.encode(values)), [text], kind)
            self.assertGreater(converted, 0, kind)

    def test_maps_have_typed_keys(self):
        types = {"a": ["map", "integer", "date"], "b": ["map", "date", None], "c": ["map", ["decimal", 1], "float"]}
        decode = _parquet_values.make_decoder_adapter({"type": types, "keeps_digits": True})(
            _codec.decode_exactly, None
        )
        text = '{"a":{"1":"2026-01-02"},"b":{"2026-01-02":"x"},"c":{"1.5":"-Infinity"}}'
        day = datetime.date(2026, 1, 2)
        self.assertEqual(decode(text), {"a": {1: day}, "b": {day: "x"}, "c": {decimal.Decimal("1.5"): -numpy.inf}})
        self.assertEqual(_parquet_values.encode_row(decode(text)), text)


if __name__ == "__main__":
    unittest.main()
