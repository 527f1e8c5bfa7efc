package check

import "testing"

func TestBrokenNodeWithFewKeysIsExcused(t *testing.T) {
	for name, c := range map[string]struct {
		failed       []uint64
		letter, keys uint64
		want         bool
	}{
		"the second of two keys": {[]uint64{1, 2, 1, 11, 12}, 2, 10, true},
		"a later record":         {[]uint64{1, 2, 11}, 11, 10, false},
		"three keys":             {[]uint64{1, 2, 3}, 1, 10, false},
		"no keys":                {[]uint64{1}, 1, 0, false},
		"a sound node":           {nil, 1, 10, false},
	} {
		b := newBrokenNodeTracker(new(History))
		for _, record := range c.failed {
			b.observe(&Event{Kind: EventFailed, Node: workNode, Record: record})
		}
		if got := b.tooFewKeysToDetect(&Event{Kind: EventLetter, Node: workNode, Record: c.letter}, c.keys); got != c.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}
