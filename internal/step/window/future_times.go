package window

// This file protects the watermark from timestamps in the future. Lines come from origins, each of which is a partition
// or a followed file. Each origin has its own eventclock.SkewFilter, which accepts a future time only if most of that
// origin's recent lines are in the future too.
//
// That is not enough if all lines of an origin come from one device with a wrong clock. Once the other origins are idle,
// that origin alone would advance the watermark. The lines of all origins therefore also pass through one global
// filter, whose result caps the watermark.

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

// globalTimes is the fixed-size part of a globalSkewFilter's stored state.
type globalTimes struct {
	Latest  int64 // the greatest accepted time
	Pending int64 // the greatest rejected time that is near enough to take effect once the wall clock reaches it
}

// observe records the event time t of a line. Times after futureCutoff are in the future. jumpThreshold is the largest
// forward jump in event time that needs no confirmation by another line. If a rejected time is at most that far beyond
// futureCutoff, it is kept in Pending, and can close windows once the wall clock reaches it.
func (g *globalSkewFilter) observe(t, futureCutoff, jumpThreshold int64) {
	g.dirty = true
	if g.filter.Accept(t, futureCutoff) {
		g.Latest = max(g.Latest, t)
	} else if t-jumpThreshold <= futureCutoff {
		g.Pending = max(g.Pending, t)
	}
}

// load reads the stored state. Release 0.4.0 stored none and accepted all times, so in that case Latest is set to
// newest, the greatest time of any line.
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
