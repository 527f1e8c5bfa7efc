package health

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// This file detects slow nodes. The difficulty is that some records simply cost more than others. A node therefore
// counts as slow only if even its fastest records take far longer than the average records of most peers. Expensive
// records raise the peers' averages too, and any cheap record clears the suspicion.

const (
	// slowFactor is how many times longer than its peers a slow node takes. A node with a quarter of their speed is
	// still useful.
	slowFactor = 6
	// minSlowRecordTime is the time per record below which differences may be caused by the scheduler.
	minSlowRecordTime = 5 * time.Millisecond
	// maxRecentSamples is how many samples go into a peer's average.
	maxRecentSamples = 16
	// laggingSamples is how many consecutive slow samples mark a node as lagging: slow enough to get less work, but not yet
	// reported to the user. After the same number of consecutive normal samples, a node is no longer reported as slow.
	laggingSamples = 3
	// slowSamplesToReport is how many consecutive slow samples cause a node to be reported. Two suffice if the node is at
	// least extremeSlowFactor times slower than its peers, which even records whose costs vary a hundredfold cannot explain.
	slowSamplesToReport = 10
	extremeSlowFactor   = 150
	// If a record takes longRecordTime or more, collecting slowSamplesToReport samples would take too long. Fewer then
	// suffice, provided that the peers have at least minSteadySamples samples, all of about the same duration.
	longRecordTime   = 100 * time.Millisecond
	minSteadySamples = 32
	// A burst is a period of continuous work, which ends only when its last record is done. A lagging node may delay that
	// end by at most 1/burstDelayDivisor of the burst's duration.
	burstDelayDivisor = 10
	// coolDownFactor limits the cool-down, the time in which a lagging node gets no records. The limit is a multiple of the
	// node's time per record, and grows by coolDownFactor with each consecutive slow sample, up to laggingSamples of them.
	coolDownFactor = 4
)

// SpeedSample is a measurement of a node's handlers over some records.
type SpeedSample struct {
	Mean, Least time.Duration // average and minimum time per record
	Bytes       uint64        // average size of a record
	Width       uint64        // number of concurrent handlers on the node
}

// SpeedTracker holds the recent speed samples of one node, and its comparison with its peers. The zero value is ready
// to use.
type SpeedTracker struct {
	first        SpeedSample // includes the program's start-up time
	recent       []SpeedSample
	count        uint64        // total number of samples
	maxMean      time.Duration // highest Mean since the programs finished starting
	minMean      time.Duration // lowest Mean since then
	slowStreak   int           // consecutive slow samples
	normalStreak int           // consecutive samples that were not slow
	slowReport   string        // the text of the report that the node is slow; "" if it is not reported
}

// AddSample records a sample, and compares it with the samples of the node's peers.
func (s *SpeedTracker) AddSample(sample SpeedSample, peers []*SpeedTracker) {
	if s.count == 0 {
		s.first = sample
	}
	s.count++
	if s.count > sample.Width { // each handler's first sample may include the start of its program
		s.maxMean = max(s.maxMean, sample.Mean)
		s.minMean = min(cmp.Or(s.minMean, sample.Mean), sample.Mean)
	}
	if len(s.recent) == maxRecentSamples {
		s.recent = slices.Delete(s.recent, 0, 1)
	}
	s.recent = append(s.recent, sample)

	peerTime := medianPeerTime(sample, s.count <= sample.Width, peers)
	if peerTime == 0 || sample.Least < minSlowRecordTime || sample.Least/peerTime < slowFactor {
		s.slowStreak = 0
		s.normalStreak++
		if s.normalStreak >= laggingSamples {
			s.slowReport = ""
		}
		return
	}
	s.normalStreak = 0
	s.slowStreak++
	// Slow samples may come from a series of expensive records. That is unlikely if all samples so far were slow, or if the
	// streak is so long that the peers would have received such records too.
	sustained := uint64(s.slowStreak) == s.count || s.slowStreak >= slowSamplesToReport/2
	conclusive := sample.Least/peerTime >= extremeSlowFactor || sustained && peersAreSteady(sample, peers)
	if s.slowReport == "" && (s.slowStreak >= slowSamplesToReport || s.slowStreak > 1 && conclusive) {
		s.slowReport = fmt.Sprintf("it takes %v for a record, %d times as long as its peers", sample.Least.Round(time.Millisecond), sample.Least/peerTime)
	}
}

