"""Tests bytes, arrays and tensors in a runner. `.ci/sdk test` installs numpy and orjson. Tensors need PyTorch."""

import importlib.util
import io
import json
import os
import random
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import numpy

from weir_sdk import _buffers, _codec, _sections

VECTORS = json.loads((Path(__file__).parents[2] / "testdata/sections.json").read_text())
PREFIX = VECTORS["prefix"]
HAS_TORCH = importlib.util.find_spec("torch") is not None
TYPED_PREFIX = "weir-typed:abcdefghijklmnop"
ENCODE_RESULT = _sections.make_result_encoder(TYPED_PREFIX)
SETTINGS = {
    **{"typed_prefix": TYPED_PREFIX, "has_under": False},
    **dict.fromkeys(["one_call", "tombstones", "stdout_pipe", "output_files", "has_result_port", "merges"], False),
    **dict.fromkeys(
        ["reports_imports", "aligns_results", "stops_at_bug", "gives_back", "splits_files", "has_batch"], False
    ),
    **dict.fromkeys(["project_dir", "missing_file_hint", "args", "batch_input"], ""),
    **{"file": "f.py", "name": "f", "record_max": 1 << 20, "variable_args": None, "threads": 1, "table": None},
}


def encode(value):
    return _sections.attach_collected(ENCODE_RESULT(value))


def read_section(line, stream):
    section = _sections.Section(line.rstrip(b"\n"))
    section.fill_from(bytearray(stream.read(section.size)))
    return section


def restore(section, body):
    documents = [json.loads(line.lstrip("+")) for line in body.splitlines()]
    section.restore(documents, body, keeps_data=False)
    return documents


def receive(vector):
    line = b"\xff" + json.dumps({"prefix": PREFIX, "buffers": [vector["descriptor"]]}).encode()
    _sections._cached_table.cache_clear()
    return restore(read_section(line, io.BytesIO(bytes.fromhex(vector["data"]))), f'"{PREFIX}0"')[0]


def request(frame_id, *documents, **fields):
    body = _sections.join_lines(list(map(encode, documents)))
    section = b"".join([body.table_line(), *body.data]) if type(body) is _sections.BufferedText else b""
    return section + json.dumps({"id": frame_id, "attempt": 1, "body": body, **fields}).encode() + b"\n"


def batch(*documents, first_id=1):
    last_id = first_id + len(documents) - 1
    return b"".join(request(n, document, last=n == last_id) for n, document in enumerate(documents, first_id))


def run(source, requests, chunk_bytes=1 << 20, **settings):
    """Return the documents and errors that a runner sends for each ID."""
    with tempfile.TemporaryDirectory() as directory, tempfile.TemporaryFile() as output:
        Path(directory, "f.py").write_text("import numpy\n" + source)
        script = f"from weir_sdk._runner import main; main({SETTINGS | settings!r})"
        environment = os.environ | {"PYTHONPATH": str(Path(__file__).resolve().parents[1])}
        process = subprocess.Popen(
            [sys.executable, "-B", "-c", script],
            0,
            stdin=subprocess.PIPE,
            stdout=output,
            cwd=directory,
            env=environment,
        )
        with process:
            for start in range(0, len(requests), chunk_bytes):
                process.stdin.write(requests[start : start + chunk_bytes])
        output.seek(0)
        results, frame_id, section = {}, 0, None
        while line := output.readline():
            if line.startswith(b"\xff"):
                section = read_section(line, output)
                continue
            frame = {"id": frame_id + 1, "body": line[1:].decode()} if line.startswith(b"+") else json.loads(line)
            frame_id = frame.get("id", frame_id)
            if "error" in frame:
                results.setdefault(frame_id, []).append(frame["error"])
            elif "body" in frame:
                body = frame["body"]
                documents = restore(section, body) if section else list(map(json.loads, body.splitlines()))
                results.setdefault(frame_id, []).extend(documents)
            section = None
        return results


