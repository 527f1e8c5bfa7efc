package health

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// A node is slow if even its quickest records take far longer than the average ones of most peers. Costly records raise the
// peers' averages too, and any cheap one ends the suspicion.

const (
	// slowFactor is how many times longer a slow node takes. A node of a quarter of the speed is still a good help.
	slowFactor = 6
	// slowLeast is the time for a record below which a difference may be the scheduler's.
	slowLeast = 5 * time.Millisecond
	// samplesKept is how many samples make the average of a peer.
	samplesKept = 16
	// lagsAfter is how many slow samples in a row make a node lag, and how many others end a finding.
	lagsAfter = 3
	// slowAfter is how many slow samples in a row make a finding. Two are enough from beyondCosts on, a factor that records
	// whose costs vary a hundredfold do not explain.
	slowAfter   = 10
	beyondCosts = 150
	// Samples of rareFrom come too seldom to wait for so many. Fewer do if the peers have had steadyAfter, all of about the same time.
	rareFrom    = 100 * time.Millisecond
	steadyAfter = 32
	// tailShare is the part of a batch's time, as a divisor, by which a lagging node may delay its end.
	tailShare = 10
	// restFactor is for how many of its records' times a lagging node rests at most, for each slow sample up to lagsAfter.
	restFactor = 4
)

// SpeedSample says how long a node's handlers took for each of some records.
type SpeedSample struct {
	Mean, Least time.Duration
	Bytes       uint64 // of an average record
	Width       uint64 // how many handlers the node has
}

// SpeedTracker is what is known about the speed of a node. Its zero value knows nothing.
type SpeedTracker struct {
	first    SpeedSample // It includes the start of the program.
	recent   []SpeedSample
	count    uint64
	worst    time.Duration // This is the highest mean since the programs have started,
	best     time.Duration // and this is the lowest.
	slow     int           // samples in a row
	fine     int           // samples in a row
	evidence string
}

// AddSample adds a sample, and compares it with those of the node's peers.
func (s *SpeedTracker) AddSample(now SpeedSample, peers []*SpeedTracker) {
	if s.count == 0 {
		s.first = now
	}
	s.count++
	if s.count > now.Width {
		s.worst = max(s.worst, now.Mean)
		s.best = min(cmp.Or(s.best, now.Mean), now.Mean)
	}
	if len(s.recent) == samplesKept {
		s.recent = slices.Delete(s.recent, 0, 1)
	}
	s.recent = append(s.recent, now)

	usual := usualTime(now, s.count <= now.Width, peers)
	if usual == 0 || now.Least < slowLeast || now.Least/usual < slowFactor {
		s.slow = 0
		s.fine++
		if s.fine >= lagsAfter {
			s.evidence = ""
		}
		return
	}
	s.fine = 0
	s.slow++
	lasts := uint64(s.slow) == s.count || s.slow >= slowAfter/2 // By then the peers have had a part of a run of costly lines.
	plain := now.Least/usual >= beyondCosts || lasts && unmatched(now, peers)
	if s.evidence == "" && (s.slow >= slowAfter || s.slow > 1 && plain) {
		s.evidence = fmt.Sprintf("it takes %v for a record, %d times as long as its peers", now.Least.Round(time.Millisecond), now.Least/usual)
	}
}

// unmatched reports whether the peers have had many records, and never a costly one that could explain the sample.
func unmatched(of SpeedSample, peers []*SpeedTracker) bool {
	var samples uint64
	for _, p := range peers {
		if p.worst > 2*p.best {
			return false
		}
		samples += p.count
	}
	return of.Least >= rareFrom && samples >= steadyAfter
}

// usualTime is how long the median peer would take for a record of the sample, or 0 if that is not known. cold says that the sample
// may include the start of a program. A node with more handlers than a peer may take longer in proportion.
func usualTime(of SpeedSample, cold bool, peers []*SpeedTracker) time.Duration {
	var times []time.Duration
	for _, p := range peers {
		if p.count == 0 {
			continue
		}
		took := p.timeFor(of.Bytes)
		if cold {
			took = max(took, p.first.Mean)
		}
		times = append(times, scaledUp(took, of.Width, p.first.Width))
	}
	if len(times) == 0 {
		return 0
	}
	slices.Sort(times)
	return max(times[len(times)/2], 1)
}

// timeFor is the average time of recent records of about that size. If there were none, it is an upper bound.
func (s *SpeedTracker) timeFor(bytes uint64) time.Duration {
	var all, alike, count time.Duration
	for _, r := range s.recent {
		took := scaledUp(r.Mean, bytes, r.Bytes)
		all += took
		if r.Bytes <= 2*bytes && bytes <= 2*r.Bytes {
			alike += took
			count++
		}
	}
	if count > 0 {
		return alike / count
	}
	return all / time.Duration(len(s.recent))
}

// scaledUp multiplies a time by a/b if that is above 1, up to a day.
func scaledUp(d time.Duration, a, b uint64) time.Duration {
	return time.Duration(min(float64(d)*max(1, float64(a)/float64(max(b, 1))), float64(24*time.Hour)))
}

// LatestMean is the time for a record in the last sample, or 0 if there is none.
func (s *SpeedTracker) LatestMean() time.Duration {
	if s.count == 0 {
		return 0
	}
	return s.recent[len(s.recent)-1].Mean
}

// IsLagging reports whether the node seems slow. That is enough to plan by, and not enough to report.
func (s *SpeedTracker) IsLagging() bool {
	return s.slow >= lagsAfter || s.slow > 0 && uint64(s.slow) == s.count
}

// CoolDown is for how long the node should get no record, in a batch that has lasted so long. Any record may be the batch's last.
func (s *SpeedTracker) CoolDown(lasted time.Duration) time.Duration {
	if !s.IsLagging() {
		return 0
	}
	most := s.LatestMean() * restFactor * time.Duration(min(s.slow, lagsAfter))
	return max(0, min(tailShare*s.LatestMean()-lasted, most))
}

// Evidence says why the node is slow. It is empty if the node is not.
func (s *SpeedTracker) Evidence() string { return s.evidence }
