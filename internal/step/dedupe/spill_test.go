package dedupe

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
)

func TestSpillKeepsItsSumsWhileItGrows(t *testing.T) {
	const sums = 8 * chunkPages * pageLoad // Then the file is as full as it gets.
	nth := func(i int) sum { return sumOf([]byte(strconv.Itoa(i))) }
	s := spill{dir: t.TempDir()}
	for first := 0; first < sums; first += sums / 16 {
		var slots []slot[struct{}]
		for i := range sums / 16 {
			slots = append(slots, slot[struct{}]{sum: nth(first + i)})
		}
		s.add(slots)
	}
	found := 0
	for i := range sums {
		if s.has(nth(i)) {
			found++
		}
		if s.has(nth(sums + i)) {
			t.Fatalf("it has sum %d, which was never added", sums+i)
		}
	}
	if found < sums*98/100 || s.pages != 8*chunkPages {
		t.Errorf("it has %d of %d sums, in %d pages", found, sums, s.pages)
	}
	if files, err := os.ReadDir(s.dir); err != nil || len(files) > 0 {
		t.Errorf("its directory has %v, %v", files, err)
	}
}

// The lines are taken as the step does: all of a batch are looked up, and the unknown ones added.
func TestSpillSparesReadsAndChangesNoResult(t *testing.T) {
	const lines, keys = 40_000, 8000
	for name, c := range map[string]struct {
		dir                string
		readsMin, readsMax int
		warnings           int
	}{
		"with a file":           {t.TempDir(), 0, keys / 10, 0},
		"if it cannot make one": {filepath.Join(t.TempDir(), "missing"), lines / 2, lines, 1},
	} {
		r := newRig(t, 0, false)
		r.most = 500
		r.restart()
		warnings := 0
		r.set.spill = spill{dir: c.dir, onFail: func(error) { warnings++ }}
		rng := rand.New(rand.NewPCG(9, 10))
		passed := make(map[string]bool)
		for range lines / 100 {
			batch := make([]line, 100)
			for i := range batch {
				batch[i].key = strconv.Itoa(rng.IntN(keys))
			}
			unknown := slices.DeleteFunc(batch, func(l line) bool {
				repeats := r.set.IsKnownDuplicate(KeyOf([]byte(l.key)))
				if repeats && !passed[l.key] {
					t.Fatalf("%s: the first line of key %s is dropped", name, l.key)
				}
				return repeats
			})
			for i, first := range r.add(unknown...) {
				key := unknown[i].key
				if first == passed[key] {
					t.Fatalf("%s: key %s passes: %t, and has passed before: %t", name, key, first, passed[key])
				}
				passed[key] = true
			}
		}
		if warnings != c.warnings {
			t.Errorf("%s: %d warnings, want %d", name, warnings, c.warnings)
		}
		if r.reads < c.readsMin || r.reads > c.readsMax {
			t.Errorf("%s: %d reads of the store, want %d to %d", name, r.reads, c.readsMin, c.readsMax)
		}
	}
}
