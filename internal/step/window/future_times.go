package window

// This file protects the watermark from timestamps that are far ahead of the wall clock. One such future time could
// otherwise close all windows, and make every later line late.
//
// The window step tracks event time separately for each origin of lines, which is a tap's partition or a followed file.
// Each origin has its own eventclock.SkewFilter, which accepts a future time only if most of that origin's recent lines
// are in the future too.
//
// That is not enough if all lines of an origin come from one device with a wrong clock. Once the other origins are idle,
// that origin alone would advance the watermark. The lines of all origins therefore also pass through one global
// filter, and the greatest time that it has accepted caps the watermark.

import (
	"encoding/binary"
	"fmt"

	"weir/internal/state/operator"
	"weir/internal/step/eventclock"
)

// globalSkewFilter is the filter over the lines of all origins, together with its results.
type globalSkewFilter struct {
	globalTimes
	filter eventclock.SkewFilter
	dirty  bool // modified since the last save
}

// globalTimes holds the results of a globalSkewFilter, and is the fixed-size part of its stored state.
type globalTimes struct {
	Latest int64 // the greatest event time that the filter has accepted
	// Pending is the greatest event time that the filter has rejected although it was only slightly in the future. It can
	// still close windows, once the wall clock has reached it.
	Pending int64
}

// observe passes the event time t of a line through the filter. Times after futureCutoff count as being in the future. A
// rejected time is kept in Pending if it exceeds futureCutoff by at most tolerance. Callers pass the largest forward jump
// in event time that the step believes without confirmation by a second line.
func (g *globalSkewFilter) observe(t, futureCutoff, tolerance int64) {
	g.dirty = true
	if g.filter.Accept(t, futureCutoff) {
		g.Latest = max(g.Latest, t)
	} else if t-tolerance <= futureCutoff {
		g.Pending = max(g.Pending, t)
	}
}

// load reads the stored state, whose key is the single byte prefixSkewFilter. Release 0.4.0 had no global filter, so its
// stores lack that key. That release accepted every time, so load then sets Latest to newest, the greatest time of any line.
func (g *globalSkewFilter) load(st Store, newest int64) error {
	value, found, err := st.Get([]byte{prefixSkewFilter})
	if !found {
		g.globalTimes = globalTimes{Latest: newest, Pending: negInfinity}
		return err
	}
	g.filter, err = decodeWithSkewFilter(value, &g.globalTimes)
	if err != nil {
		return fmt.Errorf("read the recent times: %w", err)
	}
	return nil
}

func (g *globalSkewFilter) save(st Store) {
	if g.dirty {
		st.Set([]byte{prefixSkewFilter}, encodeWithSkewFilter(g.globalTimes, &g.filter))
		g.dirty = false
	}
}

// encodeWithSkewFilter encodes a fixed-size struct followed by a filter. That is the stored form of both the global state
// (globalTimes) and the state of one origin (originProgress).
func encodeWithSkewFilter[T globalTimes | originProgress](fields T, filter *eventclock.SkewFilter) []byte {
	value, _ := binary.Append(nil, binary.BigEndian, fields) // cannot fail: the struct has a fixed size
	return filter.Append(value)
}

func decodeWithSkewFilter[T globalTimes | originProgress](value []byte, fields *T) (eventclock.SkewFilter, error) {
	n, err := binary.Decode(value, binary.BigEndian, fields)
	if err != nil {
		return eventclock.SkewFilter{}, err
	}
	filter, ok := eventclock.DecodeSkewFilter(value[n:])
	if !ok {
		return filter, operator.ErrDamaged
	}
	return filter, nil
}
