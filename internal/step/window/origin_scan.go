package window

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// maxUnloggedOrigins limits how many unlogged origins a windowed role tracks. An origin is a partition or a followed file
// from which lines arrive. It is unlogged if the Raft log does not list it, as with stdin, which needs no claim. For such
// a tap, each node and each concurrent "weir put" is a separate origin.
const maxUnloggedOrigins = 1024

// boundedSuffix follows the name of a bounded partition when the status says what holds back the watermark.
const boundedSuffix = ", until it is read to its end"

// originScan is one pass over all origins of a windowed role. The scan finds the slowest origin that is not idle, which
// determines the role's watermark. The role does one scan each time it tries to advance the watermark.
//
// Each origin has a Clock that tracks its event time. So that one wrong timestamp cannot close all windows, a first
// timestamp, or a forward jump of more than jumpThreshold, is unconfirmed until another line agrees with it. Clock.Latest
// is the greatest confirmed time, and Clock.Ahead is the unconfirmed one. A clock's estimate is Latest or, without one,
// Ahead.
//
// An origin's silence is how long it has sent no line. It is measured in activeTime, which advances only while the role
// can accept records.
type originScan struct {
	*originTracker
	latest, secondLatest int64 // the two greatest time estimates among all origins
	// arrivesInRuns is set if the pipeline runs repeatedly, each time up to the current end of its input. Silence then says
	// nothing about whether an origin is idle.
	arrivesInRuns bool
	latestThisRun int64 // the greatest time reached by an origin that has had lines in this run
	// maxPlausible caps the result of newestPlausibleTime. It is the greatest event time that the role's filter for wrong
	// timestamps (globalFilter) has accepted, or that an upstream windowed role has reported as its watermark.
	maxPlausible int64

	elapsed time.Duration // the growth of originTracker.activeTime since the last scan
	delay   transitDelay  // how long the lines of the partition that is being scanned take to arrive

	// The results of the scan follow. minTime is the event time of the slowest origin, or posInfinity if all origins
	// have ended or are idle.
	minTime          int64
	slowestPartition string        // the name of that origin's partition
	slowestFile      string        // the name of its file, if the origin is a file
	slowestIsSilent  bool          // no line has arrived from it
	numIdle          int           // the number of idle origins
	minSilence       time.Duration // the shortest silence among the idle origins
	maxIdleDelay     time.Duration // the longest time that the lines of an idle origin take to arrive
}

