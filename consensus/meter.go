package consensus

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// meterSamples is how many writes a meter remembers.
	meterSamples = 8
	// meterGap is the least time between two samples. So most samples are slow only after 3 s, however many writes there are.
	meterGap = 750 * time.Millisecond
	// meterStale is how long the last sample says something about a disk that has had no writes since.
	meterStale = time.Minute
)

// meter times the writes to one voter's log, which come one at a time. Its methods may be called concurrently.
type meter struct {
	mu      sync.Mutex
	began   time.Time // of the present write; zero = none
	last    time.Duration
	samples [meterSamples]time.Duration // a ring
	count   int
	sampled time.Time
}

func (m *meter) begin() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.began = time.Now()
}

func (m *meter) end() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.began.IsZero() { // A call of an earlier term has overlapped this one.
		return
	}
	m.last = time.Since(m.began)
	m.began = time.Time{}
	if time.Since(m.sampled) >= meterGap {
		m.samples[m.count%meterSamples] = m.last
		m.count++
		m.sampled = time.Now()
	}
}

// reading is what a meter shows. A leader judges itself by low and its followers by high, so that noise changes no leader.
type reading struct {
	pending time.Duration // how long the present write has lasted
	last    time.Duration
	low     time.Duration // The last write and most samples took at least this long.
	high    time.Duration // the greatest of pending, last and the mean of the samples
	stale   bool          // No write has ended lately.
}

func (m *meter) read() reading {
	m.mu.Lock()
	defer m.mu.Unlock()
	r := reading{last: m.last, stale: time.Since(m.sampled) >= meterStale}
	if !m.began.IsZero() {
		r.pending = time.Since(m.began)
	}
	sorted := m.samples
	slices.Sort(sorted[:])
	var sum time.Duration
	for _, took := range sorted {
		sum += took
	}
	r.low = min(r.last, sorted[meterSamples/2-1])
	r.high = max(r.pending, r.last, sum/meterSamples)
	return r
}

// meterOf returns the meter of the calls that carry entries to a server.
func (t *transport) meterOf(id raft.ServerID) *meter {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.meters[id] == nil {
		t.meters[id] = new(meter)
	}
	return t.meters[id]
}

// meteredLog times this voter's own writes.
type meteredLog struct {
	raft.LogStore
	meter *meter
	hooks *Hooks
}

func (l meteredLog) StoreLogs(logs []*raft.Log) error {
	l.meter.begin()
	defer l.meter.end()
	l.hooks.disk()
	return l.LogStore.StoreLogs(logs)
}

// WriteTime returns how long this node's writes to the log take, or 0 without a vote or a recent write.
func (c *Consensus) WriteTime() time.Duration {
	v := c.vote()
	if v == nil {
		return 0
	}
	return v.writes.read().shown()
}

// shown is the time of a write that users are told. A single write counts only from a second on.
func (r reading) shown() time.Duration {
	if r.stale {
		r = reading{pending: r.pending}
	}
	if single := max(r.last, r.pending); single >= time.Second {
		return single
	}
	return r.low
}