def random_array(generator):
    names = [*(_buffers.ITEM_SIZES.keys() - {"bfloat16"}), "M8[ns]", "m8[s]", "S3", "V2", "longdouble"]
    dtype = numpy.dtype(generator.choice([*sorted(names), [("a", "i2", (2,)), ("b", "f8")]]))
    shape = generator.choice([(), (0,), (2, 0), (5,), (3, 4), (2, 3, 2), (150, 300)])
    if dtype.name not in _buffers.ITEM_SIZES:
        shape = tuple(min(length, 9) for length in shape)
    array = numpy.arange(numpy.prod(shape)).reshape(shape).astype("int64").astype(dtype)
    array = array.astype(dtype.newbyteorder(generator.choice("<>")))
    return generator.choice([array, array.T, array[::-2]]) if shape else array


class Case(unittest.TestCase):
    def assert_same(self, got, want):
        self.assertTrue(_buffers.is_same(got, want), f"got {got!r:.2000}, want {want!r:.2000}")


class FormatTest(Case):
    def test_vectors_come_back_unchanged(self):
        for vector in VECTORS["valid"]:
            want = {name: value for name, value in vector["descriptor"].items() if name != "spelled"}
            if want["kind"] == "tensor" and not HAS_TORCH:
                continue
            with self.subTest(vector["name"]), mock.patch.object(_codec, "_HAS_ORJSON", False):
                text = encode(receive(vector))
                self.assertEqual((json.loads(text.entries[0]), text.data[0].hex()), (want, vector["data"]))

    def test_missing_packages_give_the_next_best_value(self):
        for packages in {"numpy": numpy}, {}:
            for vector in VECTORS["valid"]:
                if "text" in vector and vector["descriptor"]["kind"] != "bytes":
                    with (
                        self.subTest(vector["name"]),
                        mock.patch.object(_buffers, "import_if_installed", packages.get),
                    ):
                        value = receive(vector)
                        self.assertEqual(isinstance(value, numpy.ndarray), bool(packages))
                        self.assert_same(json.loads(_codec.encode(value)), json.loads(vector["text"]))
        _sections._cached_table.cache_clear()

    def test_invalid_tables_are_rejected(self):
        for name, table in VECTORS["invalid"].items():
            with self.subTest(name), self.assertRaises(ValueError):
                _sections.Section(b"\xff" + table.encode())

    def test_damaged_descriptor_is_a_value_or_a_plain_error(self):
        generator, values = random.Random(1), [None, -1, 0, 2, 1.5, "", "O", "[", "int8", "tensor", [], [1], [[]], {}]
        outcomes = set()
        for _ in range(3000):
            vector = generator.choice(VECTORS["valid"])
            damage = {generator.choice(["kind", "dtype", "shape", "numpy", "bytes"]): generator.choice(values)}
            try:
                outcomes.add(receive(vector | {"descriptor": vector["descriptor"] | damage}) is not None)
            except (TypeError, ValueError):
                outcomes.add(False)
        self.assertEqual(outcomes, {False, True})

    @unittest.skipUnless(_codec._HAS_ORJSON, "needs orjson")
    def test_notation_is_that_of_the_encoder_which_would_print_the_floats(self):
        floats = numpy.ones(1)
        for value, want in ([floats], "orjson"), ([floats, 2**70], None):
            self.assertEqual(json.loads(encode(value).entries[0]).get("notation"), want, value)

    def test_other_arrays_stay_json(self):
        values = [numpy.ma.array([1, 2], mask=[0, 1]), numpy.array([{}, "a"]), numpy.float32(0.5)]
        self.assertEqual(encode(values), '[[1,null],[{},"a"],0.5]')


