package link

import (
	"testing"
	"time"

	"pgregory.net/rapid"

	"weir/internal/tier"
)

func init() { tier.SeedRapid() }

// RangeSet must behave like a plain set.
func TestRangeSetMatchesModel(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	rapid.Check(t, func(t *rapid.T) {
		var rs RangeSet
		set := make(map[uint64]bool)
		for range rapid.IntRange(1, 40).Draw(t, "steps") {
			lo := rapid.Uint64Range(0, 50).Draw(t, "lo")
			hi := lo + rapid.Uint64Range(1, 10).Draw(t, "n")
			for n := lo; n < hi; n++ {
				set[n] = true
			}
			rs.Add(lo, hi)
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
	rapid.Check(t, func(t *rapid.T) {
		c := NewCreditPool(rapid.IntRange(1, 3000).Draw(t, "capacity"))
		var links []ReceiveState
		for range rapid.IntRange(1, 200).Draw(t, "steps") {
			i := rapid.IntRange(0, 19).Draw(t, "link")
			switch what := rapid.IntRange(0, 9).Draw(t, "what"); {
			case i >= len(links):
				links = append(links, c.AddLink())
			case what == 0:
				links[i].Close()
				links = append(links[:i], links[i+1:]...)
			case what == 1:
				most := rapid.Uint64Range(0, 2*MaxWANCredit).Draw(t, "most")
				if before := c.Total; c.Grow(most) && c.Total > most || c.Total < before {
					t.Fatalf("total %d after %d, at most %d asked for", c.Total, before, most)
				}
			case what == 2:
				c.ShrinkIfQueued(time.Second, 0, time.Unix(int64(links[i].takenBelow), 0))
			case links[i].creditLimit > links[i].takenBelow:
				n := rapid.Uint64Range(1, links[i].creditLimit-links[i].takenBelow).Draw(t, "n")
				before := links[i].creditLimit
				links[i].Take(n)
				if l := links[i]; l.creditLimit < before || l.creditLimit <= l.takenBelow {
					t.Fatalf("limit %d after %d, with %d taken", l.creditLimit, before, l.takenBelow)
				}
			}
			var unused uint64
			for _, l := range links {
				unused += l.creditLimit - l.takenBelow
			}
			if unused != c.unused || unused > 2*MaxWANCredit+guaranteedLinkCredit*uint64(len(links)) || c.Total > MaxWANCredit || c.Total < c.MinTotal {
				t.Fatalf("unused %d, counted %d, total %d of %d to %d", unused, c.unused, c.Total, c.MinTotal, MaxWANCredit)
			}
		}
	})
}

// The first links to send get large grants. Later links must not be left with one record per round trip.
func TestLateLinksGetCredit(t *testing.T) {
	for total, want := range map[int]uint64{MaxLANCredit: guaranteedLinkCredit, 100: 5} {
		c := NewCreditPool(MaxLANCredit)
		var limit uint64
		for link := range 20 {
			if link == 10 {
				c.Total = uint64(total)
			}
			r := c.AddLink()
			r.Take(1)
			limit = r.creditLimit
		}
		if got := limit - 1; got != want {
			t.Errorf("with a total of %d, the last of 20 links may send %d records, want %d", total, got, want)
		}
	}
}

// Window must behave like a plain map.
func TestSendWindowMatchesModel(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	rapid.Check(t, func(t *rapid.T) {
		var w Window[*int]
		there := make(map[uint64]*int)
		for range rapid.IntRange(1, 300).Draw(t, "steps") {
			if rapid.Bool().Draw(t, "add") {
				tr := new(int)
				there[w.next] = tr
				*w.Add() = tr
				continue
			}
			seq := rapid.Uint64Range(0, w.next+1).Draw(t, "seq")
			ok := w.Stage(seq) != Absent
			if want := there[seq]; ok != (want != nil) || ok && *w.At(seq) != want {
				t.Fatalf("free %d: %v, want %v", seq, ok, want != nil)
			}
			w.Remove(seq)
			delete(there, seq)
		}
		if w.records != len(there) {
			t.Fatalf("%d records, want %d", w.records, len(there))
		}
		for seq, tr := range there {
			if seq < w.base || seq >= w.next || *w.At(seq) != tr {
				t.Fatalf("%d is not in [%d, %d)", seq, w.base, w.next)
			}
		}
	})
}
