package window

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"strconv"
	"strings"
	"time"

	"weir/internal/record/brokermsg"
	"weir/internal/step/eventclock"
	"weir/stream"
)

// An origin is a sequence of input lines that has its own watermark. A line is late if it lags too far behind the earlier
// lines of its own origin, so the decision does not depend on how fast other origins are read.
//
// An origin is usually a partition of a tap, and the Kind of that partition decides how its event time advances:
//
//   - KindBounded is finite input, in which no line is late.
//   - KindFollowed is a set of log files that grow concurrently. Each file is an origin of its own.
//   - KindWatched is a set of files that arrive complete. Each generation reads the files that are new.
//   - KindWindowRows is the output of an upstream window role, whose lines are the result rows of its windows.
//
// originID identifies an origin by the source ID of its partition and, for KindFollowed, by its file.
type originID struct {
	source uint64
	file   string
}

func (id originID) key() []byte {
	return append(binary.BigEndian.AppendUint64([]byte{prefixOrigin}, id.source), id.file...)
}

// origin is the state of one origin.
type origin struct {
	originProgress
	skewFilter   eventclock.SkewFilter // rejects implausible future times; stored along with originProgress
	lastSeen     time.Duration         // when its last record arrived, measured in originTracker.activeTime so that the role's own stalls do not count
	seenThisRun  bool                  // a record has arrived since the role started
	upstreamIdle bool                  // for KindWindowRows: all input of the upstream window is idle
	// The role regularly compares its origins with its current input partitions and files, which is called a scan.
	// lastScanNumber is the number of the last scan that found this origin (see originTracker.scanCount).
	lastScanNumber uint64
}

// originProgress is the fixed-size, stored state of an origin.
type originProgress struct {
	Clock originClock // tracks the greatest event time among all its lines
	// Passed is an event time that the origin is known to have reached. For KindWindowRows, it is the watermark that the
	// upstream window has reported. For KindWatched, it is the greatest event time of the earlier generations.
	Passed int64

	// FileVersion is for KindFollowed, whose tap numbers the successive lists of the files that it follows. It is the
	// number that the latest record carried.
	FileVersion uint64

	// The remaining fields are for KindWatched.
	Gen, GenBefore uint64      // the current and the previous generation
	File           uint32      // a checksum of the current file's name
	InFile         originClock // a separate clock for the lines of the current file
}

// originTracker tracks the event time and the idleness of all origins of a role.
type originTracker struct {
	// A forward jump in event time of more than jumpThreshold counts only when another line confirms it. allowedLateness is how
	// far a line may lag behind its origin without being late. Both are in microseconds.
	jumpThreshold, allowedLateness int64
	idleTimeout                    time.Duration // 0 means that origins never become idle
	usesWindowEnd                  bool          // a row from an upstream window has the end of that window as its event time, instead of the start

	byID  map[originID]*origin
	dirty map[originID]bool // origins modified since the last save
	// pendingUpdates holds watermarks of upstream windows, by source ID, until this node's Raft log lists their source. Only
	// the log says what Kind a source has.
	pendingUpdates map[uint64]watermarkUpdate
	activeTime     time.Duration // total time during which the role was able to accept records
	scanCount      uint64        // number of scans so far

	globalFilter globalSkewFilter // rejects implausible future times, considering the lines of all origins
	inFlight     inFlightTracker  // estimates how long records are in transit to this role
}

func (tr *originTracker) getOrCreate(id originID) *origin {
	o := tr.byID[id]
	if o == nil {
		o = &origin{originProgress: originProgress{Clock: newOriginClock(), InFile: newOriginClock(), Passed: negInfinity}, lastSeen: tr.activeTime}
		tr.byID[id] = o
	}
	return o
}

// markSeen records activity from an origin, and returns that origin.
func (tr *originTracker) markSeen(id originID) *origin {
	o := tr.getOrCreate(id)
	o.lastSeen = tr.activeTime
	o.seenThisRun = true
	tr.dirty[id] = true
	return o
}

// latenessCheck says, for the lines of one record, which event time they are compared with to decide whether they are
// late, and which clocks they advance.
type latenessCheck struct {
	clock          *originClock           // tracks the earlier lines; nil if those cannot make a line late
	secondaryClock *originClock           // is advanced, but not used for the check; may be nil
	skewFilter     *eventclock.SkewFilter // decides whether a time may advance the two clocks; nil accepts all
	originTime     int64                  // the event time to compare the lines with if clock is nil; negInfinity makes no line late
}

