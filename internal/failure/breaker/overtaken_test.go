package breaker

import (
	"errors"
	"testing"
	"time"
)

// A record that has shared a failure is tried once a later record has succeeded, in whichever order the two are reported.
func TestSharedFailureIsTriedOnceOvertaken(t *testing.T) {
	id, crash := ID{Seq: 5}, errors.New("exit 1")
	for name, f := range map[string]Failure{
		"in a group":             {ID: id, Err: crash, CanSplit: true},
		"one line of a block":    {ID: id, Err: crash, Line: 1},
		"queued after the crash": {ID: id, Err: Mark(crash, Neutral)},
	} {
		for succeeded, want := range map[ID]bool{{Seq: 4}: false, {Seq: 6}: true, {Source: 1, Seq: 6}: false} {
			before, after := New(Config{}, 3), New(Config{}, 3)
			if before.Succeed(succeeded); before.IsTried(id, 40) {
				t.Errorf("%s: the record is tried before any failure", name)
			}
			before.Fail(f, time.Now())
			after.Fail(f, time.Now())
			after.Succeed(succeeded)
			if before.IsTried(id, 40) != want || after.IsTried(id, 40) != want {
				t.Errorf("%s, success of %v: tried is %t and %t, want %t", name, succeeded, before.IsTried(id, 40), after.IsTried(id, 40), want)
			}
		}
	}
}
