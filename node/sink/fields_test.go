package sink

import (
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"weir/internal/base/field"
	"weir/stream"
)

// A column has what a key of the same path has.
func TestColumnsFollowTheRule(t *testing.T) {
	const line = "\ufeff" + `{"a.b":null,"a":{"b":1},"@t":0,"@t":"\u0041","x y":[5,{"z":true}],"c.d":2}` + "\r"
	for path, want := range map[string]string{"a.b": "", ".a.b": "1", "@t": "A", "x y.0": "5", `.["x y"][1].z`: "true", `c\.d`: "2"} {
		values, err := newFields([]Column{{Name: "c", JSON: path}, {Name: "raw"}}, nil).of(t.Context(), &row{body: []byte(line)})
		if err != nil {
			t.Fatal(err)
		}
		key := field.AppendKey(nil, field.Parse(path).Find([]byte(line)))
		if string(values[0].text) != want || string(key) != want || string(values[1].text) != line[3:len(line)-1] {
			t.Errorf("json:%s is %q, as a key %q, want %q; the line is %q", path, values[0].text, key, want, values[1].text)
		}
	}
}

// The first rows weigh no more than the others.
func TestMissingIsEstimated(t *testing.T) {
	s := WarnMissing(Discard(), []Column{{Name: "early", JSON: "a"}, {Name: "late", JSON: "b"}}, nil)
	rs := numbered(0, 1)
	rs[0].Body = []byte(strings.Repeat(`{"a":1,"B":1}`+"\n\n", missingRows) + strings.Repeat(`{"b":1}`+"\n", 2*missingRows))
	if err := s.Write(t.Context(), rs, stream.Seen{}); err != nil {
		t.Fatal(err)
	}
	got := s.(field.Counter).Missing()
	if !got[0].Most() || got[1].Most() || got[1].Lines != 3*missingRows || got[1].Near != "json:.B" {
		t.Errorf("counted %+v", got)
	}
}

// An empty line among lines of JSON is neither a row nor a dead letter, also in a block that has one.
func TestEmptyLinesMakeNoRows(t *testing.T) {
	path := filepath.Join(t.TempDir(), "x.db")
	s := SQLite(path, "t", Column{Name: "n", JSON: "n"})
	defer s.Close()
	for _, lines := range [][]string{{""}, {"\ufeff", `{"n":1}`, "\r"}} {
		if err := s.Write(t.Context(), block(lines...), stream.Seen{}); err != nil {
			t.Fatal(err)
		}
	}
	err := s.Write(t.Context(), block("", "x", `{"n":2}`), stream.Seen{})
	if failed, _ := errors.AsType[stream.FailedLines](err); len(failed) != 1 || failed[0].Index != 1 {
		t.Errorf("error %v, want one for the second line", err)
	}
	if got := selected(t, openSQL(t, "sqlite", path), `SELECT count(*) || ' rows, sum ' || sum(n) FROM t`); got != "2 rows, sum 3" {
		t.Error(got)
	}
}
