// Package chunksize decides how many lines a program gets at one start. It is pure.
//
// The time of a run is that of a start and that of the lines. Slow lines go one by one, so that all processes have some and little is
// repeated after a stop. A program that is slow to start gets enough lines to pay for that, and a cheap one gets all there are.
package chunksize

import (
	"math"
	"time"
)

const (
	// TargetDuration is how long the lines of a portion take, unless the start asks for more.
	TargetDuration = 100 * time.Millisecond
	// ParallelizeDelay is how long one process works on a block before others help it. A cheap program has finished by then.
	ParallelizeDelay = 40 * time.Millisecond

	// cheapLine is the time of a line below which a block is not divided. A small block then takes about a second at most.
	cheapLine = time.Millisecond
	// cheapSample is how many lines must have been measured for that, since the first few may be quicker than the others.
	cheapSample = 16
	// growth is how many times as many lines as have been measured a portion may have, unless the start asks for more.
	growth = 4
	// startShare is how many times as long as the start the lines of a portion take.
	startShare = 4
	// decay is the weight that earlier runs keep at each new one, so that the last 64 count most.
	decay = 1 - 1.0/64
	// noiseMin is the least error that is assumed of a measured time, as a part of it.
	noiseMin = 0.05
	// surprise is how many times as long as expected a run must take to show that the lines have changed.
	surprise = 4
)

// Sizer fits a straight line to the times of a program's runs, by least squares. The zero value knows nothing.
type Sizer struct {
	// These are weighted sums over the runs, where x is the number of lines, and y the time in seconds.
	runs, x, y, xx, xy, yy float64
}

// HasSamples reports whether a run has been measured.
func (s *Sizer) HasSamples() bool { return s.runs > 0 }

// Observe notes that a run over so many lines has succeeded.
func (s *Sizer) Observe(lines int, took time.Duration) {
	x, y := float64(lines), took.Seconds()
	if s.HasSamples() && took > surprise*TargetDuration {
		start, line := s.fit()
		if y > surprise*(start+x*line) {
			*s = Sizer{}
		}
	}
	s.runs = s.runs*decay + 1
	s.x = s.x*decay + x
	s.y = s.y*decay + y
	s.xx = s.xx*decay + x*x
	s.xy = s.xy*decay + x*y
	s.yy = s.yy*decay + y*y
}

// NextSize returns the size of the next portion, from 1 to left, when so many processes share the lines that are left.
func (s *Sizer) NextSize(left, procs int) int {
	if !s.HasSamples() {
		return 1
	}
	if s.IsCheap() {
		return left
	}
	start, line := s.fit()
	lines := startShare * start / line
	least := max(min(TargetDuration.Seconds()/line, growth*s.x), 1)
	mean := s.x / s.runs
	if s.spread() < 1 && least > mean/2 { // Only runs of different sizes tell the start from the lines.
		lines = max(lines, math.Ceil(1.5*mean))
	}
	share := float64(left) / float64(2*procs) // The last portions are small, so that all processes end together.
	lines = min(lines, max(share, start/line))
	return int(min(max(lines, least), float64(left)))
}

// IsCheap reports whether the lines are known to be so quick that no block is divided.
func (s *Sizer) IsCheap() bool {
	if s.x < cheapSample {
		return false
	}
	_, line := s.fit()
	return line < cheapLine.Seconds()
}

// spread is the sum of the squared distances of the runs' sizes from their mean.
func (s *Sizer) spread() float64 { return s.xx - s.x*s.x/s.runs }

// fit returns the seconds of a start and of a line. In doubt it takes the line to be slow: it adds two standard errors to the slope.
func (s *Sizer) fit() (start, line float64) {
	line = s.y / s.x
	if spread := s.spread(); spread > 0.1 {
		slope := (s.xy - s.x*s.y/s.runs) / spread
		residue := max(s.yy-s.y*s.y/s.runs-slope*slope*spread, 0)
		noise := max(math.Sqrt(residue/max(s.runs-2, 1)), noiseMin*s.y/s.runs)
		line = min(line, max(slope, 0)+2*noise/math.Sqrt(spread))
	}
	return (s.y - line*s.x) / s.runs, line
}