// peersAreSteady reports whether the peers have processed many records, and never an expensive one that could explain
// the sample. It always returns false for a sample below longRecordTime.
func peersAreSteady(sample SpeedSample, peers []*SpeedTracker) bool {
	var samples uint64
	for _, p := range peers {
		if p.maxMean > 2*p.minMean {
			return false
		}
		samples += p.count
	}
	return sample.Least >= longRecordTime && samples >= minSteadySamples
}

// medianPeerTime returns how long the median peer would take for a record like those of the sample, or 0 if unknown.
// mayIncludeStartup indicates that the sample may include the start of a program. If the sampled node runs more
// concurrent handlers than a peer, each may be slower without a loss of throughput, so the peer's time is scaled up.
func medianPeerTime(sample SpeedSample, mayIncludeStartup bool, peers []*SpeedTracker) time.Duration {
	var times []time.Duration
	for _, p := range peers {
		if p.count == 0 {
			continue
		}
		took := p.meanTimeForSize(sample.Bytes)
		if mayIncludeStartup {
			took = max(took, p.first.Mean)
		}
		times = append(times, scaleUp(took, sample.Width, p.first.Width))
	}
	if len(times) == 0 {
		return 0
	}
	slices.Sort(times)
	return max(times[len(times)/2], 1)
}

// meanTimeForSize returns the average time for recent records of about the given size. If there were none, it averages
// all recent records. The times of smaller records are scaled up in proportion to the size, so the result errs high.
func (s *SpeedTracker) meanTimeForSize(bytes uint64) time.Duration {
	var total, similar, count time.Duration
	for _, r := range s.recent {
		took := scaleUp(r.Mean, bytes, r.Bytes)
		total += took
		if r.Bytes <= 2*bytes && bytes <= 2*r.Bytes {
			similar += took
			count++
		}
	}
	if count > 0 {
		return similar / count
	}
	return total / time.Duration(len(s.recent))
}

// scaleUp multiplies d by a/b if that ratio exceeds 1. The result is capped at one day.
func scaleUp(d time.Duration, a, b uint64) time.Duration {
	return time.Duration(min(float64(d)*max(1, float64(a)/float64(max(b, 1))), float64(24*time.Hour)))
}

// Latest returns the latest sample, or the zero value if there is none.
func (s *SpeedTracker) Latest() SpeedSample {
	if s.count == 0 {
		return SpeedSample{}
	}
	return s.recent[len(s.recent)-1]
}

// LatestMean returns the time per record in the latest sample, or 0 if there is none.
func (s *SpeedTracker) LatestMean() time.Duration { return s.Latest().Mean }

// IsLagging reports whether the node appears to be slow. That is enough evidence for scheduling, but not for a report
// to the user.
func (s *SpeedTracker) IsLagging() bool {
	return s.slowStreak >= laggingSamples || s.slowStreak > 0 && uint64(s.slowStreak) == s.count
}

// CoolDown returns how long the node should receive no records, in a burst of work that has been running for elapsed.
// Any record may be the burst's last, and on this node it would then delay the end.
func (s *SpeedTracker) CoolDown(elapsed time.Duration) time.Duration {
	if !s.IsLagging() {
		return 0
	}
	limit := s.LatestMean() * coolDownFactor * time.Duration(min(s.slowStreak, laggingSamples))
	return max(0, min(burstDelayDivisor*s.LatestMean()-elapsed, limit))
}

// Evidence describes why the node is considered slow. It is empty if the node is not.
func (s *SpeedTracker) Evidence() string { return s.slowReport }
