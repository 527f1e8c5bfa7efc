package runner

import (
	"fmt"
	"sync"
	"time"

	"weir/consensus"
	"weir/node/api"
	"weir/node/report"
	"weir/stream"
	"weir/stream/wire"
)

const (
	// trendSpan is how far back pace and growth look: from once to twice as far. What is older than trendMax says nothing of the present.
	trendSpan = 5 * time.Second
	trendMax  = 30 * time.Second
	// trendSteady is the least time in which a lag that rises without any ack counts as growing: acks may come in bursts.
	trendSteady = 2 * time.Second
	// paceEvery is how often the pace is worked out, which costs another call of the tap.
	paceEvery = 2 * time.Second
	// lagOld is how long a measurement may take before the last lag counts as old.
	lagOld = 2 * time.Second
	// A partition is far behind if its lag is more than it gets acked in farTime, and at least farLines lines, or farBytes.
	farTime  = 10 * time.Second
	farLines = 100
	farBytes = 16 << 10
)

// lagGauge keeps the lag of a partition, and how it changes. Any goroutine may call its methods, but only one at a time measure.
type lagGauge struct {
	mu    sync.Mutex
	acked ackMark          // the newest
	marks history[ackMark] // of the same generation

	last     reading // zero: there is none
	readings history[reading]
	began    time.Time // of the measurement that is under way; zero: none is
	err      error     // of the last measurement

	blocks report.Blocks // as of the last reading; zero: its input has no end, or it reads single entries from a server
}

// ackMark is how far a partition was acked at a time.
type ackMark struct {
	wire.LowWater
	at time.Time
}

// reading is a lag that was measured. Pace and growth are in its unit, for each second.
type reading struct {
	stream.Lag
	acked        wire.LowWater
	at, paced    time.Time
	pace, growth float64
	done         bool // all of the generation is acked
}

// history keeps an earlier value of a series. Once the series is long enough, it is from trendSpan to twice as old.
type history[T any] struct {
	older, newer T
	shifted      time.Time
}

// add takes the next value. With anew, it forgets the earlier ones.
func (h *history[T]) add(v T, now time.Time, anew bool) {
	switch {
	case anew:
		*h = history[T]{v, v, now}
	case now.Sub(h.shifted) >= trendSpan:
		*h = history[T]{h.newer, v, now}
	}
}

// note takes the progress of the partition's source.
func (g *lagGauge) note(m wire.LowWater) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.noteLocked(m)
}

// advance takes the progress that a source has made while a slow record holds back its low water.
func (g *lagGauge) advance(m wire.LowWater) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if m.Gen == g.acked.Gen && m.Next > g.acked.Next {
		g.noteLocked(m)
	}
}

func (g *lagGauge) noteLocked(m wire.LowWater) {
	now := time.Now()
	anew := m.Gen != g.acked.Gen || m.Claim != g.acked.Claim && g.acked.Claim != 0 || now.Sub(g.acked.at) > trendMax
	g.acked = ackMark{m, now}
	g.marks.add(g.acked, now, anew)
}

// forget drops the lag of a partition that another node measures.
func (g *lagGauge) forget() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.last, g.err = reading{}, nil
}