class RunnerTest(Case):
    def test_random_documents_arrive_equal_and_writable_in_each_mode(self):
        generator = random.Random(1)
        documents = [
            {"n": n, "a": random_array(generator), "deep": [{"b": generator.randbytes(n)}, random_array(generator)]}
            if n % 5
            else {"n": n}
            for n in range(120)
        ]
        single = b"".join(request(n, document) for n, document in enumerate(documents, 1))
        check = "def same(d):\n assert 'a' not in d or d['a'].flags.writeable\n return d\n"
        for source, requests, settings in [
            ("f = same", single, {}),
            ("f = same", single, {"chunk_bytes": 97}),
            ("f = same", single, {"threads": 4}),
            ("async def f(d): return same(d)", single, {}),
            ("def f(d): yield same(d)", single, {}),
            ("f = same", request(1, *documents), {}),
            ("def f(rows): return list(map(same, rows))", batch(*documents), {}),
        ]:
            with self.subTest(source, **settings):
                results = run(check + source, requests, **settings)
                self.assert_same([document for n in sorted(results) for document in results[n]], documents)

    def test_reused_array_is_sent_as_it_was(self):
        for size in 3, 100_000:
            fill = f"a = numpy.zeros({size})\ndef fill(n):\n a[:] = n\n return {{'a': a}}\n"
            for source, requests in [
                ("f = fill", b" 1\n 2\n 3\n"),
                ("f = fill", request(1, 1) + request(2, 2) + request(3, 3)),
                ("f = fill", request(1, 1, 2, 3)),
                ("def f(d): return map(fill, d)", request(1, [1, 2, 3])),
                ("def f(rows): return map(fill, rows)", batch(1, 2, 3)),
            ]:
                with self.subTest(requests, size=size):
                    results = run(fill + source, requests)
                    self.assertEqual([row["a"].max() for rows in results.values() for row in rows], [1, 2, 3])

    def test_references_to_one_buffer_are_independent(self):
        zeros = numpy.zeros(2)
        results = run("def f(d):\n d[0][0] = 1\n return d[1]", request(1, [zeros, zeros]))
        self.assert_same(results, {1: [zeros]})

    def test_merge_sees_changes_in_place(self):
        document = {"same": numpy.full(5000, numpy.nan), "changed": [numpy.zeros(5000)], "data": b"x"}
        want = {"changed": [numpy.zeros(5000)]}
        want["changed"][0][2500] = 1e-30
        change = "def change(d): d['changed'][0][2500] = 1e-30\n"
        self.assert_same(run(change + "f = change", request(1, document), merges=True), {1: [want]})
        self.assert_same(run(change + "def f(b): return map(change, b)", batch(document), merges=True), {1: [want]})
        self.assertEqual(run("def f(d): pass", request(1, document), merges=True), {})

    def test_rows_of_a_batch_are_arrays(self):
        results = run("def f(rows): return numpy.eye(2, dtype='f4')", batch(0, 0))
        self.assert_same(results, {1: [numpy.array([1, 0], "f4")], 2: [numpy.array([0, 1], "f4")]})

    def test_limits_fail_only_their_line(self):
        source = "def f(n): return [b'%d' % i for i in range(-n)] if n < 0 else bytes(n)"
        results = run(source, request(1, (256 << 20) + 1) + request(2, 5000), record_max=1000)
        self.assertRegex(results[1][0], "more than 256 MiB")
        self.assertEqual(results[2], [bytes(5000)])
        results = run("def f(d): return numpy.array(['a'] * 1000)", request(1, 0), record_max=1000)
        self.assertRegex(results[1][0], "too many dates or strings")

    def test_error_says_how_to_convert(self):
        source = "class Frame:\n def __array__(self): pass\ndef f(d): return d and {'a': b'x', 'b': Frame()} or [1]"
        results = run(source, request(1, 1) + request(2, 0))
        self.assertRegex(results[1][0], r"at \.b: convert it with numpy\.asarray")
        self.assertEqual(results[2], [[1]])

    @unittest.skipUnless(HAS_TORCH, "needs PyTorch")
    def test_tensors(self):
        import torch

        tensors = [torch.arange(60_000).reshape(200, 300).T.bfloat16(), torch.tensor(True), torch.zeros(2, 0)]
        tensors += [torch.ones(2, requires_grad=True), torch.tensor([1 + 2j]).conj()]
        self.assert_same(run("def f(d): return d", request(1, tensors)), {1: [tensors]})
        with mock.patch.object(_buffers, "import_if_installed", {}.get):
            without_numpy = encode(tensors).data
        self.assertEqual(list(map(bytes, without_numpy)), list(map(bytes, encode(tensors).data)))
        results = run("def f(d): d['a'].add_(1)", request(1, {"a": tensors[3], "b": tensors[0]}), merges=True)
        self.assert_same(results, {1: [{"a": torch.full((2,), 2.0)}]})
        results = run("import torch\ndef f(d): return torch.eye(2)", batch(0, 0))
        self.assert_same(results[2], [torch.tensor([0.0, 1.0])])


