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
var files embed.FS

// query is one question in both languages.
type query struct {
	name, title   string
	pipeline, sql string
}

// queries returns q0 to q22. The first line of a pipeline is its title.
func queries() (all []query) {
	read := func(name string) string {
		text, err := files.ReadFile("queries/" + name)
		if err != nil {
			panic(err)
		}
		return string(text)
	}
	for i := range 23 {
		q := query{name: fmt.Sprint("q", i)}
		q.pipeline = read(q.name + ".yaml")
		q.title, _, _ = strings.Cut(strings.TrimPrefix(q.pipeline, "# "), "\n")
		target := "'out/rows.jsonl' (format json)"
		if q.name == "q10" {
			target = "'out' (format csv, partition_by (day, minute), write_partition_columns, overwrite_or_ignore)"
		}
		q.sql = fmt.Sprintf("%scopy (%s) to %s;", read("views.sql"), read(q.name+".sql"), target)
		all = append(all, q)
	}
	return all
}

// windowed reports whether the query also has rows if its input never ends.
func (q query) windowed() bool { return strings.Contains(q.pipeline, " window: ") }

// site is a directory with generated events, in which one query runs at a time.
type site struct {
	dir  string
	weir string // the program
}

// result is what a run gave and took.
type result struct {
	rows      rows
	wall, cpu time.Duration
}

// compare runs a query over the file of events with both tools. Different rows are an error.
func (s site) compare(q query) (weir, duckdb result, err error) {
	if duckdb, err = s.measure(exec.Command("duckdb", "-c", q.sql)); err != nil {
		return weir, duckdb, err
	}
	if err := os.WriteFile(filepath.Join(s.dir, "weir.yaml"), []byte(q.pipeline), 0o644); err != nil {
		return weir, duckdb, err
	}
	if weir, err = s.measure(exec.Command(s.weir, "run", "weir.yaml")); err != nil {
		return weir, duckdb, err
	}
	return weir, duckdb, weir.rows.check(duckdb.rows)
}

// measure runs a command that writes rows to stdout or below the directory out.
func (s site) measure(cmd *exec.Cmd) (r result, err error) {
	out := filepath.Join(s.dir, "out")
	if err := errors.Join(os.RemoveAll(out), os.Mkdir(out, 0o755)); err != nil {
		return r, err
	}
	stdout, err := os.Create(filepath.Join(out, "stdout"))
	if err != nil {
		return r, err
	}
	defer stdout.Close()
	var stderr bytes.Buffer
	cmd.Dir = s.dir
	cmd.Stdout = stdout
	cmd.Stderr = &stderr
	began := time.Now()
	if err := cmd.Run(); err != nil {
		return r, fmt.Errorf("%s: %w: %s", cmd.Args[0], err, &stderr)
	}
	r.wall = time.Since(began)
	r.cpu = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	r.rows, err = readRows(out)
	return r, err
}
