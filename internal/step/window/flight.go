package window

// Lines that are on their way to the windows keep their partition from being idle. Pure.

import (
	"time"

	contract "weir/internal/state"
)

// Flow says how far the records upstream have come.
type Flow = contract.Flow

// A Leg is the way from a role that reads to the next role with state. The lines of a partition take one, and another after each dedupe.
type Leg struct {
	From, To string
	Source   uint64 // of the records; 0: all sources of From
}

// delay is what keeps the lines of a partition from the windows.
type delay struct {
	lag     time.Duration // All lines have arrived that were read so long ago.
	stuck   bool          // Lines have been on their way since an earlier Flow.
	blocked bool          // The tap cannot read on, so nobody knows whether it has more lines.
}

func (d delay) plus(other delay) delay {
	return delay{d.lag + other.lag, d.stuck || other.stuck, d.blocked || other.blocked}
}

// checkpoint is how far a source had read at a time. The next one is taken when all of that has arrived. So under a slow step that
// always has some lines, a file that has none still becomes idle.
type checkpoint struct {
	gen, next uint64
	at        time.Time
}

// flights follows the records of all legs from one Flow to the next.
type flights struct {
	asked       time.Time // of the last Flow; zero: there was none
	checkpoints map[Leg]checkpoint
	delays      map[Leg]delay // as of asked
}

// note takes a Flow, unless it has had that.
func (fs *flights) note(flow *Flow, in *Inputs) {
	if flow.Asked.Equal(fs.asked) {
		return
	}
	arrived := make(map[contract.Cursor]uint64) // The keys have no Next.
	for _, c := range flow.Cursors {
		arrived[contract.Cursor{Role: c.Role, Source: c.Source, Gen: c.Gen}] = c.Next
	}
	next := flights{asked: flow.Asked, checkpoints: make(map[Leg]checkpoint), delays: make(map[Leg]delay)}
	for all := range in.legsByRole() {
		for _, h := range flow.Heads {
			if h.Role != all.From {
				continue
			}
			leg := Leg{all.From, all.To, h.Source}
			reached := max(h.Acked, arrived[contract.Cursor{Role: leg.To, Source: h.Source, Gen: h.Gen}])
			d := next.follow(fs, leg, h, reached)
			next.delays[leg] = d
			others := next.delays[all]
			next.delays[all] = delay{max(d.lag, others.lag), d.stuck || others.stuck, d.blocked || others.blocked}
		}
	}
	*fs = next
}

// follow sets the checkpoint of a leg, and returns its delay. All records below reached have arrived.
func (fs *flights) follow(before *flights, leg Leg, h contract.Head, reached uint64) delay {
	d := delay{blocked: h.Blocked}
	old, pending := before.checkpoints[leg]
	if reached >= h.Next {
		return d
	}
	if pending && old.gen == h.Gen && reached < old.next {
		fs.checkpoints[leg] = old
		d.stuck = true
		return d
	}
	fs.checkpoints[leg] = checkpoint{h.Gen, h.Next, fs.asked}
	if pending {
		d.lag = fs.asked.Sub(old.at)
	} else if !before.asked.IsZero() {
		d.lag = fs.asked.Sub(before.asked)
	}
	return d
}

// along returns the delay of the lines that take some legs.
func (fs *flights) along(legs []Leg, now time.Time) (d delay) {
	if !fs.asked.IsZero() {
		d.lag = max(now.Sub(fs.asked), 0)
	}
	for _, leg := range legs {
		d = d.plus(fs.delays[leg])
	}
	return d
}

// legsByRole returns the legs of all inputs, without their sources.
func (in *Inputs) legsByRole() map[Leg]bool {
	all := make(map[Leg]bool)
	add := func(legs []Leg) {
		for _, leg := range legs {
			all[Leg{From: leg.From, To: leg.To}] = true
		}
	}
	add(in.UnclaimedLegs)
	for i := range in.Partitions {
		add(in.Partitions[i].Legs)
	}
	return all
}
