package kafka

import (
	"cmp"
	"context"
	"time"

	"weir/stream"
)

// boundsFor is how long one answer of the brokers serves the lag of all partitions.
const boundsFor = 500 * time.Millisecond

// bounds is where the partitions of a topic start and end.
type bounds struct {
	topic        *metadata
	starts, ends map[int32]int64
	err          error // why a partition is missing in them
	at           time.Time
}

// Lag implements stream.LagTap. It counts offsets, as Kafka's tools do, so gaps count too.
func (t *Tap) Lag(ctx context.Context, partition string, acked stream.Position) (stream.Lag, error) {
	lag := stream.Lag{Unit: stream.LagOffsets}
	n, err := t.number(partition)
	if err != nil {
		return lag, err
	}
	b := t.boundsNow(ctx)
	start, hasStart := b.starts[n]
	end, hasEnd := b.ends[n]
	switch {
	case b.topic != nil && int(n) >= len(b.topic.leaders):
		return lag, nil
	case !hasStart || !hasEnd:
		return lag, t.judge(b.err)
	}
	at, ok := parseMark(acked)
	if !ok {
		if err := t.with(func(s *session) (err error) { at, err = s.beginning(ctx, n, b.topic); return err }); err != nil {
			return lag, t.judge(err)
		}
	}
	if !at.of(b.topic) {
		at.offset = start
	}
	if t.cfg.UntilEnd {
		t.mu.Lock()
		if opened, ok := t.ends[n]; ok {
			end = opened
		}
		t.mu.Unlock()
		lag.Total = max(end-start, 0)
	}
	lag.Behind = max(end-max(at.offset, start), 0)
	return lag, nil
}

// boundsNow returns bounds that are at most boundsFor old.
func (t *Tap) boundsNow(ctx context.Context) *bounds {
	t.mu.Lock()
	b := t.bounds
	t.mu.Unlock()
	if b != nil && time.Since(b.at) < boundsFor {
		return b
	}
	b = new(bounds)
	b.err = t.with(func(s *session) (err error) {
		if b.topic, err = s.metadata(ctx, time.Now().Add(-boundsFor)); err != nil {
			return err
		}
		all := make([]int32, len(b.topic.leaders))
		for i := range all {
			all[i] = int32(i)
		}
		var startErr error
		b.starts, startErr = listOffsets(ctx, s.client, t.topic, offsetStart, all...)
		b.ends, err = listOffsets(ctx, s.client, t.topic, offsetEnd, all...)
		return cmp.Or(err, startErr)
	})
	b.at = time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.bounds = b
	return b
}
