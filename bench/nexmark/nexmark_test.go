package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestRowsAreThoseOfDuckDB(t *testing.T) {
	if _, err := exec.LookPath("duckdb"); err != nil && os.Getenv("CI") == "" {
		t.Skip("duckdb is not on PATH")
	}
	weir := filepath.Join(t.TempDir(), "weir")
	if out, err := exec.Command("go", "build", "-C", "../..", "-ldflags=-s -w", "-o", weir, "./cmd/weir").CombinedOutput(); err != nil {
		t.Fatalf("build weir: %v: %s", err, out)
	}
	var tables strings.Builder
	c := config{site: site{weir: weir, dir: t.TempDir()}, events: 20_000, runs: 1, only: ".*", live: true}
	if err := c.run(t.Context(), &tables); err != nil {
		t.Fatal(err)
	}
	if got := strings.Count(tables.String(), "| q") - strings.Count(tables.String(), "| query"); got != 23+4 {
		t.Errorf("want 23 queries over the file and 4 over endless inputs, got:\n%s", &tables)
	}
}

func TestOnlyEqualRowsMatch(t *testing.T) {
	of := func(dir, lines string) (r rows) {
		for line := range strings.FieldsSeq(lines) {
			r.add(dir, []byte(line))
		}
		return r
	}
	want := of(".", `{"a":1.0,"b":2.0} {"a":3}`)
	if err := of(".", `{"a":3} {"a":1,"b":2}`).check(want); err != nil {
		t.Error(err)
	}
	for name, got := range map[string]rows{
		"another value":     of(".", `{"a":3} {"a":1.01,"b":2}`),
		"a missing row":     of(".", `{"a":3}`),
		"a repeated row":    of(".", `{"a":3} {"a":3} {"a":1,"b":2}`),
		"another partition": of("day=1", `{"a":3} {"a":1,"b":2}`),
	} {
		if got.check(want) == nil {
			t.Errorf("%s matches", name)
		}
	}
	if of(".", "").check(rows{}) == nil {
		t.Error("empty results match")
	}
}
