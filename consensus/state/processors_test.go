package state

import (
	"fmt"
	"testing"
)

// A processor that keeps crashing, and registers with a new ID each time, must not lock other processors out.
func TestProcessorsAreBounded(t *testing.T) {
	s := new(State)
	register := func(id int) error {
		return s.applyRegister(&Processor{Name: "p", ID: fmt.Sprint(id), URL: "http://p", SinceMS: 2})
	}
	for id := range maxProcessors {
		if err := register(id); err != nil {
			t.Fatal(err)
		}
	}
	if register(maxProcessors) == nil {
		t.Error("one too many is registered")
	}
	s.Processors[7].AwayMS = 1
	if err := register(maxProcessors); err != nil || len(s.Processors) != maxProcessors {
		t.Errorf("while one is away: %d processors, %v", len(s.Processors), err)
	}
}
