package link

import (
	"testing"
	"time"
)

func TestSilenceDetector(t *testing.T) {
	start := time.Now()
	for _, test := range []struct {
		name   string
		check  func(i int) (after time.Duration, due, heard bool)
		silent int // the check that detects silence; 0 for none
		slack  time.Duration
	}{
		{"nothing comes", func(int) (time.Duration, bool, bool) { return KeepaliveInterval, true, false }, maxSilentChecks, 0},
		{"nothing comes, and we run late",
			func(int) (time.Duration, bool, bool) { return KeepaliveInterval, true, false }, maxSilentChecks + 2, 2 * KeepaliveInterval},
		{"nothing is due", func(int) (time.Duration, bool, bool) { return KeepaliveInterval, false, false }, 0, 0},
		{"a word now and then", func(i int) (time.Duration, bool, bool) { return KeepaliveInterval, true, i%maxSilentChecks == 0 }, 0, 0},
		{"we look late", func(i int) (time.Duration, bool, bool) { return time.Duration(1+i%2) * KeepaliveInterval, true, false }, 0, 0},
	} {
		s, now, silent := SilenceDetector{LastCheckAt: start}, start, 0
		for i := 1; i < 100 && silent == 0; i++ {
			after, due, heard := test.check(i)
			if now = now.Add(after); s.Check(now, due, heard, test.slack) {
				silent = i
			}
		}
		if silent != test.silent {
			t.Errorf("%s: silent at look %d, want %d", test.name, silent, test.silent)
		}
	}
}
