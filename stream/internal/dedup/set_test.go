package dedup

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"weir/internal/formatversion"
	"weir/internal/tier"
)

// dedupModel is a simple reference model of a Set.
type dedupModel struct {
	low  map[uint64]uint64
	sums map[ID]map[uint32]bool // by ID, without its Sum
}

func (m *dedupModel) lookup(id ID, pending, positions map[ID]bool) Outcome {
	place := id
	place.Sum = 0
	switch {
	case id.Seq < m.low[id.Gen], m.sums[place][uint32(id.Sum)]:
		return Duplicate
	case pending[id]:
		return Pending
	case len(m.sums[place]) > 0, positions[place]:
		return Conflict
	}
	return New
}

// With successful and failed Writes, low-water marks, changing generations and restarts at any time, a sink knows
// exactly which records it has written.
func TestSeen(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	tier.Slow(t)
	for seed := range tier.Size[uint64](30, 300) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			rnd := rand.New(rand.NewPCG(seed, 0))
			pool := new(PagePool)
			s, kept := &Set{Pool: pool}, []byte(nil)
			m := dedupModel{low: map[uint64]uint64{}, sums: map[ID]map[uint32]bool{}}
			next := uint64(rnd.IntN(1000))
			for step := range 60 {
				pending, places := map[ID]bool{}, map[ID]bool{}
				for range rnd.IntN(300) {
					next += uint64(rnd.IntN(2) * rnd.IntN(2) * rnd.IntN(3))
					id := ID{Gen: uint64(rnd.IntN(3)), Path: uint64(rnd.IntN(40)), Seq: next - min(next, uint64(rnd.IntN(200))), Sum: 1}
					if rnd.IntN(20) == 0 {
						id.Sum += uint64(rnd.IntN(3))
					}
					want := m.lookup(id, pending, places)
					if got := s.add(&id); got != want {
						t.Fatalf("step %d: %+v: outcome %d, want %d (low %d)", step, id, got, want, m.low[id.Gen])
					}
					if want == New || want == Conflict {
						pending[id] = true
						id.Sum = 0
						places[id] = true
					}
				}
				code, whole := s.Encode(nil)
				if rnd.IntN(4) == 0 {
					s.Rollback()
				} else {
					if s.Commit(); whole {
						kept = nil
					}
					kept = append(kept, code...)
					for id := range pending {
						place := id
						place.Sum = 0
						if m.sums[place] == nil {
							m.sums[place] = map[uint32]bool{}
						}
						m.sums[place][uint32(id.Sum)] = true
					}
				}
				if rnd.IntN(3) == 0 {
					gen := uint64(rnd.IntN(3))
					low := next - min(next, uint64(rnd.IntN(300)))
					m.low[gen] = max(m.low[gen], low)
					s.ForgetBelow(gen, low)
				}
				if rnd.IntN(8) == 0 { // restart; a mark may arrive before the stored state is loaded
					s = &Set{Pool: pool}
					s.ForgetBelow(0, m.low[0])
					if err := s.Load(kept); err != nil {
						t.Fatal(err)
					}
					for gen, low := range m.low { // the stored marks of other generations may be older
						s.ForgetBelow(gen, low)
					}
				}
			}
		})
	}
}

// The set holds only the IDs above the low-water mark, and its encoding has a matching size.
func TestDedupSetIsBounded(t *testing.T) {
	s := &Set{Pool: new(PagePool)}
	kept, most := 0, 0
	const window = 5000
	for i := range uint64(500_000) {
		s.add(&ID{Gen: 1, Path: i % 3, Seq: i, Sum: i})
		if i%100 != 99 {
			continue
		}
		code, whole := s.Encode(nil)
		if s.Commit(); whole {
			kept = 0
		}
		kept += len(code)
		most = max(most, kept)
		if i > window {
			s.ForgetBelow(1, i-window)
		}
		if held := s.IDCount(); held > window+100 {
			t.Fatalf("%d IDs are remembered of %d above the mark", held, window)
		}
		if _, n, past := s.LargestSet(); n > (window+100+seqsPerPage)/3+1 || past != i+1 {
			t.Fatalf("%d of a path are remembered, all below %d of %d", n, past, i+1)
		}
	}
	if pages := len(s.Pool.free); pages > 3*window/seqsPerPage+10 {
		t.Errorf("%d pages are kept for use again", pages)
	}
	if want := 3 * (5*window*seqsPerPage/seqsPerPage + 4096); most > want {
		t.Errorf("at most %d bytes were kept of a window of %d, want %d", most, window, want)
	}
}

