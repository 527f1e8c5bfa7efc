"""Tests weir_sdk.map with the weir on the PATH. sdk_map.txtar runs it in an empty directory."""

import dataclasses
import importlib.util
import itertools
import os
import subprocess
import sys
import textwrap
import time
import unittest
from decimal import Decimal
from functools import partial
from pathlib import Path

import weir_sdk
from weir_sdk import DROP, WeirError


def identity(item):
    return item


def change_item(item):
    item["b"] = 2


def slow_first(n):
    time.sleep(0.3 if n == 0 else 0)
    return DROP if n % 3 == 2 else n


def iterate(n):
    return iter(range(n))


def invert(n):
    return 1 / n


def log_call(n, log):
    with open(log, "a") as file:
        print(n, file=file)
    return os.getpid()


def sleep(seconds):
    time.sleep(seconds)


def count(items):
    return len(items)


def describe(item):
    return type(item).__name__, item


async def stack(batch):
    return [(item, len(batch)) for item in batch]


def run_script(text, *arguments, **variables):
    """Return the stdout and the stderr of a script."""
    Path("script.py").write_text("import sys, weir_sdk\n" + textwrap.dedent(text))
    command, environment = [sys.executable, "script.py", *arguments], {**os.environ, **variables}
    result = subprocess.run(command, capture_output=True, text=True, check=False, env=environment)
    return result.stdout.strip(), result.stderr


@dataclasses.dataclass(frozen=True)
class Point:
    x: int


class Scale:
    def __init__(self, factor, label):
        self.factor, self.label = factor, label

    def __call__(self, batch):
        return [[self.label, self.factor * n] for n in batch]