class BatchTest(Case):
    def test_next_batch_is_assembled_during_a_call(self):
        source = """
import threading
from weir_sdk._calls import Caller
assemble, assembled = Caller.assemble, threading.Semaphore(0)
def count(*arguments):
    batch = assemble(*arguments)
    assembled.release()
    return batch
Caller.assemble = count
def wait(rows):
    for _ in range(2 if rows[0] == 1 else 0):
        assert assembled.acquire(timeout=60)
    return rows
"""
        for function in "f = wait", "async def f(rows): return wait(rows)":
            results = run(source + function, batch(1, 2) + batch(3, first_id=3), has_batch=True)
            self.assertEqual(list(results.items()), [(1, [1]), (2, [2]), (3, [3])])

    def test_numpy_stacks_what_has_one_shape(self):
        ones, zeros = numpy.ones(2, "f4"), numpy.zeros(3, "f4")
        for values, want in [
            ([ones, ones], "float32 (2, 2)"),
            ([ones, zeros], "object (2,)"),
            ([[1, 2], [3, 4.5]], "float64 (2, 2)"),
            ([[1], [2, 3]], "object (2,)"),
            ([1, 2], "int64 (2,)"),
            ([True, False], "bool (2,)"),
            ([1, None], "object (2,)"),
            ([2**53 + 1, 0.5], "object (2,)"),
            (["a", b"b\0"], "object (2,)"),
        ]:
            source = "def f(d): return {'a': d['a'], 'type': [f\"{d['a'].dtype} {d['a'].shape}\"] * 2}"
            results = run(source, batch(*({"a": value} for value in values)), has_batch=True, batch_input="numpy")
            self.assert_same(results, {n: [{"a": value, "type": want}] for n, value in enumerate(values, 1)})

    def test_frames_keep_the_values_that_a_function_leaves_alone(self):
        documents = [
            {"id": 1, "big": 2**62 + 1, "n": 1, "point": {"x": 1}, "pixels": numpy.eye(2, dtype="u1"), "raw": b"\xff"},
            {"id": 2, "big": None, "point": {"y": [2]}, "pixels": numpy.ones((2, 2), "u1"), "raw": b""},
        ]
        want = [document | {"twice": 2 * document["id"]} for document in documents]
        for library, module, expression in [
            ("numpy", "numpy", "d | {'twice': d['id'] * 2}"),
            ("pandas", "pandas", "d.assign(twice=d['id'] * 2)"),
            ("polars", "polars", "d.with_columns(twice=d['id'] * 2)"),
            ("arrow", "pyarrow", "d.append_column('twice', [[2, 4]])"),
        ]:
            with self.subTest(library):
                if not importlib.util.find_spec(module):
                    self.skipTest(f"needs {module}")
                results = run(f"def f(d): return {expression}", batch(*documents), has_batch=True, batch_input=library)
                self.assert_same(results[1] + results[2], want)

    def test_merge_sees_changes_of_columns_in_place(self):
        requests = batch({"a": numpy.zeros(2), "n": 1}, {"a": numpy.zeros(2), "n": 0.5})
        results = run("def f(d): d['a'][1] += 1", requests, has_batch=True, batch_input="numpy", merges=True)
        self.assert_same(results, {2: [{"a": numpy.ones(2)}]})

    def test_other_rows_are_an_error(self):
        settings = {"has_batch": True, "batch_input": "numpy"}
        results = run("def f(d): return {'a': d['a'][1:]}", batch({"a": 1}, [1], {"a": 2}), **settings)
        self.assertRegex(results[1][0], "1 rows for 2")
        self.assertRegex(results[2][0], "must be an object")
        if importlib.util.find_spec("pandas"):
            results = run("def f(d): return d[::-1]", batch({"a": 1}, {"a": 2}), **settings | {"batch_input": "pandas"})
            self.assertRegex(results[1][0], "another pandas index")


if __name__ == "__main__":
    unittest.main()
