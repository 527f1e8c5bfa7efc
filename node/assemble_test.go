package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"weir/internal/specfile"
	"weir/stream"
	"weir/stream/datapath"
)

// loadPipelineFile loads text as a pipeline file in dir.
func loadPipelineFile(t *testing.T, dir, text string) *specfile.File {
	t.Helper()
	f, err := specfile.Parse(filepath.Join(dir, "p.yaml"), []byte(text), nil)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// copyRecords moves every record from a tap directly to a sink, and returns their number.
func copyRecords(t *testing.T, from stream.Tap, to stream.Sink) (records int) {
	t.Helper()
	ctx := context.Background()
	parts, err := from.Partitions(ctx)
	if err != nil || len(parts) != 1 {
		t.Fatalf("partitions %q, %v", parts, err)
	}
	r, err := from.Open(ctx, parts[0], nil)
	if err != nil {
		t.Fatal(err)
	}
	for ; ; records++ {
		o, _, err := r.Next(ctx)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		if err := to.Write(ctx, []stream.Record{{Out: o}}, stream.Seen{}); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(r.Close(), to.Close()); err != nil {
		t.Fatal(err)
	}
	return records
}

func TestAssembleTapsAndSinks(t *testing.T) {
	for _, tc := range []struct {
		name, tap, sink string
		records         int
		want            string
	}{
		{"file", "{file: in.txt}", "{file: out.txt}", 1, "one\ntwo\n"},
		{"glob, in lines", "{glob: '*.txt'}, records: line", "{file: out.txt}", 2, "one\ntwo\n"},
		{"shared file", "{file: in.txt}, shared: true", "{file: out.txt}", 1, "one\ntwo\n"},
		{"directory", "{directory: 'a[*?'}", "stdout", 1, "in the directory\n"},
		{"program", "{exec: [echo, a, b]}", "stdout", 1, "a b\n"},
		{"shell, in its directory", "{sh: 'cat in.txt; echo $WEIR_ROLE/$WEIR_NODE'}, records: line", "stdout", 3, "one\ntwo\nin/n3\n"},
		{"stdin to stdout", "stdin, records: line", "stdout", 3, "a\nb\nc\n"},
		{"generate", "{generate: {records: 2, size: 14}}", "stdout", 1, "000000000001 x\n000000000002 x\n"},
		{"generate, no size", "{generate: {records: 1}}", "stdout", 1, "000000000001 " + strings.Repeat("x", 128-13) + "\n"},
		{"discard", "{file: in.txt}", "discard", 1, ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			dir := t.TempDir()
			if err := os.WriteFile(filepath.Join(dir, "in.txt"), []byte("one\ntwo\n"), 0o644); err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(os.Mkdir(filepath.Join(dir, "a[*?"), 0o755), os.WriteFile(filepath.Join(dir, "a[*?/f"), []byte("in the directory"), 0o644)); err != nil {
				t.Fatal(err)
			}
			f := loadPipelineFile(t, dir, "pipeline: p\ngraph: in -> out\nroles:\n  in: {tap: "+tc.tap+"}\n  out: {sink: "+strings.Replace(tc.sink, "out.txt", `"out-{node}"`, 1)+"}\n")
			var stdout bytes.Buffer
			opt := AssembleOptions{Node: "n3", Stdin: strings.NewReader("a\nb\nc"), Stdout: &stdout}
			in, err := Assemble(f, "in", opt)
			if err != nil {
				t.Fatal(err)
			}
			out, err := Assemble(f, "p/out", opt)
			if err != nil {
				t.Fatal(err)
			}
			if in.Name != "in" || out.Name != "p/out" {
				t.Errorf("roles are called %s and %s", in.Name, out.Name)
			}
			if got := copyRecords(t, in.Tap, out.Sink); got != tc.records {
				t.Errorf("%d records, want %d", got, tc.records)
			}
			got := stdout.String()
			if strings.Contains(tc.sink, "out.txt") {
				b, err := os.ReadFile(filepath.Join(dir, "out-n3"))
				if err != nil {
					t.Fatal(err)
				}
				got = string(b)
			}
			if got != tc.want {
				t.Errorf("wrote %q, want %q", got, tc.want)
			}
		})
	}
}

// A sink that would truncate the tap's input file is rejected, under any name for that file, and the file is
// unchanged.
func TestAssembleRejectsSameInputAndOutput(t *testing.T) {
	dir := t.TempDir()
	input := filepath.Join(dir, "in.txt")
	if err := errors.Join(os.WriteFile(input, []byte("one\n"), 0o644), os.Symlink("in.txt", filepath.Join(dir, "link")),
		os.Link(input, filepath.Join(dir, "hard")), os.Symlink(".", filepath.Join(dir, "sub")), os.Link(input, filepath.Join(dir, "x-n1"))); err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct{ tap, sink string }{
		{"{file: link}", "{file: in.txt}"},
		{"{file: in.txt}", "{file: link}"},
		{"{file: in.txt, follow: true}", "{file: hard, append: true}"},
		{"{file: in.txt}", "{file: sub/in.txt}"},
		{"{file: in.txt}", "{file: 'x-{node}'}"},
		{"{file: in.txt}", "{sqlite: {file: hard, table: t}}"},
	} {
		f := loadPipelineFile(t, dir, "pipeline: p\ngraph: in -> out\nroles:\n  in: {tap: "+tc.tap+"}\n  out: {sink: "+tc.sink+"}\n")
		for role := range f.Roles {
			_, err := Assemble(f, role, AssembleOptions{Node: "n2"})
			if err == nil || !strings.HasPrefix(err.Error(), "role in reads ") || stream.ExitCode(err) != 78 {
				t.Errorf("%s to %s, role %s: error %v", tc.tap, tc.sink, role, err)
			}
		}
	}
	if text, err := os.ReadFile(input); err != nil || string(text) != "one\n" {
		t.Errorf("the input is %q, %v", text, err)
	}
}

func TestAssemblePrograms(t *testing.T) {
	f := loadPipelineFile(t, t.TempDir(), `
pipeline: p
graph: in -> a -> b -> c -> d -> e -> f -> out
roles:
  in:  {tap: stdin}
  a:   {exec: [cat]}
  d:   {exec: [cat], mode: line, procs: 2}
  e:   {exec: [cat], mode: frame, procs: 2}
  f:   {http: 'http://127.0.0.1/', attempts: 5, capacity: 7}
  b:   {sh: 'grep x | sort', procs: 3, mode: each}
  c:   {exec: [cat], procs: 3, capacity: 9}
  out: {sink: stdout}
`)
	for role, capacity := range map[string]int{"a": runtime.NumCPU(), "b": 3, "c": 9, "d": 2 * 256, "e": 2 * 64, "f": 7} {
		got, err := Assemble(f, role, AssembleOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if got.Handler == nil || got.Capacity != capacity {
			t.Errorf("role %s has capacity %d, want %d", role, got.Capacity, capacity)
		}
		if got.Attempts != f.Roles[role].Attempts {
			t.Errorf("role %s has %d attempts", role, got.Attempts)
		}
	}
}

func TestAssembleErrors(t *testing.T) {
	dir := t.TempDir()
	f := loadPipelineFile(t, dir, `
pipeline: p
graph: in -> a -> b -> out
roles:
  in:  {tap: stdin}
  a:   {exec: [no-such-program]}
  b:   {exec: [./no.sh]}
  out: {sink: {file: /dev/null/out.txt}}
`)
	for role, want := range map[string]string{
		"other": "pipeline p has no role other: it has a, b, in, out",
		"q/a":   "pipeline p has no role q/a: it has a, b, in, out",
		"a":     "role a: run no-such-program: no program of that name on PATH",
		"p/b":   "role b: run no.sh: there is no file DIR/no.sh",
		"out":   "role out: write /dev/null/out.txt: not a directory",
	} {
		_, err := Assemble(f, role, AssembleOptions{})
		if want = strings.ReplaceAll(want, "DIR", dir); err == nil || err.Error() != want {
			t.Errorf("error %v, want %s", err, want)
		}
		var ce *stream.ConfigError
		if program := role == "a" || role == "p/b"; errors.As(err, &ce) != program {
			t.Errorf("%v: a ConfigError: %v, want %v", err, !program, program)
		}
	}
}

// A sink never truncates a file that any tap of its pipeline reads, under any name.
func TestAssembleRejectsSinkOnTapFile(t *testing.T) {
	dir := t.TempDir()
	in := filepath.Join(dir, "in.txt")
	err := errors.Join(os.WriteFile(in, []byte("x\n"), 0o644), os.Symlink("in.txt", filepath.Join(dir, "link")), os.Link(in, filepath.Join(dir, "hard")), os.Symlink(".", filepath.Join(dir, "sub")))
	if err != nil {
		t.Fatal(err)
	}
	for _, pair := range [][2]string{{"link", "in.txt"}, {"in.txt", "link"}, {"in.txt", "hard"}, {"in.txt", "sub/in.txt"}} {
		f := loadPipelineFile(t, dir, fmt.Sprintf("pipeline: p\ngraph: in -> out\nroles: {in: {tap: {file: %s}}, out: {sink: {file: %s}}}\n", pair[0], pair[1]))
		want := fmt.Sprintf("role in reads %s/%s, which role out writes as %[1]s/%[3]s: use a separate one for each", dir, pair[0], pair[1])
		if _, err := Assemble(f, "out", AssembleOptions{}); stream.ExitCode(err) != 78 || err.Error() != want {
			t.Errorf("error %v (%d), want %s", err, stream.ExitCode(err), want)
		}
	}
}

// The rate limit counts requests for an HTTP role, and lines for a program.
func TestRateCountsRequestsOrLines(t *testing.T) {
	f := loadPipelineFile(t, t.TempDir(), "pipeline: p\ngraph: in -> api, run -> out\nroles:\n  in: {tap: stdin}\n  out: {sink: stdout}\n"+
		"  api: {http: 'http://127.0.0.1:1/', rate: 30/m}\n  run: {sh: cat, rate: 30/m}\n")
	for role, want := range map[string]datapath.Rate{"api": {PerSecond: 0.5}, "run": {PerSecond: 0.5, Lines: true}} {
		made, err := Assemble(f, role, AssembleOptions{})
		if err != nil || made.Rate != want {
			t.Errorf("role %s: %+v, %v, want %+v", role, made.Rate, err, want)
		}
	}
}

func TestRoleThatNoNodeCanHave(t *testing.T) {
	f := loadPipelineFile(t, t.TempDir(), "pipeline: p\ngraph: in -> out\nroles: {in: {tap: put}, out: {sink: discard}}")
	for role, want := range map[string]string{
		"in":    "role in: no node serves it: its records come from weir put",
		"other": "pipeline p has no role other: it has in, out",
	} {
		if _, err := Assemble(f, role, AssembleOptions{}); fmt.Sprint(err) != want || stream.ExitCode(err) != 2 {
			t.Errorf("role %s: got %v with exit code %d, want %s with 2", role, err, stream.ExitCode(err), want)
		}
	}
}