class MapTest(unittest.TestCase):
    def test_values(self):
        items = [None, "", "text", "7", "a\nb", 1.0, 2**70, False, [], {}, {"result": None, "error": "é"}, None]
        self.assertEqual(repr(list(weir_sdk.map(identity, items))), repr(items))
        self.assertEqual(list(weir_sdk.map(identity, [])), [])
        self.assertNotIn("map", weir_sdk.__all__)

    def test_large_item(self):
        self.assertEqual([len(text) for text in weir_sdk.map(identity, ["x" * 2**20], record_max="4MiB")], [2**20])

    def test_iterator_fails_before_its_first_value(self):
        self.assertRaisesRegex(WeirError, "(?s)item 0 failed.*return a list", next, weir_sdk.map(iterate, [2]))

    def test_order(self):
        self.assertEqual(list(weir_sdk.map(slow_first, range(6), procs=2)), [0, 1, None, 3, 4, None])

    def test_settings(self):
        results = weir_sdk.map(Scale, [1, 2, 3], batch={"lines": 2}, args={"factor": 2, "label": "${HOME} 😀"})
        self.assertEqual(list(results), [["${HOME} 😀", n] for n in (2, 4, 6)])
        with self.assertRaisesRegex(WeirError, "code 78.*prcs"):
            list(weir_sdk.map(identity, [1], prcs=2))

    def test_failure_follows_the_earlier_results(self):
        results = weir_sdk.map(invert, [1, 2, 0, 4], attempts=1)
        self.assertEqual([next(results), next(results)], [1, 0.5])
        with self.assertRaisesRegex(WeirError, r"(?s)item 2 failed: .*in invert\n.*ZeroDivisionError"):
            next(results)
        results = weir_sdk.map(identity, [1, (n for n in [])])
        self.assertEqual(next(results), 1)
        self.assertRaises(TypeError, next, results)

    def test_second_call_computes_only_what_is_missing(self):
        for items in ([1, 2], [3, 2, 1]):
            self.assertEqual(
                len(list(weir_sdk.map(log_call, items, data_dir="state", args={"log": "calls"}))), len(items)
            )
        self.assertEqual(sorted(Path("calls").read_text().split()), ["1", "2", "3"])

    def test_leaving_stops_an_endless_run(self):
        items = itertools.count()
        pid = next(weir_sdk.map(log_call, items, args={"log": os.devnull}, procs=1))
        self.assertRaises(ProcessLookupError, os.kill, pid, 0)

    def test_closure(self):
        def adder(amount):
            return lambda n: n + amount

        try:
            import cloudpickle  # noqa: F401
        except ImportError:
            self.assertRaisesRegex(WeirError, "install cloudpickle", weir_sdk.map, adder(1), [1])
            return
        for amount in (1, 2):
            self.assertEqual(list(weir_sdk.map(adder(amount), [1], data_dir="state")), [1 + amount])
        self.assertEqual(list(Path().glob(".weir-map-*")), [])
        Path("model.py").write_text(
            "import os, weir_sdk\nclass Model:\n def __call__(self, n): return os.getpid()\n"
            "print(list(weir_sdk.map(Model(), [1], data_dir='state')))\n"
        )
        first, second = (subprocess.check_output([sys.executable, "model.py"]) for _ in range(2))
        self.assertEqual(first, second, "the second run has not remembered the result")

    def test_script_keeps_its_arguments(self):
        Path("scaled.py").write_text(
            "import sys, weir_sdk\nFACTOR = int(sys.argv[1])\ndef f(n): return n * FACTOR\n"
            "if __name__ == '__main__': print(list(weir_sdk.map(f, [3], env={'A': '${B}'})))\n"
        )
        self.assertEqual(subprocess.check_output([sys.executable, "scaled.py", "10", "${C}"], text=True), "[30]\n")

    def test_pickle(self):
        shared = {"a", "b"}
        items = [Path("a"), b"\xff" * 2**20, Decimal("1.5"), {7: (float("inf"),)}, Point(1), {Point(2), 3}, None]
        *results, (_, pair) = weir_sdk.map(describe, [*items, [shared, shared]], pickle=True)
        self.assertEqual(results, [describe(item) for item in items])
        self.assertIs(pair[0], pair[1])
        results = weir_sdk.map(stack, [b"a"], pickle=True, batch={"lines": 2})
        self.assertEqual(list(results), [(b"a", 1)])

    def test_nested_sets_are_sorted_once(self):
        nested = frozenset()
        for _ in range(40):
            nested = frozenset([(0, nested), (1, nested)])
        self.assertEqual(list(weir_sdk.map(count, [nested], pickle=True)), [2])

    @unittest.skipUnless(importlib.util.find_spec("cloudpickle"), "needs cloudpickle")
    def test_result_of_a_local_class_fails_alone(self):
        class Local:
            pass

        failed, result = weir_sdk.map(lambda n: n or Local(), [0, 1], pickle=True, return_exceptions=True)
        self.assertEqual((type(failed), result), (WeirError, 1))

    def test_results_equal_those_of_a_loop(self):
        items = [[1.5, {"a": None}], {7: 1}, Decimal("1.5"), float("inf"), (1, 2), Point(1), [{"weir_sdk.pickle": ""}]]
        for function in identity, describe:
            self.assertEqual(repr(list(weir_sdk.map(function, items))), repr([function(item) for item in items]))
        self.assertEqual(list(weir_sdk.map(stack, [b"a"], batch={"lines": 2})), [(b"a", 1)])
        self.assertEqual(list(weir_sdk.map(change_item, [{"a": 1}])), [None])

    def test_changed_value_is_an_error_where_pickles_are_not_allowed(self):
        with self.assertRaisesRegex(TypeError, "an item, which has a key of type int: pass pickle=True"):
            list(weir_sdk.map(identity, [{7: 1}], accept="true"))
        with self.assertRaisesRegex(WeirError, "the result, which has a value of type tuple: pass pickle=True"):
            list(weir_sdk.map(describe, [1], accept="true"))

    def test_return_exceptions(self):
        failed, result = weir_sdk.map(invert, [0, 2], attempts=1, return_exceptions=True)
        self.assertEqual((type(failed), result), (WeirError, 0.5))
        (failed,) = weir_sdk.map(sleep, [60], attempts=1, deadline="1s", return_exceptions=True)
        self.assertIn("deadline=", str(failed))

    def test_forget_and_keep(self):
        script = """
            def scale(n): return n * int(sys.argv[1]) * %d
            if __name__ == "__main__": print(*weir_sdk.map(scale, [1], data_dir="kept", **{%s}))
        """
        self.assertEqual(run_script(script % (1, ""), "2"), ("2", ""))
        self.assertEqual(run_script(script % (1, ""), "2"), ("2", ""))
        self.assertEqual(run_script(script % (10, "'keep': True"), "2")[0], "2")
        self.assertEqual(run_script(script % (10, "'forget': True"), "2")[0], "20")

    def test_arguments_count_if_a_worker_reads_them(self):
        script = """
            import os
            def f(n): return [os.getpid(), %s]
            if __name__ == "__main__": print(*weir_sdk.map(f, [1], data_dir="arguments"))
        """
        for expression, results in (("sys.argv[0]", 1), ("sys.argv[1:]", 2)):
            outputs = [run_script(script % expression, argument)[0] for argument in "aba"]
            self.assertEqual((len(set(outputs)), outputs[2]), (results, outputs[0]), outputs)

    def test_files_with_items_are_not_code(self):
        script = """
            import itertools, os
            def f(n): return [os.getpid(), n]
            if __name__ == "__main__":
                results = weir_sdk.map(f, itertools.count(), data_dir="items")
                print(next(results), open("more.txt").read())  # The workers run, as for a generator's later items.
                results.close()
        """
        outputs = []
        for text in ("old", "new"):
            Path("more.txt").write_text(text)
            outputs.append(run_script(script)[0])
        self.assertEqual(outputs[1], outputs[0].replace("old", "new"))

    def test_changed_file_needs_a_decision(self):
        script = """
            def f(n): return open("prompt.txt").read()
            if __name__ == "__main__": print(*weir_sdk.map(f, [1], data_dir="prompted", **{%s}))
        """
        Path("prompt.txt").write_text("old")
        self.assertEqual(run_script(script % "")[0], "old")
        Path("prompt.txt").write_text("new")
        self.assertRegex(run_script(script % "")[1], "WeirError: .*prompt.txt changed.*keep=True.*forget=True")
        self.assertEqual(run_script(script % "'forget': True")[0], "new")

    @unittest.skipUnless(importlib.util.find_spec("cloudpickle"), "needs cloudpickle")
    def test_closure_keeps_its_results(self):
        script = """
            import dataclasses, os
            @dataclasses.dataclass(frozen=True)
            class Word:
                text: str
            def main(words, others):
                def f(word):
                    return Word(str((word.text in words, word in others, word.text in {"x", "y"}, os.getpid(), %d)))
                (result,) = weir_sdk.map(f, [Word("a")], data_dir="sets", pickle=True, keep=%s)
                print(type(result) is Word, result.text)
            main(set("abcdef"), {Word(text) for text in "abcdef"})
        """
        first = run_script(script % (1, False), PYTHONHASHSEED="1")
        self.assertRegex(first[0], r"^True \(True, True, False, \d+, 1\)$", first[1])
        self.assertEqual(run_script(script % (1, False), PYTHONHASHSEED="2"), first)
        self.assertEqual(run_script(script % (2, True))[0], first[0])

    @unittest.skipUnless(importlib.util.find_spec("cloudpickle"), "needs cloudpickle")
    def test_keep_takes_no_other_function_s_results(self):
        def adder(amount):
            def add(n):
                return n + amount

            return add

        for first, second in ((partial(pow, 2), partial(divmod, 2)), (adder(1), adder(2))):
            self.assertEqual(list(weir_sdk.map(first, [1], data_dir="shared", keep=True)), [2])
            self.assertRaisesRegex(ValueError, "top level", weir_sdk.map, second, [1], data_dir="shared", keep=True)

    def test_unguarded_script(self):
        Path("unguarded.py").write_text("import weir_sdk\ndef f(n): return n\nlist(weir_sdk.map(f, [1]))\n")
        result = subprocess.run([sys.executable, "unguarded.py"], capture_output=True, text=True, check=False)
        self.assertRegex(result.stderr, '(?s)WeirError: .*call it under if __name__ == "__main__"')


if __name__ == "__main__":
    unittest.main()
