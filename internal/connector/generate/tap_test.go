package generate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
	"weir/internal/tier"
	"weir/stream"
)

func openGenerate(t *testing.T, params Lines, cfg text.Config, pos stream.Position) stream.Reader {
	t.Helper()
	tp, err := NewTap(params, cfg)
	if err != nil {
		t.Fatal(err)
	}
	r, err := taptest.Open(t, tp, pos)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestGenerateProducesNumberedLines(t *testing.T) {
	for _, tc := range []struct {
		params Lines
		cfg    text.Config
		want   string
	}{
		{Lines{Records: 2, Size: 16}, text.Config{}, `["000000000001 xxx" "000000000002 xxx"]`},
		{Lines{Records: 2, Size: 13}, text.Config{}, `["000000000001 " "000000000002 "]`},
		{Lines{Records: 3}, text.Config{}, `["000000000001" "000000000002" "000000000003"]`},
		{Lines{Records: 2, Size: 14}, text.Config{Block: true}, `["000000000001 x\n000000000002 x"]`},
		{Lines{Records: 2, Rate: 1000}, text.Config{}, `["000000000001" "000000000002"]`},
		{Lines{Records: 2, Rate: 1000}, text.Config{Block: true}, `["000000000001\n000000000002"]`},
	} {
		synctest.Test(t, func(t *testing.T) {
			bodies, _, err := taptest.ReadAll(openGenerate(t, tc.params, tc.cfg, nil))
			if got := fmt.Sprintf("%q", bodies); err != nil || got != tc.want {
				t.Errorf("%+v: got %s, %v; want %s", tc.params, got, err, tc.want)
			}
		})
	}
}

// Lines may have any size, even larger than one read, and resuming at a position yields the same lines.
func TestGenerateSizes(t *testing.T) {
	tier.Slow(t)
	for _, size := range []int{12, 100, 4096, 100_000, 1 << 20} {
		for _, block := range []bool{false, true} {
			params := Lines{Records: 2<<20/size + 3, Size: size}
			bodies, positions, err := taptest.ReadAll(openGenerate(t, params, text.Config{Block: block}, nil))
			if err != nil {
				t.Fatal(err)
			}
			all := string(taptest.JoinLines(bodies))
			lines := strings.Split(strings.TrimSuffix(all, "\n"), "\n")
			if len(lines) != params.Records {
				t.Fatalf("%d lines of %d bytes, want %d", len(lines), size, params.Records)
			}
			for i, l := range lines {
				if len(l) != size || !strings.HasPrefix(l, fmt.Sprintf("%012d", i+1)) {
					t.Fatalf("line %d is %.20q of %d bytes", i+1, l, len(l))
				}
			}
			half := len(bodies) / 2
			rest, _, err := taptest.ReadAll(openGenerate(t, params, text.Config{Block: block}, positions[half]))
			if err != nil {
				t.Fatal(err)
			}
			if got := string(taptest.JoinLines(bodies[:half+1])) + string(taptest.JoinLines(rest)); got != all {
				t.Errorf("size %d, block %v: it goes on otherwise from mark %d", size, block, half)
			}
		}
	}
}

// With a rate, each line arrives when it is due: neither early nor in bursts.
func TestGenerateKeepsRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := openGenerate(t, Lines{Rate: 8}, text.Config{}, nil)
		startedAt := time.Now()
		for i := range 100 {
			if _, _, err := r.Next(t.Context()); err != nil {
				t.Fatal(err)
			}
			due := time.Duration(i) * time.Second / 8
			if late := time.Since(startedAt) - due; late < 0 || late > time.Millisecond {
				t.Fatalf("line %d came %v after its time", i+1, late)
			}
		}
	})
}

// After a pause, the consumer immediately gets a tenth of a second's worth of lines, and then the normal rate again.
func TestGenerateLimitsCatchUpBurst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := openGenerate(t, Lines{Rate: 1000}, text.Config{}, nil)
		time.Sleep(time.Minute)
		startedAt := time.Now()
		burst := 0
		for range 1000 {
			if _, _, err := r.Next(t.Context()); err != nil {
				t.Fatal(err)
			}
			if time.Since(startedAt) == 0 {
				burst++
			}
		}
		if burst != 100 {
			t.Errorf("%d lines at once, want 100", burst)
		}
		if took := time.Since(startedAt); took < 899*time.Millisecond || took > 901*time.Millisecond {
			t.Errorf("1000 lines took %v, want 900 ms", took)
		}
	})
}

func TestGenerateBlocksAtARate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := openGenerate(t, Lines{Rate: 1000, Size: 99}, text.Config{Block: true}, nil)
		startedAt := time.Now()
		for range 10 {
			o, _, err := r.Next(t.Context())
			if lines := bytes.Count(o.Body, []byte("\n")) + 1; err != nil || lines != 100 {
				t.Fatalf("a block of %d lines, %v; want 100", lines, err)
			}
		}
		if took := time.Since(startedAt); took < 998*time.Millisecond || took > 1001*time.Millisecond {
			t.Errorf("1000 lines took %v, want 999 ms", took)
		}
	})
}

func TestGenerateIsInterrupted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := openGenerate(t, Lines{Rate: minRate}, text.Config{}, nil)
		if _, _, err := r.Next(t.Context()); err != nil {
			t.Fatal(err)
		}
		cause := errors.New("why")
		ctx, cancel := context.WithTimeoutCause(t.Context(), time.Hour, cause)
		defer cancel()
		if _, _, err := r.Next(ctx); !errors.Is(err, cause) {
			t.Errorf("error %v, want %v", err, cause)
		}
	})
}

func TestGenerateRejectsInvalidParams(t *testing.T) {
	nan := 0.0
	nan /= nan
	for _, tc := range []struct {
		params Lines
		err    string
	}{
		{Lines{Records: -1}, "tap generate: field Records: -1 is negative"},
		{Lines{Size: -1}, "tap generate: field Size: -1 is negative"},
		{Lines{Size: 1<<20 + 1}, "tap generate: Size: 1048577 is more than a record may hold, 1048576 bytes: raise record-max"},
		{Lines{Rate: -1}, "tap generate: field Rate: -1 lines a second is not between 1e-06 and 1e+09"},
		{Lines{Rate: 1e10}, "tap generate: field Rate: 1e+10 lines a second is not between 1e-06 and 1e+09"},
		{Lines{Rate: nan}, "tap generate: field Rate: NaN lines a second is not between 1e-06 and 1e+09"},
	} {
		if _, err := NewTap(tc.params, text.Config{}); taptest.ErrorMessage(err) != tc.err {
			t.Errorf("error %q, want %q", taptest.ErrorMessage(err), tc.err)
		}
	}
}

func BenchmarkLines(b *testing.B) {
	tp, err := NewTap(Lines{Size: 128}, text.Config{})
	if err != nil {
		b.Fatal(err)
	}
	r, err := tp.Open(b.Context(), "generate", nil)
	if err != nil {
		b.Fatal(err)
	}
	b.SetBytes(129)
	b.ReportAllocs()
	for b.Loop() {
		if _, _, err := r.Next(b.Context()); err != nil && err != io.EOF {
			b.Fatal(err)
		}
	}
}
