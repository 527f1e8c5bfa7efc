package state

import (
	"fmt"
	"testing"
)

// A processor that crashes again and again, each time with another ID, keeps no other one out.
func TestProcessorsAreBounded(t *testing.T) {
	s := new(State)
	register := func(id int) error {
		return s.register(&Processor{Name: "p", ID: fmt.Sprint(id), URL: "http://p", SinceMS: 2})
	}
	for id := range processorsMax {
		if err := register(id); err != nil {
			t.Fatal(err)
		}
	}
	if register(processorsMax) == nil {
		t.Error("one too many is registered")
	}
	s.Processors[7].AwayMS = 1
	if err := register(processorsMax); err != nil || len(s.Processors) != processorsMax {
		t.Errorf("while one is away: %d processors, %v", len(s.Processors), err)
	}
}
