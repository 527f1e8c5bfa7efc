package stream

import (
	"context"
	"sync"
	"time"
)

// Times is how long the handlers of a role on a node have worked, waited and rested. While a role has n handlers, the three grow by n
// seconds a second. Times may be added up over the nodes of a role.
type Times struct {
	Handlers int           `json:"handlers"` // how many there are now; of a tap: the partitions that are read
	Busy     time.Duration `json:"busy"`     // a handler works, or a tap reads
	Blocked  time.Duration `json:"blocked"`  // it waits for credit, or for memory
	Idle     time.Duration `json:"idle"`     // it has nothing to do

	// Paced is the part of these times in which the role's rate allowed no further record.
	Paced time.Duration `json:"paced,omitempty"`
}

// Plus returns the sum of two Times.
func (t Times) Plus(o Times) Times {
	return Times{t.Handlers + o.Handlers, t.Busy + o.Busy, t.Blocked + o.Blocked, t.Idle + o.Idle, t.Paced + o.Paced}
}

// Since returns how much the times have grown since an earlier look.
func (t Times) Since(o Times) Times {
	return Times{t.Handlers, t.Busy - o.Busy, t.Blocked - o.Blocked, t.Idle - o.Idle, t.Paced - o.Paced}
}

// meter makes the Times of a role. It looks at the clock when a handler gets a batch or has finished one, and when something begins or ends
// to wait: never for each record.
type meter struct {
	mu       sync.Mutex
	at       time.Time // of the last change
	handlers int
	working  int     // of the handlers, those that have work
	part     float64 // which part of the role's handlers have work, 0 to 1
	waiting  int     // emitters that wait for credit or memory
	times    Times
}

// advance adds the time since the last change. The caller has mu.
func (m *meter) advance(now time.Time) {
	took := now.Sub(m.at)
	if took <= 0 { // its caller looked at the clock before another one did
		return
	}
	m.at = now
	all := took * time.Duration(m.handlers)
	used, blocked := time.Duration(float64(all)*m.part), time.Duration(0)
	if m.waiting > 0 {
		blocked = time.Duration(float64(used) * min(float64(m.waiting)/float64(max(m.working, 1)), 1))
	}
	m.times.Busy += used - blocked
	m.times.Blocked += blocked
	m.times.Idle += all - used
}

// set says how many handlers have work, and which part of the role that is.
func (m *meter) set(now time.Time, working int, part float64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.advance(now)
	m.working, m.part = working, part
}

// wait counts emitters that begin or end to wait.
func (m *meter) wait(n int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.advance(time.Now())
	m.waiting += n
}

// read counts sources of a tap, and those of them that have something to read.
func (m *meter) read(sources, reading int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.advance(time.Now())
	m.handlers += sources
	m.working += reading
	m.part = float64(m.working) / float64(max(m.handlers, 1))
}

func (m *meter) now() Times {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.advance(time.Now())
	t := m.times
	t.Handlers = m.handlers
	return t
}

// Times returns how long the sources of a tap have read, waited and rested.
func (o *Outlet) Times() Times { return o.meter.now() }

type meterKey struct{}

// Starved says that a Reader waits for its input, until the caller calls the function that it returns. ctx is that of Reader.Next. Without
// it, all the time in Next counts as reading.
func Starved(ctx context.Context) (fed func()) {
	m, ok := ctx.Value(meterKey{}).(*meter)
	if !ok {
		return func() {}
	}
	m.read(0, -1)
	return func() { m.read(0, 1) }
}
