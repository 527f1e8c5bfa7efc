"""Tests the parts of pipelines in Python that need no weir."""

import json
import unittest

import weir_sdk as weir
from weir_sdk._failures import _describe
from weir_sdk._graph import format_file, name_roles
from weir_sdk._launch import _format_flags
from weir_sdk._results import decode_results
from weir_sdk._run_errors import split_exception


def format_pipeline(pipeline):
    names = name_roles(pipeline._sinks)
    return format_file(names, {role: role.keys for role in names}, {}, "").text


class GraphTest(unittest.TestCase):
    def test_names(self):
        rows = weir.read("a")
        stream = weir.merge(rows.map(abs).map(lambda n: n), rows.map(abs), rows.map(len, name="abs_2"))
        self.assertIn(
            "  read -> abs\n  abs -> after_abs\n  read -> abs_3\n  read -> abs_2\n  after_abs, abs_3, abs_2 -> merge\n",
            format_pipeline(stream.write("b")),
        )
        self.assertRaisesRegex(
            ValueError, "two roles are named a", format_pipeline, rows.role("a").role("a").write("b")
        )

    def test_settings_are_copied(self):
        command = ["cat"]
        stream = weir.read("s3://a/*").role("copy", exec=command, batch=2)
        command.append("-n")
        self.assertIn('  copy: {exec: ["cat"], batch: {lines: 2}}\n', format_pipeline(stream.write("b")))

    def test_text_that_weir_might_expand(self):
        for keys in {"under": "${A}"}, {"sh": weir.variable("A")}, {"exec": ["$" + weir.variable("A")]}:
            self.assertRaisesRegex(
                ValueError, "cannot contain", format_pipeline, weir.read("a").role("b", **keys).write("c")
            )

    def test_flags(self):
        flags = {
            "on": ["a", "b"],
            "forget": ["c", "d"],
            "set": {"e": 1},
            "update": True,
            "resume": False,
            "max_dead": 0,
        }
        self.assertEqual(
            " ".join(_format_flags(flags)), "--on=a,b --forget=c --forget=d --set=e=1 --update --max-dead=0"
        )

    def test_results_in_any_chunks(self):
        prefix = "p" * 16
        table = json.dumps({"prefix": prefix, "buffers": [{"kind": "bytes", "bytes": 3}]})
        data = b"1\n\xff" + table.encode() + b"\n\n\xff\n" + f'["{prefix}0"]\n"{prefix}0"\ntext\n'.encode()
        for size in range(1, len(data) + 1):
            chunks = [data[start : start + size] for start in range(0, len(data), size)]
            self.assertEqual(list(decode_results(chunks, "weir-typed:")), [1, [b"\n\xff\n"], b"\n\xff\n", "text"], size)

    def test_exceptions(self):
        for error in KeyError("a"), FileNotFoundError(2, "gone"), ValueError({1}), json.JSONDecodeError("a", "b", 0):
            text, rebuilt = split_exception("reason" + _describe(error))
            self.assertEqual((text, type(rebuilt), str(rebuilt)), ("reason", type(error), str(error)))

    def test_only_exceptions_are_rebuilt(self):
        for module, name in ("builtins", "print"), ("builtins", "dict"), ("builtins", "SystemExit"), ("wave", "Error"):
            description = json.dumps({"module": module, "name": name, "args": [], "attributes": {}})
            self.assertEqual(split_exception("reason\nexception: " + description), ("reason", None))


if __name__ == "__main__":
    unittest.main()
