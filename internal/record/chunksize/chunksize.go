// Package chunksize decides how many input lines to pass to each run of a program that is started once per chunk.
// It does no I/O and reads no clock.
//
// A block of lines can be split into chunks that several processes work on in parallel. The package models the duration
// of one run as a startup cost plus a cost per line, and estimates both from earlier runs:
//
//   - Slow lines are handed out one at a time. Every process then has work, and if the pipeline is stopped, only a few
//     unfinished lines have to be processed again.
//   - A program that is slow to start gets enough lines to amortize its startup.
//   - A cheap program, which takes little time per line, gets all the remaining lines in one run.
package chunksize

import (
	"math"
	"time"
)

const (
	// TargetDuration is how long the lines of one chunk should take. A high startup cost can justify longer chunks.
	TargetDuration = 100 * time.Millisecond
	// ParallelizeDelay is how long one process works on a block alone before other processes help with it. A cheap
	// program has finished by then.
	ParallelizeDelay = 40 * time.Millisecond

	// cheapLineThreshold is the cost per line below which a program counts as cheap, and its blocks are not split. Even
	// unsplit, a block of a thousand lines then takes a second at most.
	cheapLineThreshold = time.Millisecond
	// minCheapSampleLines is how many lines must have been measured before a program can count as cheap, because the
	// first few lines may be quicker than the rest.
	minCheapSampleLines = 16
	// maxGrowthFactor limits a chunk to this multiple of the number of lines measured so far. A high startup cost can
	// justify larger chunks.
	maxGrowthFactor = 4
	// workToStartupRatio is the desired ratio between the time that a run spends on its lines and its startup time.
	workToStartupRatio = 4
	// decayFactor scales down the weight of earlier runs at each new run, so that the last 64 runs count most.
	decayFactor = 1 - 1.0/64
	// minRelativeNoise is the smallest measurement error that the fit assumes, as a fraction of the mean run time.
	minRelativeNoise = 0.05
	// resetFactor is how many times longer than predicted a run must take to show that the cost per line has changed.
	resetFactor = 4
)

// Sizer chooses chunk sizes for one program. It fits the model "seconds = startup + lines * perLine" to the measured
// runs by exponentially weighted least squares. The zero value has no measurements and is ready to use.
type Sizer struct {
	// Weighted sums over the measured runs, where X is a run's number of lines and Y its duration in seconds.
	// weight is the sum of the weights, that is, the effective number of runs.
	weight, sumX, sumY, sumXX, sumXY, sumYY float64
}

// HasSamples reports whether at least one run has been measured.
func (s *Sizer) HasSamples() bool { return s.weight > 0 }

// Observe records the duration of a successful run over the given number of lines. A long run that is much slower
// than predicted discards all earlier measurements.
func (s *Sizer) Observe(lines int, elapsed time.Duration) {
	x, y := float64(lines), elapsed.Seconds()
	if s.HasSamples() && elapsed > resetFactor*TargetDuration {
		startup, perLine := s.fit()
		if y > resetFactor*(startup+x*perLine) {
			*s = Sizer{}
		}
	}
	s.weight = s.weight*decayFactor + 1
	s.sumX = s.sumX*decayFactor + x
	s.sumY = s.sumY*decayFactor + y
	s.sumXX = s.sumXX*decayFactor + x*x
	s.sumXY = s.sumXY*decayFactor + x*y
	s.sumYY = s.sumYY*decayFactor + y*y
}

// NextSize returns the number of lines for the next chunk, from 1 to remaining. procs is the number of processes that
// share the remaining lines.
func (s *Sizer) NextSize(remaining, procs int) int {
	if !s.HasSamples() {
		return 1
	}
	if s.IsCheap() {
		return remaining
	}
	startup, perLine := s.fit()
	// Aim for enough lines to amortize the startup. Take at least the lines that last TargetDuration, unless those are more
	// than maxGrowthFactor times the lines measured so far.
	chunkLines := workToStartupRatio * startup / perLine
	minLines := max(min(TargetDuration.Seconds()/perLine, maxGrowthFactor*s.sumX), 1)
	meanLines := s.sumX / s.weight
	// The fit can only separate the startup cost from the cost per line if the runs differ in size. If they have not, try a
	// chunk that is larger by half, unless TargetDuration calls for much smaller chunks anyway.
	if s.sizeVariation() < 1 && minLines > meanLines/2 {
		chunkLines = max(chunkLines, math.Ceil(1.5*meanLines))
	}
	// Shrink the last chunks, so that all processes finish at about the same time: take at most half of one process's share
	// of the remaining lines. Do not go below the size at which the lines take as long as the startup.
	halfShare := float64(remaining) / float64(2*procs)
	chunkLines = min(chunkLines, max(halfShare, startup/perLine))
	return int(min(max(chunkLines, minLines), float64(remaining)))
}

// IsCheap reports whether lines are known to be so quick that blocks should not be split.
func (s *Sizer) IsCheap() bool {
	if s.sumX < minCheapSampleLines {
		return false
	}
	_, perLine := s.fit()
	return perLine < cheapLineThreshold.Seconds()
}

// sizeVariation returns the weighted sum of the squared deviations of the run sizes from their mean.
func (s *Sizer) sizeVariation() float64 { return s.sumXX - s.sumX*s.sumX/s.weight }

// fit estimates the startup cost and the cost per line, both in seconds. Underestimating the cost per line would give
// chunks that take too long, so fit adds two standard errors to that estimate. If all runs had the same size, it
// attributes all the time to the lines.
func (s *Sizer) fit() (startup, perLine float64) {
	perLine = s.sumY / s.sumX
	if variation := s.sizeVariation(); variation > 0.1 { // Below 0.1, the runs count as having the same size.
		slope := (s.sumXY - s.sumX*s.sumY/s.weight) / variation
		residual := max(s.sumYY-s.sumY*s.sumY/s.weight-slope*slope*variation, 0)
		noise := max(math.Sqrt(residual/max(s.weight-2, 1)), minRelativeNoise*s.sumY/s.weight)
		perLine = min(perLine, max(slope, 0)+2*noise/math.Sqrt(variation))
	}
	return (s.sumY - perLine*s.sumX) / s.weight, perLine
}
