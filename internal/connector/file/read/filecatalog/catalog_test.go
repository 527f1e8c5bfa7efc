package filecatalog

import (
	"os"
	"path/filepath"
	"testing"

	"weir/internal/connector/file/read/filepos"
)

// Whatever lines a catalog already has, a new entry can be found.
func FuzzCatalog(f *testing.F) {
	f.Add([]byte(`{"path":"a","to":`), []byte("1\n\n2"))
	f.Fuzz(func(t *testing.T, existing, chunk []byte) {
		dir, entry := t.TempDir(), Entry{Path: "a"}
		if err := os.WriteFile(filepath.Join(dir, catalogName), append(existing, '\n'), 0o600); err != nil {
			t.Fatal(err)
		}
		entry.AddText(chunk, filepos.TextID{Size: 1}, true)
		entry.AddText([]byte("x"), filepos.TextID{Size: 2}, true)
		entry.Save(dir)
		if got, _ := Load([]string{dir}).Find(filepos.Departed{Size: 2}); got.Path != "a" || max(len(got.Head), len(got.Tail)) > sampledLines {
			t.Errorf("got %+v, want %+v", got, entry)
		}
	})
}

func TestCountTextLines(t *testing.T) {
	var entry Entry
	for _, chunk := range []string{"1\n\n ", " 2", "2\r\n\r", "\n3"} {
		entry.AddText([]byte(chunk), filepos.TextID{}, false)
	}
	if n, isExact := entry.CountTextLines(); n != 3 || !isExact {
		t.Errorf("got %d lines, exact: %t, want exactly 3", n, isExact)
	}
	stored := Entry{Lines: 3, Tail: []uint32{HashLine([]byte("2")), HashLine(nil)}} // as release 0.12.0 has stored it
	if n, isExact := stored.CountTextLines(); n != 2 || isExact {
		t.Errorf("got %d stored lines, exact: %t, want about 2", n, isExact)
	}
}