// scan examines all origins, and deletes those that no longer exist.
func (tr *originTracker) scan(in *Inputs, now time.Time, elapsed time.Duration) originScan {
	tr.scanCount++
	s := originScan{
		originTracker: tr, latest: negInfinity, secondLatest: negInfinity, minTime: posInfinity, minSilence: tr.activeTime,
		arrivesInRuns: in.arrivesInRuns(), latestThisRun: negInfinity,
		maxPlausible: tr.globalFilter.Latest, elapsed: elapsed,
	}
	for _, o := range tr.byID {
		estimate := o.Clock.estimate()
		s.secondLatest = max(s.secondLatest, min(s.latest, estimate))
		s.latest = max(s.latest, estimate)
		if o.seenThisRun {
			s.latestThisRun = max(s.latestThisRun, o.Clock.Latest)
		}
	}
	// With Ends, the input is bounded, and no window closes before its end.
	if in.Ends {
		s.limitWatermark(negInfinity, "the input"+boundedSuffix, "", false)
	}
	hasFileList := make(map[uint64]bool) // the sources whose file lists are up to date
	for i := range in.Partitions {
		p := &in.Partitions[i]
		// p.Legs is the route of the partition's lines through the graph to this role. Add up the delays along it.
		s.delay = tr.inFlight.totalDelay(p.Legs, now)
		o := s.resolveOrigin(p, "")
		// With KindWindowRows, the partition is the output of another windowed role.
		if p.Kind == KindWindowRows {
			s.maxPlausible = max(s.maxPlausible, o.Passed) // Passed is an event time that an origin is known to have reached; here, the upstream watermark
		}
		switch {
		case p.Done:
		case p.Kind == KindBounded:
			s.limitWatermark(negInfinity, p.Name+boundedSuffix, "", false)
		case p.Kind == KindWindowRows && !o.upstreamIdle:
			s.limitWatermark(o.Passed, p.Name, "", false)
		// KindWatched is a tap that watches a directory, and reads each batch of new files as a generation. Files of one
		// generation may overlap in event time, so the watermark normally waits at Passed, the time that the earlier generations
		// reached (next case). However, if the generation in the Raft log is neither of the last two that have sent records, Gen
		// and GenBefore, then all lines so far belong to earlier generations, and the time of the latest line can be used.
		case p.Kind == KindWatched && p.Gen != o.Gen && p.Gen != o.GenBefore:
			s.limitUnlessIdle(o, o.Clock.Latest, p.Name, "")
		case p.Kind == KindWindowRows, p.Kind == KindWatched:
			s.limitUnlessIdle(o, o.Passed, p.Name, "")
		// KindFollowed is a tap that follows growing files. The Raft log has a list of them, whose version is p.FileVersion.
		case p.Kind == KindFollowed && len(p.Files) > 0 && p.FileVersion >= o.FileVersion:
			hasFileList[p.Source] = true
			for _, name := range p.Files {
				file := s.resolveOrigin(p, name)
				s.limitUnlessIdle(file, s.reachedTime(file.Clock), p.Name, name)
			}
		case p.Kind == KindFollowed && p.FileVersion < o.FileVersion: // records already refer to a newer list of followed files than the log has
			s.limitWatermark(negInfinity, p.Name+", until its new list of files has come", "", false)
		default:
			s.limitUnlessIdle(o, s.reachedTime(o.Clock), p.Name, "")
		}
	}
	// The taps in Unclaimed need no claims, so their origins are the unlogged ones.
	s.delay = tr.inFlight.totalDelay(in.UnclaimedLegs, now)
	s.scanUnloggedOrigins(in.Unclaimed, hasFileList)
	return s
}

// resolveOrigin returns the origin of a partition, or of one of its files. Moving or editing a tap changes the source ID
// of its records. If the same input had reached a later time under an earlier ID, it returns a copy with that time.
func (s *originScan) resolveOrigin(p *Partition, file string) *origin {
	o := s.getOrCreate(originID{p.Source, file})
	o.lastScanNumber = s.scanCount
	s.discountBlockedTime(o)
	for _, source := range p.Formers { // the source IDs under which the same files were read before
		previous := s.byID[originID{source, file}]
		if previous == nil {
			continue
		}
		previous.lastScanNumber = s.scanCount
		merged := *o
		merged.lastSeen = max(o.lastSeen, previous.lastSeen)
		merged.seenThisRun = o.seenThisRun || previous.seenThisRun
		merged.Passed = max(o.Passed, previous.Clock.Latest)
		if s.reachedTime(previous.Clock) > s.reachedTime(o.Clock) {
			merged.Clock = previous.Clock
		}
		o = &merged
	}
	return o
}

// discountBlockedTime shortens the silence of an origin by the time during which its tap was under backpressure.
func (s *originScan) discountBlockedTime(o *origin) {
	if s.delay.blocked {
		o.lastSeen = min(o.lastSeen+s.elapsed, s.activeTime)
	}
}

// reachedTime returns the event time that a clock has reached. That is normally its confirmed time. If the clock has only
// an unconfirmed first time, that counts too, provided that it is at most jumpThreshold ahead of some other origin.
func (s *originScan) reachedTime(c originClock) int64 {
	if c.estimate() <= s.secondLatest+s.jumpThreshold {
		return c.estimate()
	}
	return c.Latest
}

