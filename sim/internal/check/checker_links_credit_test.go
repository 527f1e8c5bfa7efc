package check

import (
	"slices"
	"testing"
)

// While a silent link holds the maximum, another link may get its guaranteed credit, and not one record more.
func TestGuaranteedCreditBeyondMaximum(t *testing.T) {
	for credit, want := range map[uint64]bool{guaranteedLinkCredit: false, guaranteedLinkCredit + 1: true} {
		b := new(historyBuilder)
		silent := b.newLink(1)
		other := b.h.Life(silent)
		other.Link.From = "work-2"
		grant := func(l LifeID, credit uint64) []any {
			return []any{
				linkEvent(EventLinkAccept, l, 0, 1), linkEvent(EventLinkOpen, l, 0, 1),
				linkEvent(EventSent, l, 0, 1), linkEvent(EventTaken, l, 1, 1+credit),
			}
		}
		b.add(startupEvents(), grant(silent, 2*CreditMax), grant(b.h.LifeID(other), credit))
		if got := slices.ContainsFunc(Check(&b.h, expected()), func(v Violation) bool { return v.Rule == "I7" }); got != want {
			t.Errorf("credit %d: I7 is violated: %t, want %t", credit, got, want)
		}
	}
}
