package raftnode

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// latencySamples is the number of samples that a latencyMeter retains.
	latencySamples = 8
	// minSampleInterval is the minimum time between two samples. However frequent the writes are, it thus takes 3 s to
	// replace more than half of the samples, and a shorter slowdown of the disk does not raise the low estimate of its latency.
	minSampleInterval = 750 * time.Millisecond
	// maxSampleAge is how long the last sample is considered meaningful if there have been no writes since.
	maxSampleAge = time.Minute
)

// latencyMeter measures the latency of writes to one voter's raft log. A leader has one meter for its own disk and one
// for each follower, and steps down if it is much slower than they are. Writes are expected one at a time, but the
// methods are safe for concurrent use.
type latencyMeter struct {
	mu        sync.Mutex
	startedAt time.Time                     // start of the write in progress; zero if there is none
	last      time.Duration                 // latency of the last completed write
	samples   [latencySamples]time.Duration // ring buffer
	count     int                           // number of samples taken so far
	sampledAt time.Time
}

func (m *latencyMeter) startWrite() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.startedAt = time.Now()
}

func (m *latencyMeter) finishWrite() {
	m.mu.Lock()
	defer m.mu.Unlock()
	// Writes can overlap after all, when an RPC to a follower from an earlier Raft term is still running. The write that
	// finished first has then cleared startedAt.
	if m.startedAt.IsZero() {
		return
	}
	m.last = time.Since(m.startedAt)
	m.startedAt = time.Time{}
	if time.Since(m.sampledAt) >= minSampleInterval {
		m.samples[m.count%latencySamples] = m.last
		m.count++
		m.sampledAt = time.Now()
	}
}

// latencyStats is a snapshot of a latencyMeter. A leader compares its own lowEstimate with the highEstimate of its
// followers, so that noise does not cause a change of leader.
type latencyStats struct {
	inProgress   time.Duration // how long the write in progress has taken so far
	last         time.Duration
	lowEstimate  time.Duration // the last write and most samples took at least this long
	highEstimate time.Duration // maximum of inProgress, last and the mean of the samples
	stale        bool          // no sample was taken within maxSampleAge
}

func (m *latencyMeter) stats() latencyStats {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := latencyStats{last: m.last, stale: time.Since(m.sampledAt) >= maxSampleAge}
	if !m.startedAt.IsZero() {
		s.inProgress = time.Since(m.startedAt)
	}
	sorted := m.samples
	slices.Sort(sorted[:])
	var sum time.Duration
	for _, sample := range sorted {
		sum += sample
	}
	s.lowEstimate = min(s.last, sorted[latencySamples/2-1])
	s.highEstimate = max(s.inProgress, s.last, sum/latencySamples)
	return s
}

// followerMeter returns the meter for the AppendEntries RPCs that carry entries to a server.
func (t *raftTransport) followerMeter(id raft.ServerID) *latencyMeter {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.followerMeters[id] == nil {
		t.followerMeters[id] = new(latencyMeter)
	}
	return t.followerMeters[id]
}

// meteredLogStore measures the latency of this voter's own log writes.
type meteredLogStore struct {
	raft.LogStore
	meter *latencyMeter
	hooks Hooks
}

func (l meteredLogStore) StoreLogs(logs []*raft.Log) error {
	l.meter.startWrite()
	defer l.meter.finishWrite()
	if l.hooks.Disk != nil {
		l.hooks.Disk()
	}
	return l.LogStore.StoreLogs(logs)
}

// WriteTime returns the latency of this server's writes to its log, or 0 if it has not written recently.
func (v *Voter) WriteTime() time.Duration { return v.writeLatency.stats().displayLatency() }

// displayLatency returns the write latency to show to users. A single slow write counts only if it takes at least a
// second.
func (s latencyStats) displayLatency() time.Duration {
	if s.stale {
		s = latencyStats{inProgress: s.inProgress}
	}
	if singleWrite := max(s.last, s.inProgress); singleWrite >= time.Second {
		return singleWrite
	}
	return s.lowEstimate
}
