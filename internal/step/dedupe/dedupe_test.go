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

// rig runs a Set over a store, and is its Tx.
type rig struct {
	*store.Local
	store.Batch
	t     *testing.T
	open  func() *Set
	set   *Set
	reads int
	most  int // It replaces keysMax after the next restart, unless it is 0.
}

type line struct {
	source uint64
	key    string
	at     time.Duration
}

func newRig(t *testing.T, within time.Duration, endless bool) *rig {
	r := &rig{Local: store.OpenInMemory(), t: t, open: func() *Set { return NewSet(within, endless) }}
	t.Cleanup(func() { r.check(r.Local.Close()) })
	r.restart()
	return r
}

func (r *rig) Get(key []byte) ([]byte, bool, error) {
	r.reads++
	return r.Local.Get(key)
}

func (r *rig) check(err error) {
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) commit(err error) {
	r.check(err)
	r.check(r.Local.Commit(r.t.Context(), &r.Batch))
	r.Batch.Reset()
}

func (r *rig) restart() {
	r.set = r.open()
	r.set.most = cmp.Or(r.most, r.set.most)
	r.commit(r.set.Maintain(r, false))
}

// add takes lines in one transaction, and returns which have passed.
func (r *rig) add(lines ...line) (firsts []bool) {
	for _, l := range lines {
		first, err := r.set.Add(r, l.source, KeyOf([]byte(l.key)), l.at.Microseconds())
		r.check(err)
		firsts = append(firsts, first)
	}
	r.commit(r.set.Flush(r))
	r.commit(r.set.Maintain(r, false))
	return firsts
}