// beginRecord records the arrival of r, and returns the latenessCheck for its lines.
func (tr *originTracker) beginRecord(r *stream.Record, kind Kind) latenessCheck {
	source, gen := sourceOf(r)
	o := tr.markSeen(originID{source: source})
	switch kind {
	case KindBounded:
		return latenessCheck{secondaryClock: &o.Clock, skewFilter: &o.skewFilter, originTime: negInfinity}
	case KindWindowRows:
		o.upstreamIdle = false
		check := latenessCheck{secondaryClock: &o.Clock, originTime: negInfinity}
		if start, end, ok := parsePair(r.Header[brokermsg.HeaderWindow]); ok { // the bounds of the rows' window
			check.originTime = tr.minRowTime(watermarkUpdate{Start: start, End: end})
		}
		return check
	case KindFollowed:
		if version, err := strconv.ParseUint(r.Header[brokermsg.HeaderFiles], 10, 64); err == nil { // the version of the file list
			o.FileVersion = version
			o = tr.markSeen(originID{source, strings.Clone(r.Header[brokermsg.HeaderFile])}) // The header is valid only during this call.
		}
	case KindWatched:
		// Files of one generation may overlap in time, so Passed advances only when the next generation begins.
		if gen != o.Gen {
			o.Passed = o.Clock.Latest
			o.GenBefore = o.Gen
			o.Gen = gen
		}
		if file := crc32.ChecksumIEEE([]byte(r.Header[brokermsg.HeaderFile])); file != o.File {
			o.File = file
			o.InFile = newOriginClock()
		}
		return latenessCheck{clock: &o.InFile, secondaryClock: &o.Clock, skewFilter: &o.skewFilter}
	}
	return latenessCheck{clock: &o.Clock, skewFilter: &o.skewFilter}
}

// observe advances the clocks of check with the event time t of a line, after the line has been checked for lateness.
// futureCutoff is the wall-clock time plus a margin for clock skew. A later t lies in the future, and may be filtered out.
func (tr *originTracker) observe(check *latenessCheck, t, futureCutoff int64) {
	switch {
	case check.skewFilter != nil:
		tr.globalFilter.observe(t, futureCutoff, tr.jumpThreshold)
		if !check.skewFilter.Accept(t, futureCutoff) {
			return
		}
	case check.secondaryClock != nil: // The line is a row of an upstream window, which has already filtered future times.
		tr.globalFilter.observe(t, posInfinity, tr.jumpThreshold)
	}
	for _, c := range [...]*originClock{check.clock, check.secondaryClock} {
		if c != nil {
			c.observe(t, tr.jumpThreshold)
		}
	}
}

// minRowTime returns the earliest event time that an upstream window's rows can have after update.
func (tr *originTracker) minRowTime(update watermarkUpdate) int64 {
	if tr.usesWindowEnd {
		return update.End
	}
	return update.Start
}

// applyWatermarkUpdates applies the watermarks of upstream windows, which encodedUpdates holds by source ID. An upstream
// window attaches its watermark to its low-water mark. That mark advances only over acked rows, so all rows that were
// emitted before the watermark are already stored here. inputs lists the role's input partitions according to the Raft log.
func (tr *originTracker) applyWatermarkUpdates(encodedUpdates map[uint64][]byte, inputs *Inputs) {
	for source, encoded := range encodedUpdates {
		if update, ok := decodeWatermarkUpdate(encoded); ok {
			tr.pendingUpdates[source] = update
		}
	}
	// The last low-water mark of a run may arrive only after the run has ended. So also apply the copy of each watermark that
	// the Raft log stores, in the field Stamp.
	for i := range inputs.Partitions {
		if update, ok := decodeWatermarkUpdate(inputs.Partitions[i].Stamp); ok {
			o := tr.getOrCreate(originID{source: inputs.Partitions[i].Source})
			o.Passed = max(o.Passed, tr.minRowTime(update))
		}
	}
	for source, update := range tr.pendingUpdates {
		kind, known := inputs.kindOf(source)
		if kind == KindWindowRows {
			o := tr.markSeen(originID{source: source})
			o.Passed = max(o.Passed, tr.minRowTime(update))
			o.upstreamIdle = update.Idle
		}
		if known {
			delete(tr.pendingUpdates, source)
		}
	}
}

func (tr *originTracker) load(st Store) error {
	var decodeErr error
	err := st.Scan([]byte{prefixOrigin}, []byte{prefixOrigin + 1}, func(key, value []byte) bool {
		o := tr.getOrCreate(originID{binary.BigEndian.Uint64(key[1:]), string(key[prefixBytes:])})
		o.skewFilter, decodeErr = decodeWithSkewFilter(value, &o.originProgress)
		return decodeErr == nil
	})
	if decodeErr != nil {
		return fmt.Errorf("read the watermark of a partition: %w", decodeErr)
	}
	return err
}

func (tr *originTracker) save(st Store) {
	for id := range tr.dirty {
		if o := tr.byID[id]; o != nil {
			st.Set(id.key(), encodeWithSkewFilter(o.originProgress, &o.skewFilter))
		} else {
			st.Delete(id.key())
		}
	}
	clear(tr.dirty)
	tr.globalFilter.save(st)
}
