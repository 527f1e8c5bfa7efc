"""Tests pipelines in Python with the weir on the PATH. sdk_pipeline.txtar and .ci/sdk-pipelines run it."""

import importlib.util
import itertools
import json
import os
import pty
import select
import signal
import subprocess
import sys
import tempfile
import textwrap
import time
import unittest
from pathlib import Path

import weir_sdk as weir
from weir_sdk._discovery import user_addresses


def needs(module):
    return unittest.skipUnless(importlib.util.find_spec(module), f"needs {module}")


def double(n):
    return 2 * n


def is_odd(n):
    return n % 2


async def are_odd(numbers):
    return [n % 2 for n in numbers]


def repeat(n):
    return [n] * n


def left(row):
    return {"left": row["id"]}


def right(row):
    return {"right": -row["id"]}


def echo(_, **args):
    return args


def size(file):
    return {"name": os.path.basename(file["path"]), "data": file["bytes"] * 2}


def to_array(n):
    import numpy

    return {"pixels": numpy.full((300, 500), n, "uint8")}


class Scale:
    def __init__(self, factor):
        self.factor = factor

    def __call__(self, batch):
        return [self.factor * n for n in batch]


class Rejected(Exception):
    def __init__(self, *, code):
        super().__init__(f"code {code}")
        self.code = code


def reject_two(n):
    if n == 2:
        raise Rejected(code=7)
    return n


def fail_in_unknown_module(_):
    import wave

    raise wave.Error("no sound")


def write_script(text):
    Path("script.py").write_text("import os, sys, time\nimport weir_sdk as weir\n" + textwrap.dedent(text))
    return [sys.executable, "script.py"]


def run_script(text):
    result = subprocess.run(write_script(text), capture_output=True, text=True, check=False)
    return result.stdout.strip() or result.stderr


def lines_of(path):
    return sorted(Path(path).read_text().split())


