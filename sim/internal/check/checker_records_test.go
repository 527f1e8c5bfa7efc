package check

import (
	"slices"
	"testing"
)

func TestOnlyAnUnsentFirstRecordMayBeReread(t *testing.T) {
	newGeneration := Event{Kind: EventSource, Node: tapNode, Record: 77, N: 6, Text: testPartition}
	handled := Event{Kind: EventHandled, Node: workNode, N: 1, Text: "work"}
	stored := written(0, fullPath)
	stored.Kind = EventStored
	for name, c := range map[string]struct {
		between, after []any // the two reads
		want           []string
	}{
		"held back":      {},
		"recovered log":  {between: []any{handled, Event{Kind: EventState, Node: workNode, State: &StateSeen{Index: 1 << logIndexBits}}}},
		"handled":        {between: []any{handled}, want: []string{"I24"}},
		"written":        {between: []any{written(0, fullPath)}, want: []string{"I24"}},
		"read beyond":    {between: []any{read(1)}, want: []string{"I24"}},
		"sent after all": {after: []any{stored, stored}, want: []string{"I2"}},
	} {
		b := new(historyBuilder).add(startupEvents(), read(0), c.between, newGeneration, read(0), c.after)
		x := expected()
		x.Ledgers, x.Once = true, true
		var got []string
		for _, v := range Check(&b.h, x) {
			got = append(got, v.Rule)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got violations of %v, want %v", name, got, c.want)
		}
	}
}
