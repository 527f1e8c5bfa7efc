package filetable

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"testing"
	"time"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Rows follow the pipeline's directory, and a move of the input. Paths need not be UTF-8.
func TestRowsFollowMoves(t *testing.T) {
	dataDir, row := t.TempDir(), Input{Version{5, 6}, Done, 7, 8, 9}
	must(t, New(dataDir, "p", "/old").Update(func(tx *Tx) {
		tx.PutInput("in", "/old/in/\xe9", row)
		tx.PutOutput(Output{Location: "/old/out/\xe9", Source: "/old/in/\xe9", IsFromFile: true, Version: row.Version})
		tx.PutOutput(Output{Location: "/old/out/\xe8", Source: "id"})
	}))
	must(t, New(dataDir, "p", "/new").Update(func(tx *Tx) {
		tx.MoveInputs("in", map[string]string{"/new/in/\xe9": "/data/\xe9"})
		if got := tx.InputPaths("in"); !slices.Equal(got, []string{"/data/\xe9"}) || tx.Input("in", got[0]) != row {
			t.Errorf("the inputs are %q", got)
		}
		want := Output{Location: "/new/out/\xe9", Source: "/data/\xe9", IsFromFile: true, Version: row.Version}
		if got, _ := tx.Output(want.Location); got != want {
			t.Errorf("the output is %+v, want %+v", got, want)
		}
	}))
}

// Each Table opens the file by itself, as another process would.
func TestConcurrentTablesLoseNoRow(t *testing.T) {
	dataDir := t.TempDir()
	var group sync.WaitGroup
	for range 4 {
		group.Go(func() {
			for range 3 {
				if err := New(dataDir, "p", "").Update(func(tx *Tx) { tx.PutInput("in", "a", Input{Size: tx.Input("in", "a").Size + 1}) }); err != nil {
					t.Error(err)
				}
			}
		})
	}
	group.Wait()
	must(t, New(dataDir, "p", "").View(func(tx *Tx) {
		if got := tx.Input("in", "a").Size; got != 12 {
			t.Errorf("counted to %d, want 12", got)
		}
	}))
}

func TestFullTableEvictsOldestRows(t *testing.T) {
	for _, dataDir := range []string{"", t.TempDir()} {
		table := New(dataDir, "p", "")
		table.maxRows = 4
		must(t, table.Update(func(tx *Tx) {
			for i := range int64(6) {
				tx.PutInput("in", fmt.Sprint(9-i), Input{Version: Version{ReadAt: i}})
			}
			if got := slices.Sorted(slices.Values(tx.InputPaths("in"))); !slices.Equal(got, []string{"4", "5", "6", "7"}) {
				t.Errorf("the rows are %q, want the last four", got)
			}
		}))
	}
}

func TestDamagedTable(t *testing.T) {
	dataDir := t.TempDir()
	table := New(dataDir, "p", "")
	must(t, table.Update(func(tx *Tx) { tx.PutInput("in", "a", Input{Status: Done}) }))
	must(t, os.Truncate(filepath.Join(dataDir, DirName, "p.db"), 2*int64(os.Getpagesize())))
	if err := table.View(func(*Tx) {}); !errors.Is(err, errDamaged) {
		t.Errorf("got %v, want %v", err, errDamaged)
	}
	must(t, ReleaseNames(dataDir))
	must(t, table.View(func(*Tx) {}))
}

func TestVersionsRiseWhenTheClockFalls(t *testing.T) {
	first := Version{}.Next(1, time.Unix(100, 0))
	second := first.Next(2, time.Unix(50, 0))
	if !second.Supersedes(first) || first.Supersedes(second) || second.Next(2, time.Unix(200, 0)) != second {
		t.Errorf("%v is followed by %v", first, second)
	}
}

func FuzzDecode(f *testing.F) {
	table := New("", "p", "")
	f.Add(table.encodeOutputs([]Output{{Location: "a", Source: "b", IsFromFile: true}, {Location: "A"}}))
	f.Add([]byte(Version{5, 6}.String()))
	f.Fuzz(func(t *testing.T, b []byte) {
		in, outputs, version := decodeInput(b), table.decodeOutputs(b), VersionOf(map[string]string{HeaderVersion: string(b)})
		if decodeInput(in.encode()) != in || !reflect.DeepEqual(table.decodeOutputs(table.encodeOutputs(outputs)), outputs) ||
			VersionOf(map[string]string{HeaderVersion: version.String()}) != version {
			t.Errorf("%q does not survive encoding: %+v, %+v, %+v", b, in, outputs, version)
		}
	})
}
