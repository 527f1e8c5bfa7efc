package main

import (
	"bytes"
	"embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

//go:embed queries
var queryFiles embed.FS

// query is one query of Nexmark, a benchmark for stream processing. It is written both as a weir pipeline file and as
// SQL for DuckDB, whose result serves as the reference.
type query struct {
	name, title   string
	pipeline, sql string
}

// loadQueries returns q0 to q22 from the embedded files. A query's title is the comment on the first line of its
// pipeline file.
func loadQueries() (all []query) {
	read := func(name string) string {
		text, err := queryFiles.ReadFile("queries/" + name)
		if err != nil {
			panic(err)
		}
		return string(text)
	}
	for i := range 23 {
		q := query{name: fmt.Sprint("q", i)}
		q.pipeline = read(q.name + ".yaml")
		q.title, _, _ = strings.Cut(strings.TrimPrefix(q.pipeline, "# "), "\n")
		destination := "'out/rows.jsonl' (format json)"
		// Query 10 writes CSV files that are partitioned by time. All others write one file of JSON lines.
		if q.name == "q10" {
			destination = "'out' (format csv, partition_by (day, minute), overwrite_or_ignore)"
		}
		// views.sql has the statements that present the file of events to DuckDB as SQL views.
		q.sql = fmt.Sprintf("%scopy (%s) to %s;", read("views.sql"), read(q.name+".sql"), destination)
		all = append(all, q)
	}
	return all
}

// isWindowed reports whether the query uses windows, and therefore produces rows even if its input never ends.
func (q query) isWindowed() bool { return strings.Contains(q.pipeline, " window: ") }

// workspace is a directory with generated events, in which one query runs at a time.
type workspace struct {
	dir      string
	weirPath string // the binary to measure
}

// runResult is the output and the cost of one run of a query.
type runResult struct {
	rows      rowDigest // the number of output rows, and a hash of them that ignores their order
	wall, cpu time.Duration
}

// runInBothTools runs a query over the file of events, first in DuckDB and then in weir. It returns an error if their
// rows differ.
func (w workspace) runInBothTools(q query) (weir, duckdb runResult, err error) {
	if duckdb, err = w.measureCommand(exec.Command("duckdb", "-c", q.sql)); err != nil {
		return weir, duckdb, err
	}
	if err := os.WriteFile(filepath.Join(w.dir, "weir.yaml"), []byte(q.pipeline), 0o644); err != nil {
		return weir, duckdb, err
	}
	defer os.RemoveAll(filepath.Join(w.dir, "state"))
	if weir, err = w.measureCommand(exec.Command(w.weirPath, "run", "weir.yaml", "--data-dir", "state")); err != nil {
		return weir, duckdb, err
	}
	return weir, duckdb, weir.rows.verify(duckdb.rows)
}

// measureCommand runs and times a command that writes its rows to stdout, or to files below the directory "out".
func (w workspace) measureCommand(cmd *exec.Cmd) (r runResult, err error) {
	out := filepath.Join(w.dir, "out")
	if err := errors.Join(os.RemoveAll(out), os.Mkdir(out, 0o755)); err != nil {
		return r, err
	}
	stdout, err := os.Create(filepath.Join(out, "stdout"))
	if err != nil {
		return r, err
	}
	defer stdout.Close()
	var stderr bytes.Buffer
	cmd.Dir = w.dir
	cmd.Stdout = stdout
	cmd.Stderr = &stderr
	startedAt := time.Now()
	if err := cmd.Run(); err != nil {
		return r, fmt.Errorf("%s: %w: %s", cmd.Args[0], err, &stderr)
	}
	r.wall = time.Since(startedAt)
	r.cpu = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	r.rows, err = digestDirectory(out)
	return r, err
}