// addRoughly takes lines in transactions of any size, with restarts in between.
func (r *rig) addRoughly(rng *rand.Rand, lines []line) (firsts []bool) {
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

func (r *rig) stored() (n int) {
	r.check(r.Scan([]byte{'A'}, nil, func(_, _ []byte) bool { n++; return true }))
	return n
}

// draw makes lines a second apart, from before 1970 on. Some keys are long, and some times are from the far future.
func draw(rng *rand.Rand, source uint64, disorder time.Duration) (lines []line) {
	for i := range 6000 {
		k := rng.IntN(50)
		l := line{source, fmt.Sprint(source, strings.Repeat("x", k/2), k), time.Duration(i-1000-rng.IntN(int(disorder.Seconds()))) * time.Second}
		if i%500 == 0 {
			l.at += 1e6 * time.Hour
		}
		lines = append(lines, l)
	}
	return lines
}

func TestAgainstModel(t *testing.T) {
	for _, c := range []struct {
		within, disorder time.Duration
		endless          bool
	}{{0, time.Hour, false}, {time.Minute, 3 * time.Hour, false}, {time.Minute, disorderMin, true}} {
		rng := rand.New(rand.NewPCG(1, 2))
		lines := draw(rng, 1, c.disorder)
		passed := make(map[string][]time.Duration)
		for i, got := range newRig(t, c.within, c.endless).addRoughly(rng, lines) {
			l := lines[i]
			want := !slices.ContainsFunc(passed[l.key], func(at time.Duration) bool { return c.within == 0 || (at-l.at).Abs() < c.within })
			if got != want {
				t.Fatalf("%+v: line %d, %+v: passes %v, want %v", c, i, l, got, want)
			}
			if want {
				passed[l.key] = append(passed[l.key], l.at)
			}
		}
	}
}

// The disorder is so great that keys expire before their repeats come.
func TestTimingChangesNothing(t *testing.T) {
	rng := rand.New(rand.NewPCG(3, 4))
	slow, fast := draw(rng, 1, time.Hour), draw(rng, 2, time.Minute)
	want := newRig(t, time.Minute, true).add(slow...)
	if slices.Equal(want, newRig(t, time.Minute, false).add(slow...)) {
		t.Fatal("no key has expired")
	}
	r := newRig(t, time.Minute, true)
	got := r.addRoughly(rng, slow[:3000])
	r.addRoughly(rng, fast)
	if got = append(got, r.addRoughly(rng, slow[3000:])...); !slices.Equal(got, want) {
		t.Error("batches, restarts or another partition have changed which lines pass")
	}
}

func TestExpiredKeysAreFreed(t *testing.T) {
	tier.Slow(t)
	for _, endless := range []bool{true, false} {
		r := newRig(t, time.Minute, endless)
		r.most = 1000
		r.restart()
		r.add(line{1, "from the far future", 1e6 * time.Hour})
		for hour := range 24 {
			var lines []line
			for i := hour * 3600; i < (hour+1)*3600; i++ {
				lines = append(lines, line{1, fmt.Sprint(i), time.Duration(i) * time.Second})
			}
			r.add(lines...)
			r.commit(r.set.Maintain(r, !endless))
			if n := r.stored(); n < 11*60 || n > 15*60 {
				t.Fatalf("endless %v: %d keys after hour %d, want those of 11 to 15 minutes", endless, n, hour)
			}
		}
		if words := len(r.set.sieve.ready.words); words != wordsMin {
			t.Errorf("the filter has grown to %d words", words)
		}
	}
}

func TestPartitionThatIsGone(t *testing.T) {
	r := newRig(t, time.Minute, true)
	r.add(line{2, "its only line", 0})
	lines := draw(rand.New(rand.NewPCG(5, 6)), 1, time.Second)
	r.add(lines...)
	held := r.stored()
	r.set.expiry.lines += dormantLines
	r.add(lines[len(lines)-roundLines:]...)
	if n := r.stored(); n > held/4 {
		t.Errorf("%d of %d keys are left", n, held)
	}
}

func TestSieveSparesReadsAndForgetsNothing(t *testing.T) {
	tier.Slow(t)
	r := newRig(t, 0, false)
	r.most = 5000
	r.restart()
	lines := make([]line, 120_000)
	for i := range lines {
		lines[i].key = fmt.Sprint(i * 7919 % len(lines))
	}
	for i, some := range slices.Collect(slices.Chunk(lines, 1000)) {
		if i == 100 {
			r.restart()
		}
		if slices.Contains(r.add(some...), false) {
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

func TestARepeatedKeyIsReadOnce(t *testing.T) {
	r := newRig(t, 0, false)
	r.add(line{key: "a"})
	r.restart()
	for range 3 {
		if passed := r.add(line{key: "a"})[0]; passed || r.reads != 1 {
			t.Fatalf("passed: %v, after %d reads", passed, r.reads)
		}
	}
}

// The same lines pass whether memory has all keys, some or next to none. While it has all, no key is read.
func TestMemoryChangesNoResult(t *testing.T) {
	for _, within := range []time.Duration{0, time.Minute} {
		rng := rand.New(rand.NewPCG(7, 8))
		lines := make([]line, 6000)
		for i := range lines {
			lines[i] = line{1, fmt.Sprint(rng.IntN(1500)), time.Duration(i+rng.IntN(300)) * 100 * time.Millisecond}
		}
		var want []bool
		passed := make(map[string][]time.Duration)
		for _, l := range lines {
			first := !slices.ContainsFunc(passed[l.key], func(at time.Duration) bool { return within == 0 || (at-l.at).Abs() < within })
			if want = append(want, first); first {
				passed[l.key] = append(passed[l.key], l.at)
			}
		}
		for _, most := range []int{keysMax, 700, 2} {
			r := newRig(t, within, false)
			r.most = most
			r.restart()
			var got []bool
			for some := range slices.Chunk(lines, 100) {
				got = append(got, r.add(some...)...)
			}
			if !slices.Equal(got, want) {
				t.Errorf("within %v, with %d keys in memory: other lines have passed", within, most)
			}
			if bucketReads := 2 * len(lines) / 100; (r.reads <= bucketReads) != (most == keysMax) {
				t.Errorf("within %v, with %d keys in memory: %d reads", within, most, r.reads)
			}
		}
	}
}
