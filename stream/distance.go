package stream

import (
	"net"
	"time"

	"weir/internal/base/wait"
	"weir/stream/wire"
	"weir/topology"
)

// How the limits of a link follow its distance. The limits on records, and on the bytes that a sender keeps, suit a LAN. They are
// multiplied by the link's reach, which grows with its round trip. The bytes that may be on the path follow what it carries (inflow.go).

const (
	// nearTrip is the longest round trip at which the limits of a LAN keep a link full.
	nearTrip = 2 * time.Millisecond
	// reachMax is reached at 62 ms. Then 131,072 records may be in flight.
	reachMax = 32
	// recordCost is about what a record in flight takes besides its bytes, twice: its entry, its tree and its root.
	recordCost = 256
	// crampedFor is how long Stats remembers that a far link lacked memory.
	crampedFor = 2 * time.Second
)

// path is a connection that crosses a network.
type path interface {
	// RoundTrip is the shortest round trip that was measured. So queues and a busy machine do not count as distance.
	RoundTrip() time.Duration
}

// roundTrip is 0 for a link within a node.
func roundTrip(conn net.Conn) time.Duration {
	if p, ok := conn.(path); ok {
		return p.RoundTrip()
	}
	return 0
}

func reach(trip time.Duration) int { return 1 + int(min(trip/nearTrip, reachMax-1)) }

// distance is what a sender knows of the way from its link to the sinks. The outlet's mu guards it.
type distance struct {
	trip    time.Duration // the round trip of the link, and the longest one downstream of it, in whole nearTrips
	short   bool          // as the last WINDOW says
	cramped time.Time     // when the link last waited for memory, though its records were acked without delay
}

// lacksMemory notes that the link cannot pin more. That limits it only where records do not wait for a slow role anyway.
func (s *Sender) lacksMemory() {
	d := &s.distance
	if d.trip > 0 && !s.buffered() && s.win.records > 0 && time.Since(s.win.at(s.win.base).c.at) < 2*(d.trip+nearTrip) {
		d.cramped = time.Now()
	}
}

// measure takes the distance from a WINDOW. A record is acked only from the sinks, so the whole way counts for a sender's window.
func (s *Sender) measure(w wire.Window) {
	trip := (roundTrip(s.conn) + w.Ahead).Truncate(nearTrip)
	if trip == s.distance.trip && w.Short == s.distance.short { // only this goroutine writes them
		return
	}
	o := s.o
	if in := o.inlet.Load(); in != nil && trip >= bufferedTrip {
		defer in.tellAhead() // when mu is given up
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	s.distance.trip, s.distance.short = trip, w.Short
	s.win.extra = max(0, min(windowRecords*reach(trip), int(o.cfg.Share/recordCost))-windowRecords)
	o.measure()
	s.e.resume()
	if s.buffered() {
		wait.Notify(s.wake)
		wait.Notify(s.stirred)
	}
}

// measure finds the longest round trip to a sink, of the links whose acks somebody waits for. The caller has mu.
func (o *Outlet) measure() {
	var longest time.Duration
	for _, e := range o.edges {
		for _, s := range e.senders {
			if e.lossy == nil {
				longest = max(longest, s.distance.trip)
			}
		}
	}
	o.trip.Store(int64(longest))
}

// ahead is what measure found. The outlet may be nil.
func (o *Outlet) ahead() time.Duration {
	if o == nil {
		return 0
	}
	return time.Duration(o.trip.Load())
}

// Cramped is a far link that could carry more if a node had more memory.
type Cramped struct {
	Peer      topology.NodeID
	RoundTrip time.Duration // from the sender to the sinks
	AtPeer    bool          // The receiver lacks the memory, not the sender.
}

// cramped returns nil unless memory limits the link. The caller has the outlet's mu.
func (s *Sender) cramped() *Cramped {
	if d := s.distance; d.short || time.Since(d.cramped) < crampedFor {
		return &Cramped{s.peer, d.trip % bufferedTrip, d.short}
	}
	return nil
}
