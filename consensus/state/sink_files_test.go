package state

import (
	"testing"

	"weir/topology"
)

func TestOpenedFilesAreRecorded(t *testing.T) {
	p := topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "out", Kind: topology.KindSink}}}
	commands := []Command{Create(p), Open("p", Opening{7, 1}), Open("p", Opening{7, 2}), Open("p", Opening{8, 3})}
	s, _ := applyAll(t, commands...)
	q, _ := s.Pipeline("p")
	for file, want := range map[uint64]uint64{7: 1, 8: 3, 9: 0} {
		if by, ok := q.OpenedBy(file); by != want || ok != (want > 0) {
			t.Errorf("file %d was opened by %d, %v; want %d", file, by, ok, want)
		}
	}
	if s.Epoch != 1 {
		t.Errorf("openings raised the epoch to %d", s.Epoch)
	}
	p.RecordMax = 5
	for _, failed := range []bool{false, true} {
		if failed {
			s, _ = applyAll(t, append(commands, Fail("p", "why", 1))...)
		}
		if next, err := s.Revise(p); err != nil || len(next.Opened) > 0 == failed {
			t.Errorf("failed %v: revised to %+v, %v", failed, next, err)
		}
	}
	if s, rejection := applyAll(t, Open("none", Opening{1, 1})); rejection == nil || s.Epoch != 0 {
		t.Errorf("a file of no pipeline was opened: %v", rejection)
	}
}

func TestOpenedFilesAreBounded(t *testing.T) {
	commands := []Command{Create(topology.Pipeline{Name: "p", Roles: []topology.Role{{Name: "out", Kind: topology.KindSink}}})}
	for i := range maxOpenedFiles {
		commands = append(commands, Open("p", Opening{uint64(i), 1}))
	}
	s, err := applyAll(t, commands...)
	p, _ := s.Pipeline("p")
	if err != nil || len(p.Opened) != maxOpenedFiles {
		t.Fatalf("%d files, %v", len(p.Opened), err)
	}
	_, rejection := applyAll(t, append(commands, Open("p", Opening{maxOpenedFiles, 1}))...)
	if rejection == nil || rejection.Error() != p.MayOpen().Error() {
		t.Errorf("one more: %v", rejection)
	}
}
