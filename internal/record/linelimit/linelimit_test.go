package linelimit

import (
	"maps"
	"path/filepath"
	"testing"
)

func newTestSource(t *testing.T, tap *TapQuota, id uint64) *SourceQuota {
	t.Helper()
	s, err := tap.Source(id, 1, 0)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func openTestTap(t *testing.T, path string, limit int64, inFlight bool) *TapQuota {
	t.Helper()
	r, err := Open(path, limit, inFlight)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.Close)
	return r.NewTapQuota(true, false)
}

func reserveAndCommit(t *testing.T, s *SourceQuota, lines int64, want Decision) {
	t.Helper()
	got, err := s.Take(lines)
	if got != want || err != nil {
		t.Fatalf("%d lines: got %v, %v, want %v", lines, got, err, want)
	}
	s.Sent()
}

func TestPartitionsShareALimit(t *testing.T) {
	tap := openTestTap(t, "", 20, false)
	a, b := newTestSource(t, tap, 1), newTestSource(t, tap, 2)
	a.Reading(t.Context(), 0)
	b.Reading(t.Context(), 0)
	reserveAndCommit(t, a, 15, Send)
	reserveAndCommit(t, b, 20, Reread)
	if got := LineCap(b.Reading(t.Context(), 0)); got != 5 {
		t.Fatalf("the second block may have %d lines, want 5", got)
	}
	reserveAndCommit(t, b, 5, Send)
	if tap.Spent() {
		t.Fatal("the tap stops before it knows whether its input has ended")
	}
	b.Reading(t.Context(), 1)
	reserveAndCommit(t, b, 1, Stop)
	if !tap.Spent() {
		t.Fatal("the tap does not stop")
	}
}

func TestLineCapsPersistAcrossRuns(t *testing.T) {
	type run struct {
		limit         int64
		inFlight      bool
		first, second int // the expected line caps of the first two blocks
	}
	for name, runs := range map[string][]run{
		"another limit after a kill":  {{5, true, 20, 5}},
		"no limit after a kill":       {{0, true, 20, 0}},
		"no sink has the block":       {{5, false, 5, 5}},
		"a kill of a run without one": {{0, true, 20, 0}, {5, true, 20, 0}, {5, false, 5, 5}},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "notes")
			s := newTestSource(t, openTestTap(t, path, 20, false), 1)
			s.Reading(t.Context(), 0)
			reserveAndCommit(t, s, 20, Send)
			for _, r := range runs {
				s := newTestSource(t, openTestTap(t, path, r.limit, r.inFlight), 1)
				first, second := LineCap(s.Reading(t.Context(), 0)), LineCap(s.Reading(t.Context(), 1))
				if first != r.first || second != r.second {
					t.Errorf("got blocks of %d and %d lines, want %+v", first, second, r)
				}
			}
		})
	}
}

func FuzzNotes(f *testing.F) {
	f.Add(append(capEntry{sourceID{1, 2}, 3, 4}.appendTo(capEntry{}.appendTo(nil)), "torn"...))
	f.Fuzz(func(t *testing.T, data []byte) {
		a := capLog{bySource: make(map[sourceID]map[uint64]int64)}
		b := capLog{bySource: make(map[sourceID]map[uint64]int64)}
		hasUnlogged := a.load(data)
		if b.load(a.encode(hasUnlogged)) != hasUnlogged {
			t.Error("the zero note has come or gone")
		}
		for id, blocks := range a.bySource {
			if !maps.Equal(blocks, b.bySource[id]) {
				t.Errorf("got %v, want %v", b.bySource[id], blocks)
			}
		}
	})
}
