package filetable

import (
	"bytes"
	"cmp"
	"testing"
)

func TestImportMergesTheRowsOfOneTap(t *testing.T) {
	row := func(readAt int64) Input { return Input{Version: Version{readAt, 1}, Status: Done} }
	from, to := New("", "p", ""), New(t.TempDir(), "p", "")
	var exported bytes.Buffer
	for _, err := range []error{
		from.Update(func(tx *Tx) {
			for _, path := range []string{"absent", "older", "newer"} {
				tx.PutInput("in", path, row(2))
			}
			tx.PutInput("in2", "other", row(2))
		}),
		to.Update(func(tx *Tx) {
			tx.PutInput("in", "older", row(1))
			tx.PutInput("in", "newer", row(3))
		}),
		from.Export("in", &exported),
		to.Import("in", &exported),
		to.View(func(tx *Tx) {
			got := [...]Input{tx.Input("in", "absent"), tx.Input("in", "older"), tx.Input("in", "newer"), tx.Input("in2", "other")}
			if want := [...]Input{row(2), row(2), row(3), {}}; got != want {
				t.Errorf("got %v, want %v", got, want)
			}
		}),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
}

// FuzzImport checks that whatever Import has accepted can be exported and imported again.
func FuzzImport(f *testing.F) {
	f.Add([]byte("\x00\x00\x00\x04\x01k\x01v"))
	f.Add([]byte("\x00\x00\x00\x03\x01k\x09"))
	f.Fuzz(func(t *testing.T, b []byte) {
		table, exported := New("", "", ""), new(bytes.Buffer)
		_ = table.Import(AllSinks, bytes.NewReader(b))
		if err := cmp.Or(table.Export(AllSinks, exported), table.Import(AllSinks, exported)); err != nil {
			t.Error(err)
		}
	})
}
