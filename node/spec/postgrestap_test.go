package spec_test

import (
	"strings"
	"testing"

	"weir/node/spec"
)

func TestPostgresTap(t *testing.T) {
	for _, c := range []struct {
		keys, refusal string
		endless       bool
	}{
		{keys: "table: shop.Orders"},
		{keys: "query: SELECT 1"},
		{keys: "table: t, cursor: id, poll: 5s", endless: true},
		{keys: "cursor: [id]", refusal: "table or query"},
		{keys: "table: t, query: SELECT 1", refusal: "leave one out"},
		{keys: "query: SELECT 1, poll: 5s", refusal: "poll, which goes with table"},
		{keys: "query: SELECT 1, cursor: id", refusal: "cursor, which goes with table"},
		{keys: "table: t, cursor: [id, id]", refusal: "id twice"},
		{keys: "table: a.b.c", refusal: "SCHEMA.NAME"},
	} {
		text := "pipeline: p\ngraph: in -> out\nroles:\n  in: {tap: {postgres: {url: 'postgres://h/db', " + c.keys + "}}}\n  out: {sink: stdout}\n"
		switch f, err := spec.Parse("weir.yaml", []byte(text), nil); {
		case err != nil && (c.refusal == "" || !strings.Contains(err.Error(), c.refusal)), err == nil && c.refusal != "":
			t.Errorf("%s: got %v, want %q", c.keys, err, c.refusal)
		case err == nil && f.Endless() != c.endless:
			t.Errorf("%s: Endless is %v", c.keys, f.Endless())
		}
	}
}
