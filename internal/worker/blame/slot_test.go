package blame

import (
	"testing"
	"time"
)

func TestOnlyFirstAttemptsCountAgainstProcess(t *testing.T) {
	for attempt, wantStreak := range map[int]int{1: 8, 2: 0, 3: 0} {
		var slot Slot
		slot.Observe(Succeeded, 0)
		for record := range RecordHash(8) {
			slot.Observe(OfError(Unclassified, attempt), record)
		}
		if slot.Streak != wantStreak || slot.IsWorking != (wantStreak == 0) {
			t.Errorf("eight records at attempt %d: got %+v, want a streak of %d", attempt, slot, wantStreak)
		}
	}
}

func TestOneRecordMakesNoStreak(t *testing.T) {
	var slot Slot
	for range 2 * SuspectStreak {
		slot.Observe(Failed, 7)
	}
	if slot.Streak != 1 {
		t.Errorf("got a streak of %d, want 1", slot.Streak)
	}
}

func TestNeedsReplacement(t *testing.T) {
	for _, tc := range []struct {
		slot          Slot
		failing, load time.Duration
		want          bool
	}{
		{Slot{Streak: 2}, time.Hour, 0, false},
		{Slot{Streak: 3}, time.Second - 1, 0, false},
		{Slot{Streak: 3}, time.Second, 0, true},
		{Slot{Streak: 3}, 4 * time.Second, 5 * time.Second, false},
		{Slot{Streak: 3, Replacements: 2}, 3 * time.Second, 0, false},
		{Slot{Streak: 3, Replacements: 2}, 4 * time.Second, 0, true},
		{Slot{Streak: 3, Replacements: 1000}, 64 * time.Second, 0, true},
	} {
		if got := tc.slot.NeedsReplacement(tc.failing, tc.load); got != tc.want {
			t.Errorf("%+v: got %t", tc, got)
		}
	}
}

func TestNextStart(t *testing.T) {
	for process, want := range map[EndedProcess]Restart{
		{}:                                    {Waits: true},
		{Uptime: time.Minute}:                 {Waits: true, ResetsBackoff: true},
		{IsCleanExit: true}:                   {},
		{MadeProgress: true}:                  {ResetsBackoff: true},
		{MadeProgress: true, WasBlamed: true}: {Waits: true},
		{WasReplaced: true}:                   {},
		{WasReplaced: true, WasBlamed: true}:  {Waits: true},
		{MayBeOutage: true}:                   {},
	} {
		if got := NextStart(process); got != want {
			t.Errorf("%+v: got %+v, want %+v", process, got, want)
		}
	}
}
