package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestAllQueriesMatchDuckDB(t *testing.T) {
	if _, err := exec.LookPath("duckdb"); err != nil && os.Getenv("CI") == "" {
		t.Skip("duckdb is not on PATH")
	}
	weir := filepath.Join(t.TempDir(), "weir")
	if out, err := exec.Command("go", "build", "-C", "../..", "-ldflags=-s -w", "-o", weir, "./cmd/weir").CombinedOutput(); err != nil {
		t.Fatalf("build weir: %v: %s", err, out)
	}
	var tables strings.Builder
	c := benchRunner{workspace: workspace{weirPath: weir, dir: t.TempDir()}, eventCount: 20_000, runsPerQuery: 1, queryPattern: ".*", includeUnbounded: true}
	if err := c.run(t.Context(), &tables); err != nil {
		t.Fatal(err)
	}
	if got := strings.Count(tables.String(), "| q") - strings.Count(tables.String(), "| query"); got != 23+4 {
		t.Errorf("want 23 queries over the file and 4 over endless inputs, got:\n%s", &tables)
	}
}

func TestOnlyEqualRowsMatch(t *testing.T) {
	digestOf := func(dir, lines string) (r rowDigest) {
		for line := range strings.FieldsSeq(lines) {
			r.add(dir, []byte(line))
		}
		return r
	}
	want := digestOf(".", `{"a":1.0,"b":2.0} {"a":3}`)
	if err := digestOf(".", `{"a":3} {"a":1,"b":2}`).verify(want); err != nil {
		t.Error(err)
	}
	for name, got := range map[string]rowDigest{
		"another value":     digestOf(".", `{"a":3} {"a":1.01,"b":2}`),
		"a missing row":     digestOf(".", `{"a":3}`),
		"a repeated row":    digestOf(".", `{"a":3} {"a":3} {"a":1,"b":2}`),
		"another partition": digestOf("day=1", `{"a":3} {"a":1,"b":2}`),
	} {
		if got.verify(want) == nil {
			t.Errorf("%s matches", name)
		}
	}
	if digestOf(".", "").verify(rowDigest{}) == nil {
		t.Error("empty results match")
	}
}
