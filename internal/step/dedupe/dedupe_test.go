package dedupe

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/internal/state/store"
	"weir/internal/tier"
)

// testHarness runs a Set over an in-memory store. It implements Tx, and counts the reads.
type testHarness struct {
	*store.Local
	store.Batch
	t          *testing.T
	open       func() *Set
	set        *Set
	reads      int
	cacheLimit int // if non-zero, replaces maxCachedKeys after the next restart
}

type testLine struct {
	source    uint64
	key       string
	eventTime time.Duration
}

func newTestHarness(t *testing.T, within time.Duration, unbounded bool) *testHarness {
	r := &testHarness{Local: store.OpenInMemory(), t: t, open: func() *Set { return NewSet(within, unbounded) }}
	t.Cleanup(func() { r.check(r.Local.Close()) })
	r.restart()
	return r
}

func (r *testHarness) Get(key []byte) ([]byte, bool, error) {
	r.reads++
	return r.Local.Get(key)
}

func (r *testHarness) check(err error) {
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *testHarness) commit(err error) {
	r.check(err)
	r.check(r.Local.Commit(r.t.Context(), &r.Batch))
	r.Batch.Reset()
}

func (r *testHarness) restart() {
	r.set = r.open()
	r.set.cacheLimit = cmp.Or(r.cacheLimit, r.set.cacheLimit)
	r.commit(r.set.Maintain(r, false))
}

// add adds lines in one transaction, and reports for each whether it passed.
func (r *testHarness) add(lines ...testLine) (firsts []bool) {
	for _, l := range lines {
		first, err := r.set.Add(r, l.source, KeyOf([]byte(l.key)), l.eventTime.Microseconds())
		r.check(err)
		firsts = append(firsts, first)
	}
	r.commit(r.set.Flush(r))
	r.commit(r.set.Maintain(r, false))
	return firsts
}

// addWithRestarts adds lines in transactions of random size, with random restarts in between.
func (r *testHarness) addWithRestarts(rng *rand.Rand, lines []testLine) (firsts []bool) {
	for len(lines) > 0 {
		n := min(1+rng.IntN(200), len(lines))
		firsts = append(firsts, r.add(lines[:n]...)...)
		lines = lines[n:]
		if rng.IntN(10) == 0 {
			r.restart()
		}
	}
	return firsts
}

func (r *testHarness) countStoredKeys() (n int) {
	r.check(r.Scan([]byte{'A'}, nil, func(_, _ []byte) bool { n++; return true }))
	return n
}

// generateLines returns lines about a second apart, starting before 1970. Some keys are long, and some times are in the
// far future.
func generateLines(rng *rand.Rand, source uint64, disorder time.Duration) (lines []testLine) {
	for i := range 6000 {
		k := rng.IntN(50)
		l := testLine{source, fmt.Sprint(source, strings.Repeat("x", k/2), k), time.Duration(i-1000-rng.IntN(int(disorder.Seconds()))) * time.Second}
		if i%500 == 0 {
			l.eventTime += 1e6 * time.Hour
		}
		lines = append(lines, l)
	}
	return lines
}

func TestSetMatchesModel(t *testing.T) {
	for _, c := range []struct {
		within, disorder time.Duration
		endless          bool
	}{{0, time.Hour, false}, {time.Minute, 3 * time.Hour, false}, {time.Minute, minOutOfOrderTolerance, true}} {
		rng := rand.New(rand.NewPCG(1, 2))
		lines := generateLines(rng, 1, c.disorder)
		passed := make(map[string][]time.Duration)
		for i, got := range newTestHarness(t, c.within, c.endless).addWithRestarts(rng, lines) {
			l := lines[i]
			want := !slices.ContainsFunc(passed[l.key], func(at time.Duration) bool { return c.within == 0 || (at-l.eventTime).Abs() < c.within })
			if got != want {
				t.Fatalf("%+v: line %d, %+v: passes %v, want %v", c, i, l, got, want)
			}
			if want {
				passed[l.key] = append(passed[l.key], l.eventTime)
			}
		}
	}
}

// The lines are so far out of order that some keys expire before their duplicates arrive.
func TestResultsDoNotDependOnTiming(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	slow, fast := generateLines(rng, 1, time.Hour), generateLines(rng, 2, time.Minute)
	want := newTestHarness(t, time.Minute, true).add(slow...)
	if slices.Equal(want, newTestHarness(t, time.Minute, false).add(slow...)) {
		t.Fatal("no key has expired")
	}
	r := newTestHarness(t, time.Minute, true)
	got := r.addWithRestarts(rng, slow[:3000])
	r.addWithRestarts(rng, fast)
	if got = append(got, r.addWithRestarts(rng, slow[3000:])...); !slices.Equal(got, want) {
		t.Error("batches, restarts or another partition have changed which lines pass")
	}
}

