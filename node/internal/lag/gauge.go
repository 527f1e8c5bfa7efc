package lag

import (
	"fmt"
	"sync"
	"time"

	"weir/consensus/state"
	"weir/node/api"
	"weir/node/internal/checkpoint"
	"weir/node/internal/report"
	"weir/stream"
	"weir/stream/send"
	"weir/stream/wire"
)

const (
	// A partition's lag is the input that is not acked yet. The ack rate is how fast input gets acked, and the growth rate is
	// how fast the lag changes. Both are computed over one to two times trendWindow. Samples older than maxTrendAge say
	// nothing about the present, and are discarded.
	trendWindow = 5 * time.Second
	maxTrendAge = 30 * time.Second
	// Acks may come in bursts, and the lag rises between two bursts even if the pipeline keeps up. So if no ack has arrived
	// between two samples, they must be minGrowthWindow apart to give a growth rate.
	minGrowthWindow = 2 * time.Second
	// ackRateInterval is how often the ack rate is recomputed, which costs an extra call to the tap.
	ackRateInterval = 2 * time.Second
	// slowMeasurementDelay is how long a measurement may run before the previous result is reported as old.
	slowMeasurementDelay = 2 * time.Second
	// A partition is far behind if its lag exceeds what gets acked in farBehindDuration, and is at least farBehindLines
	// lines or farBehindBytes bytes.
	farBehindDuration = 10 * time.Second
	farBehindLines    = 100
	farBehindBytes    = 16 << 10
)

// Gauge tracks the lag of one partition, and how fast it changes. Status reports use it to show how far the tap is
// behind and to estimate the remaining time. Its methods may be called concurrently, except that only one call of measure
// may run at a time.
type Gauge struct {
	mu       sync.Mutex       // protects all fields
	acked    ackSample        // the newest
	ackTrend trend[ackSample] // earlier samples of the same generation

	last           lagSample // zero if there is none
	lagTrend       trend[lagSample]
	measuringSince time.Time // zero unless a measurement is running
	err            error     // from the last measurement

	// blocks holds the figures with which a status report converts the lag into lines. MeasureBlocks sets it. It is zero if
	// the input is unbounded.
	blocks report.Blocks
}

// ackSample is the low-water mark of a partition at some time. All records below the mark are acked.
type ackSample struct {
	wire.LowWater // Next is the first sequence number that may be unacked, and Gen its generation
	takenAt       time.Time
}

// lagSample is one measurement of the lag. ackRate and growthRate are in the lag's unit per second.
type lagSample struct {
	stream.Lag
	acked               wire.LowWater
	takenAt, ackRateAt  time.Time
	ackRate, growthRate float64
	done                bool // the partition has been read to its end, and all of it is acked
}

// trend retains an earlier value of a series, from which to compute a rate. Once the series is long enough, older is
// between one and two times trendWindow old.
type trend[T any] struct {
	older, newer T
	shiftedAt    time.Time
}

// add records the next value. If reset is true, it discards the earlier ones.
func (tr *trend[T]) add(v T, now time.Time, reset bool) {
	switch {
	case reset:
		*tr = trend[T]{v, v, now}
	case now.Sub(tr.shiftedAt) >= trendWindow:
		*tr = trend[T]{tr.newer, v, now}
	}
}

// RecordAck records the partition's current low-water mark.
func (g *Gauge) RecordAck(mark wire.LowWater) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.recordAckLocked(mark)
}

// AdvanceAck is like RecordAck, but ignores a mark that is not ahead of the last one in the same generation. One slow
// record holds back the true low-water mark, and would hide all progress. The caller therefore passes the mark that the
// partition would have reached if its acks had arrived in order.
func (g *Gauge) AdvanceAck(mark wire.LowWater) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if mark.Gen == g.acked.Gen && mark.Next > g.acked.Next {
		g.recordAckLocked(mark)
	}
}

func (g *Gauge) recordAckLocked(mark wire.LowWater) {
	now := time.Now()
	reset := mark.Gen != g.acked.Gen || mark.Claim != g.acked.Claim && g.acked.Claim != 0 || now.Sub(g.acked.takenAt) > maxTrendAge
	g.acked = ackSample{mark, now}
	g.ackTrend.add(g.acked, now, reset)
}

// ClearLag discards the last result, because another node measures the partition.
func (g *Gauge) ClearLag() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.last, g.err = lagSample{}, nil
}

