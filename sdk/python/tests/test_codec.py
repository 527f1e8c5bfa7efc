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
import zoneinfo
from unittest import mock

import numpy
import pydantic

from weir_sdk import _codec, _exact_numbers, _sections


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


encode_row = _exact_numbers.with_long_numbers(_codec.encode)


class ExactNumbersTest(unittest.TestCase):
    def test_no_number_changes(self):
        generator = random.Random(1)
        adapt = _exact_numbers.make_decoder_adapter({"is_parquet": False})

        def digits():
            return str(generator.getrandbits(generator.choice([3, 25, 50, 100])))

        for has_orjson in (False, True):
            for _ in range(5000):
                number = f"{digits()}.{digits()}" + generator.choice(["", "", "000", "e5", "E-320", "e400"])
                text = f'{{"x":{number},"y":[{number}]}}'
                with mock.patch.object(_codec, "_HAS_ORJSON", has_orjson):
                    value = adapt(_codec.decoder_for(text.encode()), text.encode())(text)
                    got = json.loads(encode_row(value), parse_float=decimal.Decimal)
                self.assertEqual(got, json.loads(text, parse_float=decimal.Decimal))

    def test_large_double_of_postgres_is_a_float(self):
        self.assertEqual(repr(_exact_numbers.exact_decoder(decimal.Decimal)("9.999999999999999e+22")), "1e+23")

    def test_long_number_as_a_key_is_text(self):
        number = _exact_numbers.LongNumber("1.234567890123456789")
        self.assertEqual(encode_row({number: number}), f'{{"{number}":{number}}}')


PREFIX = "weir-typed:abcdefghijklmnop"
encode_typed = _sections.make_result_encoder(PREFIX)
decode_typed = _sections.with_types(PREFIX, _codec.decode_exactly)
Color = enum.Enum("Color", {"RED": "red", "a|b": (1, "=")})
Name = enum.Enum("Name", {"ANN": "ann"}, type=str)
Mode = enum.IntFlag("Mode", "READ WRITE")
TWICE_IN_PARIS = datetime.datetime(2026, 10, 25, 2, 30, tzinfo=zoneinfo.ZoneInfo("Europe/Paris"), fold=1)


class Payment(pydantic.BaseModel):
    at: list[datetime.datetime]
    waits: dict[int, datetime.timedelta]
    color: Color
    day: datetime.date

    @pydantic.field_serializer("day")
    def _format_day(self, day):
        return day.strftime("%d/%m")


class TypedValuesTest(unittest.TestCase):
    def assert_arrives(self, value, want):
        for has_orjson in (False, True):
            with self.subTest(value, orjson=has_orjson), mock.patch.object(_codec, "_HAS_ORJSON", has_orjson):
                self.assertEqual(repr(decode_typed(encode_typed(value))), repr(want))

    def test_values_arrive_as_they_were(self):
        for value in [
            *[TWICE_IN_PARIS, TWICE_IN_PARIS.replace(month=3, day=29, fold=0), TWICE_IN_PARIS.timetz()],
            *[datetime.datetime.min, datetime.datetime.max.replace(tzinfo=datetime.timezone.utc), datetime.date.max],
            *[datetime.timedelta(), datetime.timedelta.min, datetime.timedelta(-1, 1, 10)],
            *map(decimal.Decimal, ["9.50", "1E+3", "NaN", "-Infinity"]),
            *[uuid.UUID(int=1), *Color, Name.ANN, Mode.READ, Mode.READ | Mode.WRITE],
            *[float("nan"), -float("inf"), 2.0, 2**70, True, None],
        ]:
            for document in value, {"a": value, "b": None}, [{"a": [1, value]}], {value: "a", "b": {value: value}}:
                self.assert_arrives(document, document)

    def test_other_objects_become_dicts_with_typed_values(self):
        self.assert_arrives([Point(Name.ANN, {1: 2})], [{"x": Name.ANN, "_hidden": {1: 2}}])
        self.assert_arrives(collections.OrderedDict({b"\xff'": uuid.UUID(int=1)}), {b"\xff'": uuid.UUID(int=1)})
        self.assert_arrives({numpy.int64(1): numpy.datetime64("2026-01-02")}, {1: datetime.date(2026, 1, 2)})
        moments = [TWICE_IN_PARIS, datetime.datetime(2026, 1, 2, tzinfo=datetime.timezone.utc)]
        fields = {"at": moments, "waits": {1: datetime.timedelta(400, 3700)}, "color": Color.RED}
        self.assert_arrives(Payment(**fields, day="2026-01-02"), fields | {"day": "02/01"})

    def test_spellings_of_taps(self):
        for spelled, want in {
            "Tq|2026-01-02 03:04:00.5+00": datetime.datetime(2026, 1, 2, 3, 4, 0, 500000, datetime.timezone.utc),
            "TqEurope/Paris|2026-10-25 01:30:00+00": TWICE_IN_PARIS,
            "Nq3=9.5": decimal.Decimal("9.500"),
            "Fg=1": 1.0,
            "PqPT90S=90000": datetime.timedelta(seconds=90),
            r"Bq|a\\x5C\\xFF": b"a\\\xff",
            r"Bg|\\x00ff": b"\0\xff",
            **{f"Tq|{text}": text for text in ["10000-01-01 00:00:00", "2026-01-02 24:00:00", "infinity"]},
            "?x=[1]": [1],
        }.items():
            self.assertEqual(repr(decode_typed(f'"{PREFIX}{spelled}"')), repr(want))

    def test_member_needs_its_class(self):
        with self.assertRaisesRegex(_codec.UnknownType, r"'a', shop\.Size\.S is a member .* has not imported"):
            decode_typed(f'{{"a":"{PREFIX}Epshop:Size:S|s"}}')


if __name__ == "__main__":
    unittest.main()
