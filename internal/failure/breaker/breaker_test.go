package breaker

import (
	"errors"
	"testing"
	"time"
)

// A testBreaker is the breaker of a batch run, with a clock.
type testBreaker struct {
	*Breaker
	now time.Time
}

func seqID(seq int) ID { return ID{Seq: uint64(seq)} }

func (b *testBreaker) fail(seq int) Action {
	f := Failure{ID: seqID(seq), Err: errors.New("bad"), StartedAt: b.now, Describe: func() string { return "a record" }}
	return b.Fail(f, b.now).Action
}

// newOpenBreaker returns a breaker that the records up to DefaultAfter have opened.
func newOpenBreaker(t *testing.T) *testBreaker {
	b := &testBreaker{New(Config{Policy: StopWhenStalled}, 3), time.Unix(1, 0)}
	for seq := range DefaultAfter {
		for range 2 {
			if b.fail(seq) != UseAttempt {
				t.Fatalf("record %d has opened the breaker", seq)
			}
		}
	}
	if b.fail(DefaultAfter) != Hold || !b.IsOpen() {
		t.Fatal("the breaker is closed")
	}
	return b
}

// nextProbe offers the first n records in order, again and again, and returns the one that is taken.
func (b *testBreaker) nextProbe(n int) (seq int) {
	for b.Offer(Candidate{ID: seqID(seq), Lines: 1}, b.now) == Skip {
		if seq = (seq + 1) % n; seq == 0 {
			b.now = b.now.Add(WaitDelay)
		}
	}
	return seq
}

// Probes must find a good record before the run stops, wherever it is, and even if the queue was short at some probe.
func TestProbesFindGoodRecord(t *testing.T) {
	for _, tc := range []struct{ records, firstGood, lastGood, shortProbes int }{
		{500, 150, 499, 0}, {500, 150, 499, 9}, {4000, 3999, 3999, 8}, {500, 300, 400, 0}, {12, 9, 9, 0}, {12, 10, 10, 0},
	} {
		b := newOpenBreaker(t)
		for probe := 0; ; probe++ {
			queued := tc.records
			if probe < tc.shortProbes {
				queued = 20
			}
			seq := b.nextProbe(queued)
			if tc.firstGood <= seq && seq <= tc.lastGood {
				break
			}
			if b.fail(seq) == Stop {
				t.Errorf("%+v: the run stops after %d probes", tc, probe+1)
				break
			}
			b.EndProbe(b.now)
			b.now, _ = b.NextProbe()
		}
	}
}

func TestRecordsThatAnotherNodeHasSkippedAreExempt(t *testing.T) {
	b := newOpenBreaker(t)
	for seq := 1000; b.Offer(Candidate{ID: seqID(seq), Lines: 1}, b.now) == Skip; {
		seq++
	}
	b.Succeed(seqID(1000 + minSkip))
	b.EndProbe(b.now)
	for seq := 100; seq < 200; seq++ {
		if b.fail(seq) != UseAttempt {
			t.Fatalf("record %d has opened the breaker", seq)
		}
	}
}

func TestWhichSkippedRecordsCanOpenTheBreaker(t *testing.T) {
	const firstSkipped, lastSkipped = DefaultAfter + 1, DefaultAfter + minSkip
	for name, tc := range map[string]struct {
		isClosedByProbe bool
		passed          int // a skipped record that succeeds, or 0
		wantOpen        bool
	}{
		"none has succeeded":           {true, 0, false},
		"a later one has succeeded":    {true, lastSkipped, false},
		"an earlier one has succeeded": {true, firstSkipped, true},
		"an older call has closed it":  {false, 0, true},
	} {
		b := newOpenBreaker(t)
		if probe := b.nextProbe(100); tc.isClosedByProbe {
			b.Succeed(seqID(probe))
		} else {
			b.Succeed(seqID(1000))
		}
		if b.EndProbe(b.now); tc.passed != 0 {
			b.Finish(seqID(tc.passed))
		}
		for seq := firstSkipped + 1; seq < lastSkipped; seq++ {
			b.fail(seq)
		}
		if b.IsOpen() != tc.wantOpen {
			t.Errorf("%s: open is %v, want %v", name, b.IsOpen(), tc.wantOpen)
		}
	}
}
