package tableslice

import (
	"bytes"
	"strings"
	"testing"
)

func TestMarkIsVoidOnOtherBodies(t *testing.T) {
	body, want := append(bytes.Repeat([]byte("page\n"), 2000), "PAR1"...), Info{Rows: 3, FirstRow: 256, File: "in/a b.parquet"}
	inherited := map[string]string{"host": "a"}
	header := Mark(body, inherited, want)
	if got, ok := Of(body, header); !ok || got != want || header["host"] != "a" || len(inherited) != 1 {
		t.Errorf("got %+v, %v and the headers %v and %v, want %+v", got, ok, header, inherited, want)
	}
	for _, other := range [][]byte{nil, body[1:], bytes.ToLower(body), []byte(`{"id":1}`)} {
		if IsMarked(other, header) {
			t.Errorf("the mark is valid for a different body of %d bytes", len(other))
		}
	}
	if IsMarked(body, Unmark(header)) || !IsMarked(body, header) {
		t.Error("Unmark must remove the mark from a copy")
	}
	if long := Mark(body, nil, Info{File: strings.Repeat("é", 4000) + "x"}); len(long[Header]) > 2*maxFileBytes {
		t.Errorf("the mark has %d bytes", len(long[Header]))
	}
}

func FuzzOf(f *testing.F) {
	f.Add("3 0 in.parquet")
	f.Add("-1 0 ")
	f.Fuzz(func(t *testing.T, fields string) {
		body := []byte("PAR1")
		if info, ok := Of(body, map[string]string{Header: bodyID(body) + fields}); ok && (info.Rows < 0 || info.FirstRow < 0) {
			t.Errorf("got %+v", info)
		}
	})
}