// Measure takes a new sample for the partition with claim c. lagAfter queries the tap for the lag after a position.
func (g *Gauge) Measure(c state.Claim, lagAfter func(stream.Position) (stream.Lag, error)) (err error) {
	now := time.Now()
	g.mu.Lock()
	last, acked, oldAck := g.last, g.acked, g.ackTrend.older
	g.measuringSince = now
	g.mu.Unlock()
	// Measure from the claim's checkpoint or from the last recorded mark, whichever is further ahead.
	cur := lagSample{acked: checkpoint.Newest(c, acked.LowWater), takenAt: now, done: c.Done}
	if c.Done && last.done && last.acked.Gen == c.Gen {
		cur.Lag = last.Lag
	} else {
		cur.Lag, err = lagAfter(ackedPosition(cur.acked))
	}
	switch {
	// Behind is the lag itself. There is no ack rate without a lag, or without recent acks in this generation.
	case err != nil, c.Done, cur.Behind == 0, oldAck.Gen != c.Gen, oldAck.Next >= cur.acked.Next, now.Sub(acked.takenAt) > maxTrendAge:
	case now.Sub(last.ackRateAt) < ackRateInterval:
		cur.ackRate, cur.ackRateAt = last.ackRate, last.ackRateAt
	// Query the lag after an older mark too. Both queries see the input at its present size, so their difference is the amount
	// that was acked between the two marks.
	default:
		if oldLag, err := lagAfter(ackedPosition(oldAck.LowWater)); err == nil && now.After(oldAck.takenAt) {
			cur.ackRate, cur.ackRateAt = float64(max(oldLag.Behind-cur.Behind, 0))/now.Sub(oldAck.takenAt).Seconds(), now
		}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.measuringSince, g.err = (time.Time{}), err; err != nil {
		return err
	}
	g.lagTrend.add(cur, now, now.Sub(last.takenAt) > maxTrendAge)
	before := g.lagTrend.older
	if span := now.Sub(before.takenAt); span >= minGrowthWindow || span > 0 && (cur.ackRate == 0 || before.acked.Next != cur.acked.Next) {
		cur.growthRate = float64(cur.Behind-before.Behind) / span.Seconds()
	}
	g.last = cur
	return nil
}

// MeasureBlocks records how much input is in flight and how much was read, in the lag's unit, and how many lines were
// read. Status can then convert the lag to lines. It must be called after measure.
func (g *Gauge) MeasureBlocks(source *send.Source, lagAfter func(stream.Position) (stream.Lag, error)) {
	g.mu.Lock()
	last := g.last
	g.mu.Unlock()
	var blocks report.Blocks
	// st.Read and st.Acked count records, and st.Lines the lines in the records that were read.
	st := source.Stats()
	readsBlocks := st.Lines > st.Read || last.Unit == stream.LagBytes
	switch {
	case last.Total == 0: // Total is the size of the input, or 0 if it is unbounded.
	case !readsBlocks: // Each record is one unit, such as a row, so the tap's server need not be queried.
		blocks = report.Blocks{InFlight: int64(st.Read - min(st.Acked, st.Read)), Read: int64(st.Read), Lines: st.Lines}
	case st.Read > st.Acked:
		from, to, lines := source.Span() // where the source started, where it is now, and the lines between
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

// LastBlocks returns what MeasureBlocks has last recorded.
func (g *Gauge) LastBlocks() report.Blocks {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.blocks
}

// ackedPosition returns the position up to which everything is acked, or nil before the first ack. Until that ack,
// mark.Position must not be used: it may already be set, but then refers to the first record, which is still unacked.
func ackedPosition(mark wire.LowWater) stream.Position {
	if mark.Next == 0 {
		return nil
	}
	return mark.Position
}

// Status returns the last lag, and the reason if no newer one is available. st is what this node has read of the
// partition.
func (g *Gauge) Status(st send.SourceStats, done bool) (_ api.Lag, staleReason string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	cur, age := g.last, time.Since(g.last.takenAt)
	switch {
	case done:
		return api.Lag{Unit: string(cur.Unit), Total: cur.Total}, ""
	case g.err != nil:
		staleReason = fmt.Sprintf("%.300s", g.err.Error())
	// A measurement is running. The last result is stale if this one is slow, or if the result is older than the longest
	// pause between two measurements (maxLagInterval) can explain.
	case !g.measuringSince.IsZero() && (time.Since(g.measuringSince) > slowMeasurementDelay || age > maxLagInterval+slowMeasurementDelay):
		staleReason = report.Measuring
	}
	if cur.Unit == "" {
		return api.Lag{}, staleReason
	}
	threshold := int64(farBehindLines)
	if cur.Unit == stream.LagBytes {
		if threshold = farBehindBytes; st.Lines > 0 {
			threshold = min(threshold, int64(farBehindLines*st.Bytes/st.Lines))
		}
	}
	// Far means that the partition is far behind, and Old that the measurement is stale. Estimate adds the time to catch up.
	return report.Estimate(api.Lag{
		Unit: string(cur.Unit), Behind: cur.Behind, Total: cur.Total, Files: cur.Files, AckedPerSecond: cur.ackRate, GrowthPerSecond: cur.growthRate,
		Far: cur.Behind >= threshold && float64(cur.Behind) > cur.ackRate*farBehindDuration.Seconds(), AgeSeconds: age.Seconds(), Old: staleReason != "",
	}), staleReason
}

// IsLagInFlight reports whether the lag of an unbounded input consists only of records that are already in flight. That
// is normal while a sink delays its acks, for example to fill an S3 object. The size of those records is estimated from
// the mean of all records, so a lag of up to twice the estimate counts.
func (g *Gauge) IsLagInFlight(st send.SourceStats) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	cur, inFlight, amountRead := g.last, st.Read-min(st.Acked, st.Read), max(st.Lines, st.Read)
	if g.acked.Gen == cur.acked.Gen && g.acked.Next > cur.acked.Next { // Some records were acked after the measurement.
		inFlight += g.acked.Next - cur.acked.Next
	}
	if cur.Unit == stream.LagBytes {
		amountRead = st.Bytes
	}
	return cur.Total == 0 && float64(cur.Behind) <= 2*float64(inFlight)*float64(amountRead)/float64(max(st.Read, 1))
}
