"""Tests what functions get for the cells that a tap of CSV has marked, and what becomes of unchanged ones."""

import importlib.util
import unittest

from test_sections import TYPED_PREFIX, batch, request, run

LIBRARIES = {"numpy": "numpy", "pandas": "pandas", "polars": "polars", "arrow": "pyarrow"}


def cell(head, text):
    return f"{TYPED_PREFIX}C{head}|{text}"


def rows(spelling):
    names = {"qty": "i", "price": "f", "paid": "b"}
    texts = [("2", "9.50", "TRUE"), ("0", "", "false")]
    return [{name: cell(spelling + names[name], text) for name, text in zip(names, row)} for row in texts]


class CellTest(unittest.TestCase):
    def run_frames(self, source, documents, library="pandas", **settings):
        if not importlib.util.find_spec(LIBRARIES[library]):
            self.skipTest(f"{library} is missing")
        return run(source, batch(*documents), has_batch=True, batch_input=library, **settings)

    def test_frames_get_values(self):
        source = "def f(d): return {'n': numpy.asarray(d['qty']) * 2, 'open': ~numpy.asarray(d['paid'])}"
        for library in LIBRARIES:
            with self.subTest(library):
                results = self.run_frames(source, rows("v"), library)
                self.assertEqual(results, {1: [{"n": 4, "open": False}], 2: [{"n": 0, "open": True}]})

    def test_unchanged_cells(self):
        for spelling, first in {
            "v": {"qty": 2, "price": f"{TYPED_PREFIX}Cvf=9.50", "paid": True},
            "c": {"qty": 2, "price": f"{TYPED_PREFIX}Ccf=9.50", "paid": cell("cb", "TRUE")},
            "s": rows("s")[0],
        }.items():
            with self.subTest(spelling):
                self.assertEqual(self.run_frames("def f(d): return d", rows(spelling))[1], [first])
                self.assertEqual(self.run_frames("def f(d): return d", [first])[1], [first])

    def test_change_in_place_leaves_no_text(self):
        results = self.run_frames("def f(d): d['qty'] *= 2", rows("v"), merges=True)
        self.assertEqual(results[2], [{"qty": 0, "price": None, "paid": False}])

    def test_misfit_fails_alone(self):
        results = self.run_frames("def f(d): return d", [{"a": cell("v!does+not+fit", "x")}, {"a": cell("vi", "1")}])
        self.assertIn("does not fit", results[1][0])
        self.assertEqual(results[2], [{"a": 1}])

    def test_single_rows_get_text(self):
        self.assertEqual(run("def f(d): return d['qty'] * 2", request(1, rows("v")[0])), {1: ["22"]})


if __name__ == "__main__":
    unittest.main()
