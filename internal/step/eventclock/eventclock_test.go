package eventclock

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"
)

var present = FutureCutoff(time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC))

// acceptPattern feeds a SkewFilter timestamps that are the given durations in the future, and encodes and decodes it
// after each. The result has "y" for each accepted timestamp and "-" for each rejected one.
func acceptPattern(t *testing.T, leads []time.Duration) string {
	var (
		v   SkewFilter
		got strings.Builder
	)
	for _, lead := range leads {
		got.WriteString(map[bool]string{true: "y", false: "-"}[v.Accept(present+lead.Microseconds(), present)])
		var ok bool
		v, ok = DecodeSkewFilter(v.Append(nil))
		if !ok {
			t.Fatal("a stored vote cannot be read")
		}
	}
	return got.String()
}

func TestAccept(t *testing.T) {
	const m, h = time.Minute, time.Hour
	for name, c := range map[string]struct {
		leads []time.Duration
		want  string
	}{
		"the past":                   {[]time.Duration{-9000 * h, -h, 0}, "yyy"},
		"a wrong first line":         {[]time.Duration{2 * h, 0, 0}, "-yy"},
		"a burst of wrong lines":     {[]time.Duration{0, m, m, m, m, m, 0}, "y-----y"},
		"all are ahead":              {[]time.Duration{2 * h, 2 * h, 2 * h, 2*h + m}, "--yy"},
		"and one is further ahead":   {[]time.Duration{2 * h, 2 * h, 2 * h, 2 * h, 4 * h, 2 * h}, "--yy-y"},
		"a backlog from now on":      {[]time.Duration{m, 2 * m, 3 * m, 4 * m, 5 * m, 6 * m, 7 * m}, "--yyyyy"},
		"all clocks are set ahead":   {[]time.Duration{0, h, h, h, h, h, h, h}, "y-----yy"},
		"and then some are put back": {[]time.Duration{h, h, h, 0, h}, "--yy-"},
	} {
		if got := acceptPattern(t, c.leads); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

func TestWrongThirdOfLinesIsNeverAccepted(t *testing.T) {
	var v SkewFilter
	rng := rand.New(rand.NewPCG(1, 2))
	v.Accept(present, present)
	for i := range 1_000_000 {
		if rng.IntN(3) > 0 {
			v.Accept(present, present)
		} else if v.Accept(present+1e9, present) {
			t.Fatalf("line %d counts", i)
		}
	}
	for range SampleSize {
		v.Accept(present+1e9, present)
	}
	if !v.Accept(present+1e9, present) {
		t.Error("a time on which all recent lines agree does not count")
	}
}

func TestUnsetWallClockAcceptsAnyTime(t *testing.T) {
	if !new(SkewFilter).Accept(present, FutureCutoff(time.Unix(5, 0))) {
		t.Error("a time does not count")
	}
}

func FuzzReadVote(f *testing.F) {
	var v SkewFilter
	f.Add(v.Append(nil))
	v.Accept(present+1, present)
	f.Add(v.Append(nil))
	f.Fuzz(func(t *testing.T, stored []byte) {
		if v, ok := DecodeSkewFilter(stored); ok && !v.Accept(present, present) {
			t.Error("the present does not count")
		} else {
			v.Accept(present+1, present)
		}
	})
}
