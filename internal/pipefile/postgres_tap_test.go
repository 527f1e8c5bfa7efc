package pipefile_test

import (
	"strings"
	"testing"

	"weir/internal/specfile"
)

func TestPostgresTapKeyValidation(t *testing.T) {
	for _, c := range []struct {
		keys, wantErr string
		endless       bool
	}{
		{keys: "table: shop.Orders"},
		{keys: "query: SELECT 1"},
		{keys: "table: t, cursor: id, poll: 5s", endless: true},
		{keys: "cursor: [id]", wantErr: "table or query"},
		{keys: "table: t, query: SELECT 1", wantErr: "remove one of them"},
		{keys: "query: SELECT 1, poll: 5s", wantErr: "poll, which is valid only with table"},
		{keys: "query: SELECT 1, cursor: id", wantErr: "cursor, which is valid only with table"},
		{keys: "table: t, cursor: [id, id]", wantErr: "id twice"},
		{keys: "table: a.b.c", wantErr: "SCHEMA.NAME"},
	} {
		text := "pipeline: p\ngraph: in -> out\nroles:\n  in: {tap: {postgres: {url: 'postgres://h/db', " + c.keys + "}}}\n  out: {sink: stdout}\n"
		switch f, err := specfile.Parse("weir.yaml", []byte(text), nil); {
		case err != nil && (c.wantErr == "" || !strings.Contains(err.Error(), c.wantErr)), err == nil && c.wantErr != "":
			t.Errorf("%s: got %v, want %q", c.keys, err, c.wantErr)
		case err == nil && planOf(f).Endless() != c.endless:
			t.Errorf("%s: Endless is %v", c.keys, planOf(f).Endless())
		}
	}
}
