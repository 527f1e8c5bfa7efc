package stream

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"weir/internal/tier"
	"weir/stream/wire"
)

// rangeSet must behave like a plain set.
func TestRangeSetMatchesModel(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	rapid.Check(t, func(t *rapid.T) {
		var rs rangeSet
		set := make(map[uint64]bool)
		for range rapid.IntRange(1, 40).Draw(t, "steps") {
			lo := rapid.Uint64Range(0, 50).Draw(t, "lo")
			hi := lo + rapid.Uint64Range(1, 10).Draw(t, "n")
			for n := lo; n < hi; n++ {
				set[n] = true
			}
			rs.add(lo, hi)
		}
		count := 0
		for i, r := range rs {
			if r.Lo >= r.Hi || i > 0 && rs[i-1].Hi >= r.Lo {
				t.Fatalf("ranges touch or are empty: %v", rs)
			}
			for n := r.Lo; n < r.Hi; n++ {
				if count++; !set[n] {
					t.Fatalf("%d is in %v and was not added", n, rs)
				}
			}
		}
		if count != len(set) {
			t.Fatalf("%v has %d numbers, want %d", rs, count, len(set))
		}
	})
}

// With many links, limits never decrease, unused credit is counted correctly and stays bounded, and no link that sends
// is ever left without credit.
func TestCreditPoolInvariants(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	type link struct{ taken, limit uint64 }
	rapid.Check(t, func(t *rapid.T) {
		c := newCreditPool(rapid.IntRange(1, 3000).Draw(t, "capacity"))
		var links []link
		for range rapid.IntRange(1, 200).Draw(t, "steps") {
			i := rapid.IntRange(0, 19).Draw(t, "link")
			switch what := rapid.IntRange(0, 9).Draw(t, "what"); {
			case i >= len(links):
				links = append(links, link{limit: c.addLink()})
			case what == 0:
				c.removeLink(links[i].taken, links[i].limit)
				links = append(links[:i], links[i+1:]...)
			case what == 1:
				most := rapid.Uint64Range(0, 2*maxWANCredit).Draw(t, "most")
				if before := c.total; c.grow(most) && c.total > most || c.total < before {
					t.Fatalf("total %d after %d, at most %d asked for", c.total, before, most)
				}
			case what == 2:
				c.shrinkIfQueued(time.Second, 0, time.Unix(int64(links[i].taken), 0))
			case links[i].limit > links[i].taken:
				n := rapid.Uint64Range(1, links[i].limit-links[i].taken).Draw(t, "n")
				limit := c.consume(links[i].taken, links[i].limit, n)
				links[i].taken += n
				if limit < links[i].limit || limit <= links[i].taken {
					t.Fatalf("limit %d after %d, with %d taken", limit, links[i].limit, links[i].taken)
				}
				links[i].limit = limit
			}
			var unused uint64
			for _, l := range links {
				unused += l.limit - l.taken
			}
			if unused != c.unused || unused > 2*maxWANCredit+guaranteedLinkCredit*uint64(len(links)) || c.total > maxWANCredit || c.total < c.minTotal {
				t.Fatalf("unused %d, counted %d, total %d of %d to %d", unused, c.unused, c.total, c.minTotal, maxWANCredit)
			}
		}
	})
}

// The first links to send get large grants. Later links must not be left with one record per round trip.
func TestLateLinksGetCredit(t *testing.T) {
	for total, want := range map[int]uint64{maxLANCredit: guaranteedLinkCredit, 100: 5} {
		c := newCreditPool(maxLANCredit)
		var limit uint64
		for link := range 20 {
			if link == 10 {
				c.total = uint64(total)
			}
			limit = c.consume(0, c.addLink(), 1)
		}
		if got := limit - 1; got != want {
			t.Errorf("with a total of %d, the last of 20 links may send %d records, want %d", total, got, want)
		}
	}
}

// sendWindow must behave like a plain map.
func TestSendWindowMatchesModel(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	rapid.Check(t, func(t *rapid.T) {
		var w sendWindow
		there := make(map[uint64]*ackTracker)
		for range rapid.IntRange(1, 300).Draw(t, "steps") {
			if rapid.Bool().Draw(t, "add") {
				tr := new(ackTracker)
				there[w.add(ackParent{tracker: tr})] = tr
				continue
			}
			seq := rapid.Uint64Range(0, w.next+1).Draw(t, "seq")
			s, ok := w.remove(seq)
			if want := there[seq]; ok != (want != nil) || s.tracker != want {
				t.Fatalf("free %d: %v, want %v", seq, ok, want != nil)
			}
			delete(there, seq)
		}
		if w.records != len(there) {
			t.Fatalf("%d records, want %d", w.records, len(there))
		}
		for seq, tr := range there {
			if seq < w.base || seq >= w.next || w.entryAt(seq).tracker != tr {
				t.Fatalf("%d is not in [%d, %d)", seq, w.base, w.next)
			}
		}
	})
}

func TestHistogramQuantileError(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	rapid.Check(t, func(t *rapid.T) {
		us := rapid.Uint64Range(0, 1<<38).Draw(t, "us")
		var h latencyHistogram
		h.observe(time.Duration(us) * time.Microsecond)
		if q := Quantile(&h.counts, 0.5); q < us || q > us+us/4+1 {
			t.Fatalf("%d us are in the bucket up to %d", us, q)
		}
	})
	var h latencyHistogram
	for range 99 {
		h.observe(time.Millisecond)
	}
	h.observe(time.Second)
	if p50, p99, p100 := Quantile(&h.counts, 0.5), Quantile(&h.counts, 0.99), Quantile(&h.counts, 1); p50 != p99 || p100 < 1e6 {
		t.Errorf("99 of 1 ms and one of 1 s: p50 %d, p99 %d, p100 %d us", p50, p99, p100)
	}
	if Quantile(new([LatencyBuckets]uint64), 0.99) != 0 {
		t.Error("an empty histogram has a quantile")
	}
}

// A slot may move twice while a batch is being filled, so records are decoded from a buffer that is still growing.
func TestDecodeFromGrowingBuffer(t *testing.T) {
	c := newBatchBuffer(1 << 10)
	for seq := range uint64(3) {
		c.appendRecord(seq, &wire.Record{Seq: 10 + seq, Attempt: 1})
		var r wire.Record
		if c.decodeRecord(seq, &r); r.Seq != 10+seq {
			t.Errorf("found record %d at link seq %d", r.Seq, seq)
		}
	}
}
