"""tables.py rewrite|compare: rewrites the input of a scenario, or checks its output in pyarrow and DuckDB."""

import io
import subprocess
import sys

import pyarrow.parquet as pq

INPUT, OUTPUT = "in/a.parquet", "out.parquet"


def rewrite():
    """Replace the input by the same table with dictionaries, several row groups and decimals of the least width."""
    pq.write_table(pq.read_table(INPUT), INPUT, row_group_size=90, store_schema=False)


def canonical(column):
    """Return bytes that are equal for equal columns. Table.equals would find NaN different from itself."""
    file = io.BytesIO()
    pq.write_table(column, file, use_dictionary=False, compression="none", write_statistics=False, store_schema=False)
    return file.getvalue()


def compare_in_pyarrow():
    want, got = pq.read_table(INPUT).sort_by("id"), pq.read_table(OUTPUT).sort_by("id").drop_columns("twice")
    if got.schema != want.schema:
        sys.exit(f"pyarrow reads the types\n{got.schema}\nwant\n{want.schema}")
    for name in want.column_names:
        if canonical(got.select([name])) != canonical(want.select([name])):
            sys.exit(f"pyarrow reads\n{got.select([name])}\nwant\n{want.select([name])}")


def query(sql):
    command = ["duckdb", "-init", "/dev/null", "-csv", "-c", "set autoinstall_known_extensions = false; " + sql]
    return subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout.splitlines()


def compare_in_duckdb():
    # DuckDB reads a decimal of more than 38 digits as a double, and wrongly unless its width is a multiple of 8 bytes.
    names = ", ".join(field.name for field in pq.read_schema(INPUT) if "decimal256" not in str(field.type))
    for template in "select column_name, column_type from (describe {})", "{} order by id":
        want, got = (query(template.format(f"select {names} from '{path}'")) for path in (INPUT, OUTPUT))
        for got_line, want_line in zip(got, want, strict=True):
            if got_line != want_line:
                sys.exit(f"DuckDB reads\n{got_line}\nwant\n{want_line}")


if sys.argv[1] == "rewrite":
    rewrite()
else:
    compare_in_pyarrow()
    compare_in_duckdb()
