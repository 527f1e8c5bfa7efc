package dead

import (
	"path/filepath"
	"slices"
	"testing"

	"go.etcd.io/bbolt"
)

// A retired dead letter is not stored again, even after a restart, until newer IDs evict its own.
func TestRetire(t *testing.T) {
	path := filepath.Join(t.TempDir(), "dead.db")
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	s, err := Open(path, true)
	must(err)
	l := Letter{Pipeline: "p", Role: "r", Record: "1"}
	id, err := s.Put(l, Content{})
	must(err)
	if n, err := s.Retire(id, "elsewhere"); n != 1 || err != nil {
		t.Fatalf("%d retired, %v", n, err)
	}
	must(s.Close())
	s, err = Open(path, true)
	must(err)
	defer s.Close()
	for _, want := range []int{0, 1} {
		again, err := s.Put(l, Content{})
		held, retired, _ := s.Find([]string{id, "elsewhere", "unknown"})
		if again != id || err != nil || len(held) != want || s.Counts()["p/r"] != want || !slices.Equal(retired, []string{id, "elsewhere"}[want:]) {
			t.Errorf("put again as %s, %v: the store has %v, and has retired %v", again, err, held, retired)
		}
		must(s.db.Update(func(tx *bbolt.Tx) error { return addRetiredIDs(tx, []string{"newer"}, 2) }))
	}
}