// measure makes a new reading under a claim. lagAfter asks the tap for the lag after a position.
func (g *lagGauge) measure(c consensus.Claim, lagAfter func(stream.Position) (stream.Lag, error)) (err error) {
	now := time.Now()
	g.mu.Lock()
	last, acked, mark := g.last, g.acked, g.marks.older
	g.began = now
	g.mu.Unlock()
	r := reading{acked: newest(c, acked.LowWater), at: now, done: c.Done}
	if c.Done && last.done && last.acked.Gen == c.Gen {
		r.Lag = last.Lag
	} else {
		r.Lag, err = lagAfter(positionOf(r.acked))
	}
	switch {
	case err != nil, c.Done, r.Behind == 0, mark.Gen != c.Gen, mark.Next >= r.acked.Next, now.Sub(acked.at) > trendMax:
	case now.Sub(last.paced) < paceEvery:
		r.pace, r.paced = last.pace, last.paced
	default: // Both lags are of the present input, so they differ by what was acked.
		if then, err := lagAfter(positionOf(mark.LowWater)); err == nil && now.After(mark.at) {
			r.pace, r.paced = float64(max(then.Behind-r.Behind, 0))/now.Sub(mark.at).Seconds(), now
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.began, g.err = (time.Time{}), err; err != nil {
		return err
	}
	g.readings.add(r, now, now.Sub(last.at) > trendMax)
	before := g.readings.older
	if span := now.Sub(before.at); span >= trendSteady || span > 0 && (r.pace == 0 || before.acked.Next != r.acked.Next) {
		r.growth = float64(r.Behind-before.Behind) / span.Seconds()
	}
	g.last = r
	return nil
}

// measureBlocks follows measure. It relates the lag to the lines that a source has read.
func (g *lagGauge) measureBlocks(source *stream.Source, lagAfter func(stream.Position) (stream.Lag, error)) {
	g.mu.Lock()
	last := g.last
	g.mu.Unlock()
	var blocks report.Blocks
	st := source.Stats()
	ofLines := st.Lines > st.Read || last.Unit == stream.LagBytes
	if last.Total > 0 && ofLines && st.Read > st.Acked {
		from, to, lines := source.Span()
		all, errFrom := lagAfter(from)
		unread, errTo := lagAfter(to)
		if errFrom == nil && errTo == nil {
			blocks = report.Blocks{InFlight: last.Behind - unread.Behind, Read: all.Behind - unread.Behind, Lines: lines}
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.blocks = blocks
}

func (g *lagGauge) lastBlocks() report.Blocks {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.blocks
}

// positionOf returns the position up to which all is acked. Before the first ack, a low water may have that of the first record.
func positionOf(m wire.LowWater) stream.Position {
	if m.Next == 0 {
		return nil
	}
	return m.Position
}

// lag returns the last lag, and why there is no newer one. st is what the node has read of the partition.
func (g *lagGauge) lag(st stream.SourceStats, done bool) (_ api.Lag, why string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	r, age := g.last, time.Since(g.last.at)
	switch {
	case done:
		return api.Lag{Unit: string(r.Unit), Total: r.Total}, ""
	case g.err != nil:
		why = fmt.Sprintf("%.300s", g.err.Error())
	case !g.began.IsZero() && (time.Since(g.began) > lagOld || age > lagRestMax+lagOld):
		why = report.Measuring
	}
	if r.Unit == "" {
		return api.Lag{}, why
	}
	least := int64(farLines)
	if r.Unit == stream.LagBytes {
		if least = farBytes; st.Lines > 0 {
			least = min(least, int64(farLines*st.Bytes/st.Lines))
		}
	}
	return report.Estimate(api.Lag{
		Unit: string(r.Unit), Behind: r.Behind, Total: r.Total, Files: r.Files, AckedPerSecond: r.pace, GrowthPerSecond: r.growth,
		Far: r.Behind >= least && float64(r.Behind) > r.pace*farTime.Seconds(), AgeSeconds: age.Seconds(), Old: why != "",
	}), why
}

// inFlight reports whether the records in flight account for the last lag of an input without an end, as they do while a sink fills an
// object. Their size is an estimate from the mean of all records, so the lag may be twice as large.
func (g *lagGauge) inFlight(st stream.SourceStats) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	r, records, read := g.last, st.Read-min(st.Acked, st.Read), max(st.Lines, st.Read)
	if g.acked.Gen == r.acked.Gen && g.acked.Next > r.acked.Next { // These were acked after the measurement.
		records += g.acked.Next - r.acked.Next
	}
	if r.Unit == stream.LagBytes {
		read = st.Bytes
	}
	return r.Total == 0 && float64(r.Behind) <= 2*float64(records)*float64(read)/float64(max(st.Read, 1))
}
