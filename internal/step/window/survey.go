package window

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// unclaimedMax is how many origins are kept that the log does not know. Each node and each concurrent weir put has one.
const unclaimedMax = 1024

// untilEnd follows the name of a Bounded origin.
const untilEnd = ", until it is read to its end"

// survey is one look at all origins, which finds the one that is furthest behind.
type survey struct {
	*origins
	latest, second int64 // the two greatest guesses of all clocks
	suspends       bool  // The run stops at the present end of its input, so the wall clock says nothing.
	latestFresh    int64 // the greatest time that an origin has passed which has had lines in this run
	credible       int64 // the greatest time that most lines allow, or that a window upstream has promised

	now     time.Time
	elapsed time.Duration // what origins.awake has grown by since the last survey
	delay   delay         // of the partition that is being counted

	passed  int64  // the least time that the origins have passed; always: all have ended or are idle
	holder  string // the name of that origin's partition
	file    string // and that of its file, if it is one
	silent  bool   // No line has come from it.
	idlers  int
	silence time.Duration // the shortest of the idle origins
	lag     time.Duration // the longest of their delays
}

// survey also forgets the origins that are gone.
func (os *origins) survey(in *Inputs, now time.Time, elapsed time.Duration) survey {
	os.round++
	s := survey{
		origins: os, latest: never, second: never, passed: always, silence: os.awake, suspends: in.inRuns(), latestFresh: never,
		credible: os.agreement.Latest, now: now, elapsed: elapsed,
	}
	for _, o := range os.all {
		guess := o.Clock.guess()
		s.second = max(s.second, min(s.latest, guess))
		s.latest = max(s.latest, guess)
		if o.fresh {
			s.latestFresh = max(s.latestFresh, o.Clock.Latest)
		}
	}
	if in.Ends {
		s.hold(never, "stdin"+untilEnd, "", false)
	}
	listed := make(map[uint64]bool) // The lists of these sources are current.
	for i := range in.Partitions {
		p := &in.Partitions[i]
		s.delay = os.flights.along(p.Legs, now)
		o := s.known(p, "")
		if p.Kind == KindWindowRows {
			s.credible = max(s.credible, o.Passed)
		}
		switch {
		case p.Done:
		case p.Kind == KindBounded:
			s.hold(never, p.Name+untilEnd, "", false)
		case p.Kind == KindWindowRows && !o.rests:
			s.hold(o.Passed, p.Name, "", false)
		case p.Kind == KindWatched && p.Gen != o.Gen && p.Gen != o.GenBefore:
			s.count(o, o.Clock.Latest, p.Name, "")
		case p.Kind == KindWindowRows, p.Kind == KindWatched:
			s.count(o, o.Passed, p.Name, "")
		case p.Kind == KindFollowed && len(p.Files) > 0 && p.FileVersion >= o.FileVersion:
			listed[p.Source] = true
			for _, name := range p.Files {
				file := s.known(p, name)
				s.count(file, s.passedBy(file.Clock), p.Name, name)
			}
		case p.Kind == KindFollowed && p.FileVersion < o.FileVersion:
			s.hold(never, p.Name+", until its new list of files has come", "", false)
		default:
			s.count(o, s.passedBy(o.Clock), p.Name, "")
		}
	}
	s.delay = os.flights.along(in.UnclaimedLegs, now)
	s.countUnclaimed(in.Unclaimed, listed)
	return s
}

// known returns the origin of a partition or of one of its files. If a former source had got further, it returns a copy with that time.
func (s *survey) known(p *Partition, file string) *origin {
	o := s.get(originID{p.Source, file})
	o.round = s.round
	s.excuse(o)
	for _, source := range p.Formers {
		former := s.all[originID{source, file}]
		if former == nil {
			continue
		}
		former.round = s.round
		joined := *o
		joined.heard = max(o.heard, former.heard)
		joined.fresh = o.fresh || former.fresh
		joined.Passed = max(o.Passed, former.Clock.Latest)
		if s.passedBy(former.Clock) > s.passedBy(o.Clock) {
			joined.Clock = former.Clock
		}
		o = &joined
	}
	return o
}

// excuse takes the time in which its tap was blocked off the silence of an origin.
func (s *survey) excuse(o *origin) {
	if s.delay.blocked {
		o.heard = min(o.heard+s.elapsed, s.awake)
	}
}

// passedBy returns the time that a timeline has passed. Another origin can confirm a first time.
func (s *survey) passedBy(c timeline) int64 {
	if c.guess() <= s.second+s.leap {
		return c.guess()
	}
	return c.Latest
}

// count lets an origin hold the watermark, unless it is idle. If runs take turns with pauses, it is idle when it has had no line in this
// run, and the lines of another have got further ahead of it than idle.
func (s *survey) count(o *origin, passed int64, partition, file string) {
	silence := s.awake - o.heard - s.delay.lag
	switch {
	case s.idle > 0 && s.suspends && !o.fresh && passed+s.idle.Microseconds() < s.latestFresh:
	case s.idle > 0 && !s.suspends && silence >= s.idle && !s.delay.stuck && !s.delay.blocked:
		s.idlers++
		s.silence = min(s.silence, silence)
		s.lag = max(s.lag, s.delay.lag)
	default:
		s.hold(passed, partition, file, o.Clock.guess() == never)
	}
}

func (s *survey) hold(passed int64, partition, file string, silent bool) {
	if passed < s.passed {
		s.passed = passed
		s.holder = partition
		s.file = file
		s.silent = silent
	}
}

// countUnclaimed deals with the origins that the log does not know. A tap without claims may have had many, of which one is left. So n
// such taps count by the n origins that are furthest ahead.
func (s *survey) countUnclaimed(taps []string, listed map[uint64]bool) {
	var unclaimed []originID
	for id, o := range s.all {
		switch {
		case o.round == s.round:
		case id.file == "" && o.Clock.guess() != never:
			unclaimed = append(unclaimed, id)
		case listed[id.source]:
			s.forget(id)
		}
	}
	slices.SortFunc(unclaimed, func(a, b originID) int {
		return cmp.Or(cmp.Compare(s.passedBy(s.all[b].Clock), s.passedBy(s.all[a].Clock)), cmp.Compare(a.source, b.source))
	})
	for i := range taps {
		o := &origin{progress: progress{Clock: newTimeline()}}
		if i < len(unclaimed) {
			o = s.all[unclaimed[i]]
			s.excuse(o)
		}
		s.count(o, s.passedBy(o.Clock), strings.Join(taps, " or "), "")
	}
	for _, id := range unclaimed[min(len(unclaimed), unclaimedMax):] {
		s.forget(id)
	}
}

func (s *survey) forget(id originID) {
	delete(s.all, id)
	s.changed[id] = true
}

// newest returns the greatest time of any line, without those that may be mistakes. Here the wall clock can confirm a time too.
func (s *survey) newest(now int64) int64 {
	newest := never
	for _, o := range s.all {
		c := o.Clock
		newest = max(newest, c.Latest)
		if c.Ahead <= now+s.leap && (c.Latest == never || c.Ahead >= now-s.leap) {
			newest = max(newest, c.Ahead)
		}
	}
	return min(newest, s.credible)
}

// heldBy names the origin that is furthest behind.
func (s *survey) heldBy() string {
	if s.file != "" {
		return "file " + s.file + " of " + s.holder
	}
	return s.holder
}
