package check

import "testing"

// Drops are not checked once a partition has been reopened. A replaced input counts its openings from 1 again, and
// must be detected all the same.
func TestLossyCheckerDetectsReopenedPartition(t *testing.T) {
	for second, want := range map[string]bool{testPartition: true, testPartition + "-other": false} {
		c := newLossyEdgeChecker(nil, nil)
		for _, name := range []string{testPartition, second} {
			c.observe(&Event{Kind: EventOpened, Node: tapNode, Text: name, N: 1})
		}
		if c.excused[tapNode] != want {
			t.Errorf("%s is opened after %s: the tap has ended is %v", second, testPartition, c.excused[tapNode])
		}
		c.observe(&Event{Kind: EventStarted, Node: tapNode})
		if c.observe(&Event{Kind: EventOpened, Node: tapNode, Text: testPartition, N: 2}); c.excused[tapNode] {
			t.Error("a new process is excused at its first opening")
		}
	}
}