// limitUnlessIdle keeps the watermark from passing the time that an origin has reached, unless the origin is idle.
//
// An origin is normally idle when it has been silent for the idle timeout and has no lines in flight. If the input comes
// in separate runs, it is idle when it has had no line in this run and another origin is more than the idle timeout
// ahead of it in event time.
func (s *originScan) limitUnlessIdle(o *origin, reached int64, partition, file string) {
	silence := s.activeTime - o.lastSeen - s.delay.transitTime
	switch {
	case s.idleTimeout > 0 && s.arrivesInRuns && !o.seenThisRun && reached+s.idleTimeout.Microseconds() < s.latestThisRun:
	case s.idleTimeout > 0 && !s.arrivesInRuns && silence >= s.idleTimeout && !s.delay.stillInFlight && !s.delay.blocked:
		s.numIdle++
		s.minSilence = min(s.minSilence, silence)
		s.maxIdleDelay = max(s.maxIdleDelay, s.delay.transitTime)
	default:
		s.limitWatermark(reached, partition, file, o.Clock.estimate() == negInfinity)
	}
}

// limitWatermark keeps the watermark from passing the time that an origin has reached. It records the origin as the
// slowest, if it is slower than all origins scanned so far.
func (s *originScan) limitWatermark(reached int64, partition, file string, silent bool) {
	if reached < s.minTime {
		s.minTime = reached
		s.slowestPartition = partition
		s.slowestFile = file
		s.slowestIsSilent = silent
	}
}

// scanUnloggedOrigins handles the origins that do not appear in the Raft log. taps names the taps that can have them.
// Each may have had many origins over time, of which only one is still live, and the role cannot tell which. For n such
// taps, the n origins that are furthest ahead are therefore taken to be the live ones.
//
// It also deletes the origins of files that are missing from an up-to-date file list.
func (s *originScan) scanUnloggedOrigins(taps []string, hasFileList map[uint64]bool) {
	var unlogged []originID
	for id, o := range s.byID {
		switch {
		case o.lastScanNumber == s.scanCount:
		case id.file == "" && o.Clock.estimate() != negInfinity:
			unlogged = append(unlogged, id)
		case hasFileList[id.source]:
			s.deleteOrigin(id)
		}
	}
	slices.SortFunc(unlogged, func(a, b originID) int {
		return cmp.Or(cmp.Compare(s.reachedTime(s.byID[b].Clock), s.reachedTime(s.byID[a].Clock)), cmp.Compare(a.source, b.source))
	})
	for i := range taps {
		o := &origin{originProgress: originProgress{Clock: newOriginClock()}}
		if i < len(unlogged) {
			o = s.byID[unlogged[i]]
			s.discountBlockedTime(o)
		}
		s.limitUnlessIdle(o, s.reachedTime(o.Clock), strings.Join(taps, " or "), "")
	}
	for _, id := range unlogged[min(len(unlogged), maxUnloggedOrigins):] {
		s.deleteOrigin(id)
	}
}

func (s *originScan) deleteOrigin(id originID) {
	delete(s.byID, id)
	s.dirty[id] = true
}

// newestPlausibleTime returns the greatest event time of any line, ignoring times that may be errors. now is the wall
// clock time. An unconfirmed jump counts if it is within jumpThreshold of now, and an unconfirmed first time unless it is
// further than that in the future.
func (s *originScan) newestPlausibleTime(now int64) int64 {
	newest := negInfinity
	for _, o := range s.byID {
		c := o.Clock
		newest = max(newest, c.Latest)
		// Ahead is a first time or a large jump that no other line has confirmed yet.
		if c.Ahead <= now+s.jumpThreshold && (c.Latest == negInfinity || c.Ahead >= now-s.jumpThreshold) {
			newest = max(newest, c.Ahead)
		}
	}
	return min(newest, s.maxPlausible)
}

// describeSlowest returns the name of the slowest origin, which the role's status shows as holding back the watermark.
func (s *originScan) describeSlowest() string {
	if s.slowestFile != "" {
		return "file " + s.slowestFile + " of " + s.slowestPartition
	}
	return s.slowestPartition
}