func TestExpiredKeysAreFreed(t *testing.T) {
	tier.Slow(t)
	for _, endless := range []bool{true, false} {
		r := newTestHarness(t, time.Minute, endless)
		r.cacheLimit = 1000
		r.restart()
		r.add(testLine{1, "from the far future", 1e6 * time.Hour})
		for hour := range 24 {
			var lines []testLine
			for i := hour * 3600; i < (hour+1)*3600; i++ {
				lines = append(lines, testLine{1, fmt.Sprint(i), time.Duration(i) * time.Second})
			}
			r.add(lines...)
			for range 2 { // With bounded input, the first end sets the mark up to which the second deletes.
				r.set.expiry.lineCount++
				r.set.expiry.markLines -= minRetainedLines
				r.commit(r.set.Maintain(r, !endless))
			}
			if n := r.countStoredKeys(); n < 11*60 || n > 15*60 {
				t.Fatalf("endless %v: %d keys after hour %d, want those of 11 to 15 minutes", endless, n, hour)
			}
		}
		if words := len(r.set.prefilter.active.words); words != minFilterWords {
			t.Errorf("the filter has grown to %d words", words)
		}
	}
}

func TestDormantPartitionDoesNotBlockExpiry(t *testing.T) {
	r := newTestHarness(t, time.Minute, true)
	r.add(testLine{2, "its only line", 0})
	lines := generateLines(rand.New(rand.NewPCG(5, 6)), 1, time.Second)
	r.add(lines...)
	held := r.countStoredKeys()
	r.set.expiry.lineCount += dormantAfterLines
	r.add(lines[len(lines)-linesPerSample:]...)
	if n := r.countStoredKeys(); n > held/4 {
		t.Errorf("%d of %d keys are left", n, held)
	}
}

func TestPrefilterSavesReadsWithoutFalseNegatives(t *testing.T) {
	tier.Slow(t)
	r := newTestHarness(t, 0, false)
	r.cacheLimit = 5000
	r.restart()
	lines := make([]testLine, 120_000)
	for i := range lines {
		lines[i].key = fmt.Sprint(i * 7919 % len(lines))
	}
	for i, batch := range slices.Collect(slices.Chunk(lines, 1000)) {
		if i == 100 {
			r.restart()
		}
		if slices.Contains(r.add(batch...), false) {
			t.Fatal("a new key has not passed")
		}
	}
	if r.reads > len(lines)/10 {
		t.Errorf("%d reads for %d new keys", r.reads, len(lines))
	}
	if slices.Contains(r.add(lines...), true) {
		t.Error("a key has passed twice")
	}
}

func TestRepeatedKeyIsReadOnce(t *testing.T) {
	r := newTestHarness(t, 0, false)
	r.add(testLine{key: "a"})
	r.restart()
	for range 3 {
		if passed := r.add(testLine{key: "a"})[0]; passed || r.reads != 1 {
			t.Fatalf("passed: %v, after %d reads", passed, r.reads)
		}
	}
}

// The same lines pass whether the cache holds all keys, some, or almost none. While it holds all, no key is read from
// the store.
func TestResultsDoNotDependOnCacheSize(t *testing.T) {
	for _, within := range []time.Duration{0, time.Minute} {
		rng := rand.New(rand.NewPCG(7, 8))
		lines := make([]testLine, 6000)
		for i := range lines {
			lines[i] = testLine{1, fmt.Sprint(rng.IntN(1500)), time.Duration(i+rng.IntN(300)) * 100 * time.Millisecond}
		}
		var want []bool
		passed := make(map[string][]time.Duration)
		for _, l := range lines {
			first := !slices.ContainsFunc(passed[l.key], func(at time.Duration) bool { return within == 0 || (at-l.eventTime).Abs() < within })
			if want = append(want, first); first {
				passed[l.key] = append(passed[l.key], l.eventTime)
			}
		}
		for _, cacheLimit := range []int{maxCachedKeys, 700, 2} {
			r := newTestHarness(t, within, false)
			r.cacheLimit = cacheLimit
			r.restart()
			var got []bool
			for batch := range slices.Chunk(lines, 100) {
				got = append(got, r.add(batch...)...)
			}
			if !slices.Equal(got, want) {
				t.Errorf("within %v, with %d keys in memory: other lines have passed", within, cacheLimit)
			}
			if bucketReads := 2 * len(lines) / 100; (r.reads <= bucketReads) != (cacheLimit == maxCachedKeys) {
				t.Errorf("within %v, with %d keys in memory: %d reads", within, cacheLimit, r.reads)
			}
		}
	}
}
