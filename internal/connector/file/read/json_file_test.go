package read

import (
	"bytes"
	"compress/gzip"
	"errors"
	"strings"
	"testing"

	"weir/internal/base/jsonl"
	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/stream"
)

var needsRows = text.WithJSONFileRows(text.Config{}, true)

func TestJSONFileRows(t *testing.T) {
	long := `"` + strings.Repeat("x", jsonl.HeadBytes) + `"`
	for _, tc := range []struct{ content, want, problem string }{
		{`[{"a":1},{"a":2}]`, `{"a":1} {"a":2}`, ""},
		{"\ufeff[\r\n  {\"a\": 1.50},\r\n  [2]\r\n]\r\n", `{"a":1.50} [2]`, ""},
		{"[" + long + ",\n1]", long + " 1", ""},
		{"[]\n", "", ""},
		{"[1,2]\n[3,4]\n", "[1,2] [3,4]", ""},
		{"{\"a\": 1}\n{\"a\": 2}\n", `{"a": 1} {"a": 2}`, ""},
		{"{\n\"a\": [1]\n}\n", `{"a":[1]}`, ""},
		{`[{"a":1},{"a":2}`, `{"a":1} {"a":2}`, "it is truncated"},
		{`[1,23`, `1`, "it is truncated"},
		{`{"id":1,"item":"te`, "", "it is truncated"},
		{`{"a":` + long, "", "it is truncated"},
		{"// exported\n[1]\n", "", "is not valid JSON"},
		{`[1,,2]`, "1", "is not valid JSON"},
		{"[" + long + "]\n[2]\n", long, "continues after its array"},
	} {
		var compressed bytes.Buffer
		w := gzip.NewWriter(&compressed)
		taptest.Must(w.Write([]byte(tc.content)))
		_ = w.Close() // A buffer does not fail.
		path := taptest.WriteFile(t, t.TempDir(), "a.json", tc.content)
		compressedPath := taptest.WriteFile(t, t.TempDir(), "a.JSON.gz", compressed.String())
		shared := needsRows
		shared.Shared = true
		objects := (&memoryStore{texts: map[string]string{"a.json": tc.content}}).newTap(shared, "*")
		objects.Objects.RangeBytes = int64(len(tc.content)/2 + 1)
		for name, tap := range map[string]stream.Tap{
			"plain":      taptest.Must(NewGlobTap([]string{path}, needsRows)),
			"compressed": taptest.Must(NewGlobTap([]string{compressedPath}, needsRows)),
			"ranges":     objects,
		} {
			var got []string
			var problem string
			for _, partition := range taptest.Must(tap.Partitions(t.Context())) {
				r := taptest.Must(tap.Open(t.Context(), partition, nil))
				bodies, _, err := taptest.ReadAll(r)
				for _, body := range bodies {
					got = append(got, string(body))
				}
				if stream.ExitCode(err) == 65 {
					problem, err = err.Error(), nil
				}
				if err = errors.Join(err, r.Close()); err != nil {
					t.Fatal(err)
				}
			}
			if strings.Join(got, " ") != tc.want || !strings.Contains(problem, tc.problem) || (problem == "") != (tc.problem == "") {
				t.Errorf("%s %.40q: got %.40q and %q, want %.40q and %q", name, tc.content, got, problem, tc.want, tc.problem)
			}
		}
	}
}

// A run resumes within an array. A file that was started as in 0.13.0 is finished that way, and is not read again.
func TestJSONFileRowsResume(t *testing.T) {
	for _, tc := range []struct {
		first text.Config
		acked int
		want  string
	}{
		{needsRows, 1, "2 3 4"},
		{text.Config{JSON: true}, -1, "4"},
		{text.Config{}, 2, "2,3 ] 4"},
		{text.Config{}, -1, "4"},
	} {
		dir, cfg := t.TempDir(), tc.first
		taptest.ChangeFiles(t, dir, "write a.json [/1,/2,3/]/")
		r := fakeRunner{t: t, newTap: func() (stream.Tap, error) { return NewGlobTap([]string{dir + "/*"}, cfg) }}
		r.run(tc.acked, true)
		cfg = text.WithJSONFileRows(cfg, true)
		got := r.run(-1, false)
		taptest.ChangeFiles(t, dir, "write a.json [/1,/2,3/]/; write b.json [4]")
		if got = append(got, r.run(-1, false)...); strings.Join(got, " ") != tc.want {
			t.Errorf("after %d records: got %q, want %q", tc.acked, got, tc.want)
		}
	}
}