// Records of an old generation may still arrive, interleaved with those of a new one.
func TestDedupSetSeparatesGenerations(t *testing.T) {
	s := new(Set)
	for range 3 {
		for gen := range uint64(MaxGenerations) {
			s.add(&ID{Gen: gen, Seq: 5})
		}
		s.Commit()
	}
	for gen := range uint64(MaxGenerations) {
		if v := s.add(&ID{Gen: gen, Seq: 5}); v != Duplicate {
			t.Errorf("generation %d of %d: outcome %d", gen, MaxGenerations, v)
		}
	}
	s.add(&ID{Gen: MaxGenerations, Seq: 5})
	if s.Commit(); len(s.generations) != MaxGenerations || s.add(&ID{Gen: 1, Seq: 5}) != Duplicate {
		t.Errorf("%d generations, the second one not among them", len(s.generations))
	}
}

// The number of alternate bodies is bounded. Any beyond the limit are written again.
func TestDedupAlternatesAreBounded(t *testing.T) {
	s := new(Set)
	for i := range uint64(maxAlternatesPerPage + 1) {
		if v := s.add(&ID{Seq: 9, Sum: i}); v != Conflict && i > 0 {
			t.Errorf("body %d: outcome %d", i, v)
		}
	}
	s.Commit()
	if n := s.IDCount() - 1; n != maxAlternatesPerPage {
		t.Errorf("%d bodies made otherwise", n)
	}
	if v := s.add(&ID{Seq: 9, Sum: maxAlternatesPerPage + 7}); v != Conflict || len(s.generations[0].byPath[0].pages[0].alternates) != maxAlternatesPerPage {
		t.Errorf("one more: outcome %d", v)
	}
}

// Arbitrary bytes are either rejected, or decode to a set that survives another round of encoding and decoding.
func FuzzSeen(f *testing.F) {
	s := new(Set)
	for i := range uint64(200) {
		s.add(&ID{Gen: i % 2, Path: i % 5, Seq: 1000 + i, Sum: i})
		s.add(&ID{Gen: i % 2, Path: i % 5, Seq: 1000 + i, Sum: i + i%7})
	}
	delta, _ := s.Encode(nil)
	s.Commit()
	s.ForgetBelow(1, 1100)
	all, whole := s.Encode(nil)
	if !whole {
		f.Fatal("the second is not all")
	}
	f.Add(delta)
	f.Add(all)
	f.Add(slices.Concat(delta, all, delta))
	f.Add([]byte{formatversion.DedupSet + 1})
	f.Add([]byte{formatversion.DedupSet, 0, 0, 0, 18, 0, 0, 0, 0, 0, 0, 0, 1, 0, 255, 255, 255, 255, 255, 255, 255, 255, 255, 1})
	f.Fuzz(func(t *testing.T, b []byte) {
		s := new(Set)
		if s.Load(b) != nil {
			return
		}
		s.deltaBytes, s.snapshotBytes = 1, 0
		code, _ := s.Encode(nil)
		again := new(Set)
		if err := again.Load(code); err != nil {
			t.Fatalf("its own code: %v", err)
		}
		if a, b := dump(s), dump(again); !bytes.Equal(a, b) {
			t.Fatalf("%s\nbecame\n%s", a, b)
		}
	})
}

// dump returns a listing of the contents of a Set.
func dump(s *Set) []byte {
	var b bytes.Buffer
	for _, l := range s.generations {
		fmt.Fprintf(&b, "generation %d from %d\n", l.gen, l.lowWater)
		for _, path := range slices.Sorted(maps.Keys(l.byPath)) {
			for _, p := range l.byPath[path].pages {
				slices.SortFunc(p.alternates, func(a, b alternateBody) int {
					return int(a.offset)<<8 + int(a.bodyHash) - int(b.offset)<<8 - int(b.bodyHash)
				})
				has := l.clearBelowLowWater(p, p.committed)
				for at, sum := range p.bodyHashes {
					if has>>at&1 != 0 {
						fmt.Fprintf(&b, "%x %d %x\n", path, p.firstSeq+uint64(at), sum)
					}
				}
				for _, o := range p.alternates {
					if !l.shouldEncode(p, o, true) {
						continue
					}
					fmt.Fprintf(&b, "%x %d otherwise %x\n", path, p.firstSeq+uint64(o.offset), o.bodyHash)
				}
			}
		}
	}
	return b.Bytes()
}

func BenchmarkSeen(b *testing.B) {
	for _, paths := range []uint64{1, 3, 100} {
		b.Run(fmt.Sprint(paths, " paths"), func(b *testing.B) {
			b.ReportAllocs()
			s := &Set{Pool: new(PagePool)}
			var code []byte
			kept := 0
			for i := range uint64(b.N) {
				id := ID{Source: 1, Gen: 2, Path: (i%paths)*0x9e3779b97f4a7c15 | 1, Seq: i / paths, Sum: i * 0x9e3779b97f4a7c15}
				s.add(&id)
				if i%1024 == 1023 {
					code, _ = s.Encode(code[:0])
					kept += len(code)
					s.Commit()
					s.ForgetBelow(2, max(id.Seq, 10_000)-10_000)
				}
			}
			b.ReportMetric(float64(kept)/float64(b.N), "B-kept/op")
		})
	}
}
