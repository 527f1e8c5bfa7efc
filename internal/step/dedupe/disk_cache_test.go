package dedupe

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
)

func TestDiskCacheRetainsHashesWhileGrowing(t *testing.T) {
	const hashes = 8 * pagesPerChunk * maxAveragePageLoad // fills the file to its maximum load
	nth := func(i int) keyHash { return hashKey([]byte(strconv.Itoa(i))) }
	s := diskHashCache{dir: t.TempDir()}
	for first := 0; first < hashes; first += hashes / 16 {
		var slots []hashSlot[struct{}]
		for i := range hashes / 16 {
			slots = append(slots, hashSlot[struct{}]{hash: nth(first + i)})
		}
		s.add(slots)
	}
	found := 0
	for i := range hashes {
		if s.contains(nth(i)) {
			found++
		}
		if s.contains(nth(hashes + i)) {
			t.Fatalf("it has sum %d, which was never added", hashes+i)
		}
	}
	if found < hashes*98/100 || s.numPages != 8*pagesPerChunk {
		t.Errorf("it has %d of %d sums, in %d pages", found, hashes, s.numPages)
	}
	if files, err := os.ReadDir(s.dir); err != nil || len(files) > 0 {
		t.Errorf("its directory has %v, %v", files, err)
	}
}

// The test processes lines as the step does: it looks up all lines of a batch first, and then adds the unknown ones.
func TestDiskCacheSavesReadsWithoutChangingResults(t *testing.T) {
	const lines, keys = 40_000, 8000
	for name, c := range map[string]struct {
		dir                string
		minReads, maxReads int
		warnings           int
	}{
		"with a file":           {t.TempDir(), 0, keys / 10, 0},
		"if it cannot make one": {filepath.Join(t.TempDir(), "missing"), lines / 2, lines, 1},
	} {
		r := newTestHarness(t, 0, false)
		r.cacheLimit = 500
		r.restart()
		warnings := 0
		r.set.diskCache = diskHashCache{dir: c.dir, onError: func(error) { warnings++ }}
		rng := rand.New(rand.NewPCG(9, 10))
		passed := make(map[string]bool)
		for range lines / 100 {
			batch := make([]testLine, 100)
			for i := range batch {
				batch[i].key = strconv.Itoa(rng.IntN(keys))
			}
			unknown := slices.DeleteFunc(batch, func(l testLine) bool {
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
		if r.reads < c.minReads || r.reads > c.maxReads {
			t.Errorf("%s: %d reads of the store, want %d to %d", name, r.reads, c.minReads, c.maxReads)
		}
	}
}