def wait_until(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, "the condition has not come true"
        time.sleep(0.02)


def is_running(pid):
    state = subprocess.run(["ps", "-o", "stat=", "-p", str(pid)], capture_output=True, text=True, check=False).stdout
    return state.strip()[:1] not in ("", "Z")


class PipelineTest(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.addCleanup(os.chdir, os.getcwd())
        os.chdir(directory.name)
        Path("numbers.txt").write_text("1\n2\n3\n")

    def test_stages(self):
        stream = weir.read(range(6)).filter(is_odd).flat_map(repeat).map(Scale, batch=4, args={"factor": 10})
        self.assertEqual(list(stream.role("less", jq=". - 1")), [9] + [29] * 3 + [49] * 5)
        self.assertEqual(list(weir.read("numbers.txt").filter(are_odd, batch=2)), [1, 3])
        self.assertEqual(list(weir.read([{"n": 1}, {"n": 2}]).filter(is_odd, body=".n")), [{"n": 1}])
        self.assertEqual(list(weir.read("*.txt").role("say", sh="sed s/^/n=/")), ["n=1", "n=2", "n=3"])
        self.assertRaisesRegex(weir.RunFailed, "needs a list or a generator", list, weir.read([1]).flat_map(double))

    def test_fork_merge_and_several_sinks(self):
        rows = weir.read([{"id": 1}])
        joined = weir.merge(rows.map(left), rows.map(right))
        summary = weir.run(joined.write("joined.jsonl"), joined.role("pick", jq=".left").write({"file": "left.txt"}))
        self.assertEqual(json.loads(Path("joined.jsonl").read_text()), {"left": 1, "right": -1})
        self.assertEqual(lines_of("left.txt"), ["1"])
        self.assertEqual((summary.state, summary.lines_in, summary.lines_out), ("finished", 1, 2))

    def test_bytes_reach_the_caller(self):
        os.mkdir("in")
        Path("in/a.bin").write_bytes(b"\xff\n\0")
        self.assertEqual(list(weir.read("in", records="file").map(size)), [{"name": "a.bin", "data": b"\xff\n\0" * 2}])

    @needs("numpy")
    def test_arrays_reach_the_caller(self):
        arrays = [row["pixels"] for row in weir.read("numbers.txt").map(to_array)]
        self.assertEqual(
            [(a.shape, a.dtype, a.min(), a.max()) for a in arrays], [((300, 500), "uint8", n, n) for n in (1, 2, 3)]
        )

    def test_take(self):
        self.assertEqual(weir.read(itertools.count()).map(double, remember=True).take(3), [0, 2, 4])
        self.assertEqual(os.listdir(), ["numbers.txt"])
        self.assertRaisesRegex(ValueError, "side effects", weir.read([1]).map(double, idempotent=False).take, 1)
        self.assertRaisesRegex(TypeError, "data_dir", weir.read([1]).take, 1, data_dir="state")
        self.assertRaisesRegex(ValueError, "offsets", weir.read({"kafka": {"group": "g"}}).take, 1)

    def test_second_runs(self):
        def run(source, factor):
            stream = weir.read(source).map(double, remember=True).map(Scale, batch=2, args={"factor": factor})
            return stream.write("out.txt").run(data_dir="state")

        self.assertEqual(run("numbers.txt", 1).calls["double"], 3)
        self.assertEqual(run("numbers.txt", 1).lines_in, 0)
        self.assertEqual(run("numbers.txt", 10).calls["double"], 0)
        self.assertEqual(lines_of("out.txt"), ["20", "40", "60"])

    def test_iterable_with_a_data_directory(self):
        for items, calls in ([1, 2], 2), ([2, 3], 1):
            stream = weir.read(items).map(double, remember=True).write("out.txt")
            self.assertEqual(stream.run(data_dir="state", update=True).calls, {"double": calls})
        self.assertEqual(lines_of("out.txt"), ["4", "6"])
        with self.assertRaisesRegex(weir.RunFailed, "cannot tell new input from old"):
            stream.run(data_dir="state")

    @needs("cloudpickle")
    def test_edit_of_one_lambda(self):
        script = """%s
            stream = weir.read("numbers.txt").map(lambda n: n + 1, remember=True).map(lambda n: n * %d, remember=True)
            print(sorted(stream.write("out.txt").run(data_dir="state").calls.items()))
        """
        self.assertEqual(run_script(script % ("", 2)), "[('after_after_read', 3), ('after_read', 3)]")
        self.assertEqual(run_script(script % ("\n\n", 3)), "[('after_after_read', 3), ('after_read', 0)]")
        self.assertEqual(lines_of("out.txt"), ["12", "6", "9"])

    def test_iterator_serves_one_run(self):
        stream = weir.read(iter([1, 2]))
        self.assertEqual(stream.take(1), [1])
        self.assertRaisesRegex(ValueError, "has read from this iterator", stream.write("out.txt").run)

    def test_sources(self):
        Path("a[1].txt").write_text("1\n")
        Path("a1.txt").write_text("2\n")
        self.assertEqual(list(weir.read(Path("a[1].txt")).map(double, batch=None)), [2])
        self.assertRaisesRegex(TypeError, "cannot take a table", weir.read, type("Frame", (list,), {"columns": []})())

    def test_module_gets_the_arguments(self):
        Path("library.py").write_text("import sys\ndef f(_): return sys.argv[1:]")
        command = write_script("import library\nprint(weir.read([1]).map(library.f).take(1))")
        self.assertEqual(subprocess.check_output([*command, "7"], text=True), "[['7']]\n")

    @needs("cloudpickle")
    def test_definitions_under_the_guard(self):
        script = """%s
            from os import environ
            def f(_): return "top"
            if __name__ == "__main__":
                def f(_): return "guard"
                class Has:
                    def __call__(self, text): return [text, "OWN" in environ]
                stream = weir.read("numbers.txt").map(f).map(Has(), remember=True, env={"OWN": "1"})
                print(stream.write("out.txt").run(data_dir="state").lines_in)
        """
        abandoned = Path(f".weir-map-{'0' * 32}.py")
        abandoned.touch()
        self.assertEqual((run_script(script % ""), run_script(script % "\n\n")), ("3", "0"))
        self.assertEqual((set(lines_of("out.txt")), abandoned.exists()), ({'["guard",true]'}, False))

    def test_text_stays_text(self):
        text = "${HOME} $${A} \"'\\ #: \x85\u2028\x7f\0A\0😀"
        os.environ["TEST_TOKEN"] = "hunter2"
        self.addCleanup(os.environ.pop, "TEST_TOKEN")
        args = {"text": text, "sh": text, "null": "no", "auth": f"Bearer {weir.variable('TEST_TOKEN')}"}
        self.assertEqual(list(weir.read([1]).map(echo, args=args)), [{**args, "auth": "Bearer hunter2"}])
        self.assertEqual(list(weir.read([1]).role("a", jq='"${A}"')), ["${A}"])
        self.assertEqual(list(weir.read([1]).map(echo, args={"a": "${A}"}, accept='.a == "${A}"')), [{"a": "${A}"}])
        self.assertEqual(list(weir.read([{}]).map(double, body='"${A}"')), ["${A}${A}"])
        self.assertEqual(list(weir.read([1]).role("a", sh="echo ${UNSET:-x}")), ["x"])
        weir.read([1]).map(double, env={"TOKEN": weir.variable("TEST_TOKEN")}).write("${A}.txt").run(data_dir="state")
        self.assertEqual(lines_of("${A}.txt"), ["2"])
        self.assertEqual([path for path in Path().rglob("*") if path.is_file() and b"hunter2" in path.read_bytes()], [])
        self.assertRaisesRegex(ValueError, "cannot name a role", weir.read([1]).role, "a -> b")

    def test_save(self):
        script = """
            def is_odd(n): return n % 2
            if __name__ == "__main__":
                stream = weir.read("numbers.txt").filter(is_odd, env={"TOKEN": weir.variable("TOKEN")})
                tests = [{"name": "odd", "input": {"read": ["4", "5"]}, "expect": {"write": ["5"]}}]
                stream.write("out.txt").save("weir.yaml", tests=tests)
        """
        self.assertEqual(run_script(script), "")
        role = '  is_odd: {function: "script.py:is_odd", env: {TOKEN: "${TOKEN}", PYTHON_STAGE: "filter"}}\n'
        self.assertIn(role, Path("weir.yaml").read_text())
        for subcommand in "test", "run":
            subprocess.run(["weir", subcommand, "weir.yaml", "--set=TOKEN=t"], check=True, capture_output=True)
        self.assertEqual(lines_of("out.txt"), ["1", "3"])
        for stream, problem in (
            (weir.read([1]), "cannot hold an iterable"),
            (weir.read("a").role("call", exec=["cat"], env={"API_KEY": "hunter2"}), "API_KEY has a credential"),
            (weir.read({"postgres": {"url": "postgres://me:hunter2@db/x"}}), "url has a credential"),
            (weir.read({"postgres": {"url": "host=db password=hunter2"}}), "url has a credential"),
            (weir.read("a").role("call", http="https://a.example/?api_key=hunter2&b=1"), "http has a credential"),
        ):
            self.assertRaisesRegex(ValueError, problem, stream.write("b").save, "other.yaml")
        self.assertFalse(os.path.exists("other.yaml"))

    def test_wrong_keyword_names_the_call(self):
        stream, line = weir.read([1]).map(double, prcs=2), sys._getframe().f_lineno
        with self.assertRaisesRegex(
            weir.RunFailed, f'test_pipeline.py:{line}: role double has no setting "prcs"'
        ) as raised:
            stream.map(is_odd).take(1)
        self.assertEqual(raised.exception.exit_code, 78)
        with self.assertRaisesRegex(
            weir.RunFailed, r"test_pipeline.py:\d+: unknown keyword: data_dri: did you mean data_dir"
        ):
            weir.read([1]).write("a").run(data_dri="s")

    def test_failure(self):
        pipeline = weir.read("numbers.txt").map(reject_two, attempts=1).write("out.txt")
        for options, exit_code, letters in ({}, 1, []), ({"data_dir": "state"}, 65, [("reject_two", "2")]):
            with self.assertRaisesRegex(weir.RunFailed, r"(?s)in reject_two\n.*Rejected: code 7$") as raised:
                pipeline.run(**options)
            error, cause = raised.exception, raised.exception.__cause__
            self.assertEqual((type(cause), cause.args, cause.code), (Rejected, ("code 7",), 7))
            self.assertEqual((error.exit_code, [(d.role, d.excerpt) for d in error.dead_letters]), (exit_code, letters))

    def test_class_of_an_exception_is_not_imported(self):
        with self.assertRaisesRegex(weir.RunFailed, "wave.Error: no sound") as raised:
            weir.read([1]).map(fail_in_unknown_module, attempts=1).take(1)
        self.assertEqual((raised.exception.__cause__, "wave" in sys.modules), (None, False))

    def test_failing_iterable(self):
        self.assertRaises(ZeroDivisionError, weir.read(1 / n for n in (1, 0)).write("out.txt").run)

    def test_stdout_sink(self):
        script = """print(weir.read([{"pipeline": 1}, 2]).write({"stdout": True}).run().lines_out)"""
        self.assertEqual(run_script(script), '{"pipeline":1}\n2\n2')

    def test_unguarded_script(self):
        output = run_script("def f(n): return n\nweir.read([1]).map(f).write('out.txt').run()")
        self.assertRegex(output, '(?s)RunFailed: .*call it under if __name__ == "__main__"')

    def test_model_that_the_script_has_pickled(self):
        Path("library.py").write_text("import pickle\ndef predict(n): return pickle.load(open('m', 'rb')).factor * n")
        script = """
            import library, pickle
            class Model: factor = 3
            if __name__ == "__main__":
                with open("m", "wb") as file: pickle.dump(Model(), file)
                print(list(weir.read([2]).map(library.predict, attempts=1)))
        """
        self.assertEqual(run_script(script), "[6]")

    @needs("cloudpickle")
    @unittest.skipUnless(sys.version_info >= (3, 15), "needs lazy imports")
    def test_lazy_imports(self):
        script = """
            lazy import statistics, absent
            def f(n): return absent.f(n)
            if __name__ == "__main__":
                print(list(weir.read([3]).map(lambda n: statistics.mean([n, 1]))))
                try: weir.read([1]).map(f).write("out.txt").run(data_dir="state")
                except weir.RunFailed as error: print(error.exit_code, type(error.__cause__).__name__)
        """
        self.assertEqual(run_script(script), "[2]\n78 ModuleNotFoundError")

    def start_slow_script(self, **arguments):
        """Return a script whose calls wait for the file go, and the pids of its worker and of weir."""
        command = write_script("""
            import signal
            def fork(*_):
                if not os.fork():
                    open("forked", "w").close()
                    time.sleep(600)
            def slow(n):
                with open("pids.tmp", "w") as file: print(os.getpid(), os.getppid(), file=file)
                os.rename("pids.tmp", "pids")
                while not os.path.exists("go"): time.sleep(0.01)
                return n
            if __name__ == "__main__":
                signal.signal(signal.SIGINT, signal.default_int_handler)  # A shell's background job ignores it.
                signal.signal(signal.SIGUSR1, fork)
                numbers = weir.read({"file": "numbers.txt", "follow": True})
                try: numbers.map(slow, procs=1, deadline="1h").write("out.txt").run()
                except KeyboardInterrupt: sys.exit(42)
        """)
        script = subprocess.Popen(command, start_new_session=True, **arguments)
        self.addCleanup(script.wait)
        self.addCleanup(script.kill)
        wait_until(Path("pids").exists)
        return script, lines_of("pids")

    def test_interrupt_finishes_the_calls(self):
        script, pids = self.start_slow_script()
        os.killpg(script.pid, signal.SIGINT)
        Path("go").touch()
        self.assertEqual((script.wait(), lines_of("out.txt")[:1], any(map(is_running, pids))), (42, ["1"], False))

    def test_interrupt_of_only_the_caller_drains(self):
        script, _ = self.start_slow_script()
        (socket,) = (each for each in user_addresses() if each.endswith(f"-{Path('pids').read_text().split()[1]}.sock"))
        script.send_signal(signal.SIGINT)

        def is_draining():
            status = json.loads(subprocess.check_output(["weir", "status", "--json", "--addr", socket]))
            return status["pipelines"][0]["state"] != "running" or status["nodes"][0]["state"] != "alive"

        wait_until(is_draining)
        Path("go").touch()
        self.assertEqual((script.wait(), lines_of("out.txt")[:1]), (42, ["1"]))

    def test_nothing_outlives_a_killed_caller(self):
        script, pids = self.start_slow_script()
        script.send_signal(signal.SIGUSR1)
        self.addCleanup(os.killpg, script.pid, signal.SIGKILL)  # This ends the forked child.
        wait_until(Path("forked").exists)
        script.kill()
        wait_until(lambda: not any(map(is_running, pids)))

    def test_terminal_shows_progress(self):
        terminal, stderr = pty.openpty()
        self.addCleanup(os.close, terminal)
        self.addCleanup(os.close, stderr)
        script, _ = self.start_slow_script(stderr=stderr)
        shown = bytearray()

        def has_line():
            shown.extend(os.read(terminal, 4096) if select.select([terminal], [], [], 0)[0] else b"")
            return b"slow limits the run | read 3 | slow 0 | write 0" in shown

        wait_until(has_line)
        Path("go").touch()
        script.send_signal(signal.SIGINT)
        self.assertEqual(script.wait(), 42)


if __name__ == "__main__":
    unittest.main()
