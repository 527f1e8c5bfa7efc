package plan

import (
	"fmt"
	"strings"
	"testing"

	"weir/internal/pipefile"
)

func TestLintRejectsUnwritableFormats(t *testing.T) {
	for _, c := range []struct{ work, sink, want string }{
		{"jq: .", "file: report.XLSX", "into a .xlsx file"},
		{"jq: .", "file: 'out/{n}.jsonl.xz'", "into a .xz file"},
		{"jq: .", "file: all.tar.gz", "into a .tar file"},
		{"jq: .", "s3: 's3://bucket/{node}-{n}.avro'", "into a .avro file"},
		{"function: 'f.py:f'", "file: out.db", "use the sink sqlite"},
		{"jq: .", "file: out.jsonl.gz", ""},
		{"sh: xz", "file: out.jsonl.xz", ""},
	} {
		text := fmt.Sprintf("pipeline: p\ngraph: in -> work -> out\nroles:\n  in: {tap: {file: in.jsonl}}\n  work: {%s}\n  out: {sink: {%s}}\n", c.work, c.sink)
		f, err := pipefile.Parse("/p/weir.yaml", []byte(text), nil, Resolve)
		if err != nil {
			t.Fatal(err)
		}
		got := fmt.Sprint(New(f, RunMode{}).Lint())
		if strings.Contains(got, "weir cannot write") != (c.want != "") || !strings.Contains(got, c.want) {
			t.Errorf("%s before %s: got %s, want %q", c.work, c.sink, got, c.want)
		}
	}
}
