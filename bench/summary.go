package main

import (
	"fmt"
	"math"
)

const meanTarget = 0.8

// summary collects weir's wall time as a share of DuckDB's.
type summary struct {
	jobs     int
	logSum   float64
	worst    float64
	worstJob string
}

func (s *summary) add(job string, ratio float64) {
	s.jobs++
	s.logSum += math.Log(ratio)
	if ratio > s.worst {
		s.worst, s.worstJob = ratio, job
	}
}

func (s *summary) String() string {
	mean := math.Exp(s.logSum / float64(s.jobs))
	return fmt.Sprintf("Beside DuckDB on %d jobs: geometric mean %.2f (target %s), worst %.2f on %q (target %s).",
		s.jobs, mean, verdict(mean, meanTarget, ""), s.worst, s.worstJob, verdict(s.worst, worstRatio, ""))
}
