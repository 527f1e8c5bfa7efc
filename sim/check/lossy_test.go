package check

import "testing"

// Drops are not checked where a tap has ended. A replaced input counts its openings from 1 again, and is an end all the same.
func TestLossyTapHasEnded(t *testing.T) {
	for second, want := range map[string]bool{part: true, part + "-other": false} {
		rules := newLossyRules(nil, nil)
		for _, name := range []string{part, second} {
			rules.see(&Event{Kind: EventOpened, Node: tapNode, Text: name, N: 1})
		}
		if rules.again != want {
			t.Errorf("%s is opened after %s: the tap has ended is %v", second, part, rules.again)
		}
	}
}
