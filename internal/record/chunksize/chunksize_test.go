package chunksize

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

const ms = time.Millisecond

// simulatedProgram models a program whose run time varies randomly by up to the fraction jitter.
type simulatedProgram struct {
	startup, perLine time.Duration
	jitter           float64
}

// simulate distributes lines over procs processes. It returns the time at which the last process finishes, and the
// sizes of the chunks.
func (p simulatedProgram) simulate(s *Sizer, lines, procs int) (end time.Duration, sizes []int) {
	type run struct {
		lines          int
		startedAt, end time.Duration
	}
	random := rand.New(rand.NewPCG(1, 2))
	var runs []run
	for lines > 0 || len(runs) > 0 {
		for lines > 0 && len(runs) < procs {
			n := s.NextSize(lines, procs)
			took := float64(p.startup+time.Duration(n)*p.perLine) * (1 + p.jitter*(2*random.Float64()-1))
			runs = append(runs, run{n, end, end + time.Duration(took)})
			sizes = append(sizes, n)
			lines -= n
		}
		slices.SortFunc(runs, func(a, b run) int { return int(a.end - b.end) })
		end = runs[0].end
		s.Observe(runs[0].lines, end-runs[0].startedAt)
		runs = runs[1:]
	}
	return end, sizes
}

func TestChunkSizesSuitProgramCosts(t *testing.T) {
	for name, c := range map[string]struct {
		simulatedProgram
		lines, procs    int
		within          time.Duration
		starts, largest int
	}{
		"a short list":             {simulatedProgram{2 * ms, 300 * ms, 0.01}, 40, 8, 1550 * ms, 40, 2},
		"a long list":              {simulatedProgram{30 * ms, 300 * ms, 0.1}, 1000, 8, 42 * time.Second, 1000, 3},
		"lines that vary":          {simulatedProgram{2 * ms, time.Second, 0.9}, 1000, 8, 135 * time.Second, 1000, 8},
		"a slow start":             {simulatedProgram{500 * ms, ms / 100, 0.05}, 10_000, 4, 3500 * ms, 24, 10_000},
		"a slow start, few lines":  {simulatedProgram{500 * ms, ms / 100, 0.05}, 40, 8, 1600 * ms, 24, 40},
		"a slow start that varies": {simulatedProgram{time.Second, ms / 100, 0.4}, 10_000, 4, 10 * time.Second, 36, 10_000},
		"a cheap filter":           {simulatedProgram{2 * ms, ms / 1000, 0.2}, 100_000, 1, 120 * ms, 4, 100_000},
	} {
		t.Run(name, func(t *testing.T) {
			took, sizes := c.simulate(new(Sizer), c.lines, c.procs)
			if took > c.within || len(sizes) > c.starts || slices.Max(sizes) > c.largest {
				t.Errorf("it took %v and %d starts, with up to %d lines", took, len(sizes), slices.Max(sizes))
			}
		})
	}
}

func TestQuickFirstLineDoesNotInflateChunks(t *testing.T) {
	var s Sizer
	s.Observe(1, 2*ms)
	if took, _ := (simulatedProgram{2 * ms, 300 * ms, 0}).simulate(&s, 40, 8); took > 2*time.Second {
		t.Errorf("five rounds of 0.3 s took %v", took)
	}
}

func TestChunksShrinkWhenLinesBecomeSlow(t *testing.T) {
	var s Sizer
	for range 100 {
		s.Observe(10_000, 20*ms)
	}
	s.Observe(10_000, 1000*time.Second)
	if _, sizes := (simulatedProgram{2 * ms, 100 * ms, 0.1}).simulate(&s, 1000, 4); slices.Max(sizes) > 100 {
		t.Errorf("portions of up to %d slow lines", slices.Max(sizes))
	}
}
