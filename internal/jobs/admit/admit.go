// Package admit decides how many jobs of a pipeline may be open. It is pure.
//
// An open job cannot be overtaken, so none should wait for a worker, and no worker should wait for a job:
//
//	limit = open jobs + free workers - jobs that wait for a worker + what ends during a few commits
//
// A job that waits for anything else, such as a retry, a merge or a dead node, leaves a worker free. So it raises the limit, and nobody
// has to know what it waits for.
package admit

import (
	"time"

	"weir/stream"
	"weir/topology"
)

// rateOver is the least time over which ends are counted. They come in bursts, one for each commit.
const rateOver = 100 * time.Millisecond

// Load is a role on one node. Nodes exchange it as JSON.
type Load struct {
	Role string
	stream.Occupancy
	Age    time.Duration  // how long its handlers have had their records, in the median
	Queued map[string]int // its outputs that wait for a handler, by role
}

// Sample is what a tap sees at one time.
type Sample struct {
	At       time.Time
	Pipeline topology.Pipeline
	Loads    []Load
	Flying   int           // open jobs that the tap has sent, and that are not acked
	Waiting  bool          // the backlog has jobs that are due
	Ended    uint64        // jobs that the tap has seen acked
	Ahead    time.Duration // how much work may wait for the workers, so that they do not wait for the log
}

// Sizer turns a series of looks into limits. The zero value is ready for use.
type Sizer struct {
	wanted    int // at the last look, without the jobs ahead
	aside     int // open jobs that no worker had, when last no worker lacked one
	could     int // jobs that the roles could do in Sample.Ahead, at the last look
	perSecond float64
	countedAt time.Time
	counted   uint64          // Sample.Ended at countedAt
	lastWork  map[string]mark // by role
}

// mark is when a role was last seen to take or finish a record.
type mark struct {
	busy           int
	handled, ended uint64
}

// Next returns the limit, which is at least 1. steady says that another look would give the same, unless the loads change.
func (s *Sizer) Next(l Sample) (limit int, steady bool) {
	first := s.countedAt.IsZero()
	s.count(l)
	g := newGraph(l, s.perSecond)
	s.noteBypasses(g, l.Ended)
	room := g.room(0)
	// Slow jobs that end together look like a high rate, and idle quick roles could do any number. So both must agree.
	// One slow record makes its role seem slow, so the last look counts too.
	could := g.room(l.Ahead) - room
	ahead := min(max(could, s.could), int(s.perSecond*l.Ahead.Seconds()))
	s.could = could
	wanted := l.Flying + room + s.boost(l, room)
	sure := wanted
	if l.Flying > 0 && !first { // A worker is also free while the end of its job is committed, which opens the next job anyway.
		sure = min(wanted, s.wanted)
	}
	s.wanted = wanted
	return max(sure+ahead, 1), sure == wanted && ahead == 0
}

// boost raises the limit exponentially while new jobs leave the workers free, as when most fail at once or have one key.
func (s *Sizer) boost(l Sample, room int) int {
	aside := l.Flying
	for _, load := range l.Loads {
		aside = max(aside-load.Busy, 0)
	}
	if room <= 0 || !l.Waiting || aside < s.aside {
		s.aside = aside
	}
	return max(aside-s.aside-max(room, 0), 0)
}

// count measures how fast jobs end.
func (s *Sizer) count(l Sample) {
	took := l.At.Sub(s.countedAt)
	if took < max(rateOver, l.Ahead) {
		return
	}
	if !s.countedAt.IsZero() {
		s.perSecond = float64(max(l.Ended, s.counted)-s.counted) / took.Seconds()
	}
	s.countedAt = l.At
	s.counted = l.Ended
}

// noteBypasses counts for each role the jobs that have ended since it last took or finished a record.
func (s *Sizer) noteBypasses(g *graph, ended uint64) {
	marks := make(map[string]mark, len(g.roles))
	for name, r := range g.roles {
		m, known := s.lastWork[name]
		if !known || m.busy != r.busy || m.handled != r.handled || m.ended > ended {
			m = mark{r.busy, r.handled, ended}
		}
		marks[name] = m
		r.bypassed = int(min(ended-m.ended, unlimited))
	}
	s.lastWork = marks
}
