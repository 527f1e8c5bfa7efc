package worker

import (
	"errors"
	"testing"
	"time"
)

// mute is a process that has not answered when its time is up.
type mute struct{ dialect }

func (mute) late() error { return errors.New("no answer") }

// A timer that is late, as this process stood still, counts no more than one that is not: the program stood still too.
func TestStoodStill(t *testing.T) {
	killed := false
	c := &child{s: &resident{program: &program{}}, d: mute{}, cmd: new(process), kill: func(error) { killed = true }, timer: time.NewTimer(never)}
	c.wait(time.Minute)
	for look := range looks {
		if killed {
			t.Fatalf("killed at look %d of %d", look, looks)
		}
		c.late()
	}
	if !killed {
		t.Error("it lives on")
	}
}
