package window

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"strconv"
	"strings"
	"time"

	"weir/internal/brokermsg"
	"weir/internal/step/eventclock"
	"weir/stream"
)

// originID names a partition, or a file of a Followed one.
type originID struct {
	source uint64
	file   string
}

func (id originID) key() []byte {
	return append(binary.BigEndian.AppendUint64([]byte{keyOrigin}, id.source), id.file...)
}

// origin is a sequence of lines with a watermark of its own.
type origin struct {
	progress
	vote  eventclock.SkewFilter // It is stored too.
	heard time.Duration         // origins.awake at its last record
	fresh bool                  // A record has come since the role started.
	rests bool                  // Of Rows: all input of that role is idle.
	round uint64                // the last survey that knew it
}

// progress is what is stored of an origin.
type progress struct {
	Clock  timeline
	Passed int64 // Of Rows and Watched: the time that the origin has passed.

	FileVersion uint64 // Of Followed: the newest that a record had.

	// These are of Watched.
	Gen, GenBefore uint64
	File           uint32 // a checksum of the present file's name
	InFile         timeline
}

// origins has all origins of a role.
type origins struct {
	leap, late int64
	idle       time.Duration // 0: no origin is ever idle
	byEnd      bool          // The time of an upstream window's row is its end.

	all      map[originID]*origin
	changed  map[originID]bool  // since the last save
	promises map[uint64]promise // of sources whose claims this node does not know yet
	awake    time.Duration      // how long the role has been able to take records
	round    uint64             // counts the surveys

	agreement agreement
	flights   flights
}

func (os *origins) get(id originID) *origin {
	o := os.all[id]
	if o == nil {
		o = &origin{progress: progress{Clock: newTimeline(), InFile: newTimeline(), Passed: never}, heard: os.awake}
		os.all[id] = o
	}
	return o
}

// hear returns an origin from which something has come.
func (os *origins) hear(id originID) *origin {
	o := os.get(id)
	o.heard = os.awake
	o.fresh = true
	os.changed[id] = true
	return o
}

// judge decides for the lines of one record which time their origin has passed.
type judge struct {
	clock  *timeline              // of the earlier lines; nil: they do not matter
	also   *timeline              // It only notes the times; it may be nil.
	vote   *eventclock.SkewFilter // says whether the two may note a time; nil: they may
	passed int64                  // It applies if there is no clock.
}

// judgeOf notes that a record has come, and returns the judge of its lines.
func (os *origins) judgeOf(r *stream.Record, kind Kind) judge {
	source, gen := sourceOf(r)
	o := os.hear(originID{source: source})
	switch kind {
	case KindBounded:
		return judge{also: &o.Clock, vote: &o.vote, passed: never}
	case KindWindowRows:
		o.rests = false
		j := judge{also: &o.Clock, passed: never}
		if start, end, ok := parsePair(r.Header[brokermsg.HeaderWindow]); ok {
			j.passed = os.timeOf(promise{Start: start, End: end})
		}
		return j
	case KindFollowed:
		if version, err := strconv.ParseUint(r.Header[brokermsg.HeaderFiles], 10, 64); err == nil {
			o.FileVersion = version
			o = os.hear(originID{source, strings.Clone(r.Header[brokermsg.HeaderFile])}) // The header is lent.
		}
	case KindWatched:
		if gen != o.Gen {
			o.Passed = o.Clock.Latest
			o.GenBefore = o.Gen
			o.Gen = gen
		}
		if file := crc32.ChecksumIEEE([]byte(r.Header[brokermsg.HeaderFile])); file != o.File {
			o.File = file
			o.InFile = newTimeline()
		}
		return judge{clock: &o.InFile, also: &o.Clock, vote: &o.vote}
	}
	return judge{clock: &o.Clock, vote: &o.vote}
}

// note takes the time of a line that has been judged.
func (os *origins) note(j *judge, t, present int64) {
	switch {
	case j.vote != nil:
		os.agreement.note(t, present, os.leap)
		if !j.vote.Accept(t, present) {
			return
		}
	case j.also != nil: // It is a row, and the window upstream has had its own vote.
		os.agreement.note(t, always, os.leap)
	}
	for _, c := range [...]*timeline{j.clock, j.also} {
		if c != nil {
			c.note(t, os.leap)
		}
	}
}

// timeOf returns the least time that rows can have under a promise.
func (os *origins) timeOf(p promise) int64 {
	if os.byEnd {
		return p.End
	}
	return p.Start
}

// takeStamps takes the promises of other windows. They come with low-water marks, so all rows before them are stored here.
func (os *origins) takeStamps(stamps map[uint64][]byte, in *Inputs) {
	for source, stamp := range stamps {
		if p, ok := parsePromise(stamp); ok {
			os.promises[source] = p
		}
	}
	for i := range in.Partitions { // The last mark of a run may come after its end.
		if p, ok := parsePromise(in.Partitions[i].Stamp); ok {
			o := os.get(originID{source: in.Partitions[i].Source})
			o.Passed = max(o.Passed, os.timeOf(p))
		}
	}
	for source, p := range os.promises {
		kind, known := in.kindOf(source)
		if kind == KindWindowRows {
			o := os.hear(originID{source: source})
			o.Passed = max(o.Passed, os.timeOf(p))
			o.rests = p.Idle
		}
		if known {
			delete(os.promises, source)
		}
	}
}

func (os *origins) load(st Store) error {
	var damaged error
	err := st.Scan([]byte{keyOrigin}, []byte{keyOrigin + 1}, func(key, value []byte) bool {
		o := os.get(originID{binary.BigEndian.Uint64(key[1:]), string(key[prefixBytes:])})
		o.vote, damaged = decodeWithVote(value, &o.progress)
		return damaged == nil
	})
	if damaged != nil {
		return fmt.Errorf("read the watermark of a partition: %w", damaged)
	}
	return err
}

func (os *origins) save(st Store) {
	for id := range os.changed {
		if o := os.all[id]; o != nil {
			st.Set(id.key(), encodeWithVote(o.progress, &o.vote))
		} else {
			st.Delete(id.key())
		}
	}
	clear(os.changed)
	os.agreement.save(st)
}
