package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"weir/internal/badinput"
	"weir/internal/base/jsonl"
	"weir/internal/base/wait"
	"weir/internal/brokermsg"
	"weir/internal/connector/text"
	"weir/stream"
)

const (
	// gapMax is the longest run of offsets without records that a reader counts through, in about a tenth of a second. After a longer
	// one it begins a new generation.
	gapMax = 1 << 20
	// endless is the end of a partition that has none.
	endless = math.MaxInt64
	// absentEvery is how often a reader looks for a partition that the topic has no longer.
	absentEvery = 5 * time.Second
	// refetchesMax is how often a damaged batch is fetched again before it is given up. It may have been damaged on its way.
	refetchesMax = 2
)

// reader reads a partition. Its first number stands for the place where it begins, and each further one for an offset, with or without a
// record. So a record has the same number in each reading, whatever was removed before it. Blocks are numbered otherwise: see blocks.go.
type reader struct {
	tap       *Tap
	session   *session
	partition int32

	at      mark      // after the last number
	placed  bool      // at is known
	pinned  bool      // the first number was given
	resumed bool      // an earlier reader began the generation
	end     int64     // no record from this offset on is read
	topic   *metadata // nil until the reader has begun

	want    *want // in flight; nil: none
	batches batches
	records []*kgo.Record // of the present batch, from at on
	through int64         // the offset up to which records has all

	streak    streak
	refetches int // of the batch at the present offset

	position []byte
	body     []byte // of a block
	messages []byte // the header brokermsg.HeaderMessages
	header   map[string]string
	warned   bool // of a record that was trimmed

	left chan struct{} // a flag: the last mark of the generation is acked
}

// Next returns the record of the next offset, or stream.ErrGap.
func (r *reader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	for {
		next := r.through
		if len(r.records) > 0 {
			next = r.records[0].Offset
		}
		var err error
		switch {
		case r.at.last:
			r.letGo()
			return stream.Out{}, nil, r.awaitAcks(ctx)
		case !r.pinned && r.placed && r.at.offset >= 0:
			r.pinned = true
			return r.gap()
		case r.topic == nil:
			err = r.begin(ctx)
		case r.at.offset >= r.end:
			r.letGo()
			return stream.Out{}, nil, io.EOF
		case r.at.cut > 0 && r.through > r.at.offset && r.batches.size > 0:
			return r.block(ctx)
		case min(next, r.end)-r.at.offset > gapMax, r.at.cut > 0 && next > r.at.offset:
			r.at.offset, r.at.last = min(next, r.end), true
		case next > r.at.offset:
			r.at.offset++
			return r.gap()
		case len(r.records) > 0:
			return r.take(ctx)
		case len(r.batches.rest) > 0 && r.at.cut > 0 && r.resumed && !intact(r.batches.rest, r.at.offset):
			r.at.last = true
		case len(r.batches.rest) > 0:
			err = r.decode(ctx)
		default:
			err = r.fill(ctx)
		}
		if err != nil {
			return stream.Out{}, nil, err
		}
		if r.at.last {
			return r.gap()
		}
	}
}

func (r *reader) gap() (stream.Out, stream.Position, error) {
	r.position = r.at.append(r.position[:0])
	return stream.Out{}, r.position, stream.ErrGap
}

// take returns the next record of the batch.
func (r *reader) take(ctx context.Context) (stream.Out, stream.Position, error) {
	if err := r.streak.next(ctx, r.tap.emitting); err != nil {
		return stream.Out{}, nil, err
	}
	out, bad := r.convert(r.records[0])
	if bad != nil {
		if err := r.setAside(ctx, bad); err != nil {
			return out, nil, err
		}
	}
	r.records = r.records[1:]
	r.at.offset++
	if bad != nil {
		return r.gap()
	}
	r.position = r.at.append(r.position[:0])
	if r.tap.cfg.SkipBlank && jsonl.IsBlank(out.Body) && !(r.tap.cfg.Tombstones && brokermsg.IsTombstone(out.Body, out.Header)) {
		return stream.Out{}, r.position, stream.ErrGone
	}
	return out, r.position, nil
}

// setAside accounts for what cannot be read at the present offset. If the tap has an end, it returns the error that stops the run instead.
func (r *reader) setAside(ctx context.Context, why error) error {
	why = fmt.Errorf("%s, partition %d, offset %d: %w", r.tap.name, r.partition, r.at.offset, why)
	if r.tap.cfg.UntilEnd {
		return text.BadDataErrorf("%v", why)
	}
	badinput.Report(ctx, why)
	return nil
}

// decode reads the next batch. If it is damaged, decode discards what was fetched, so that it is fetched again.
func (r *reader) decode(ctx context.Context) (err error) {
	batch := r.batches.rest
	_, after := firstBatch(batch)
	r.records, r.through, err = r.batches.next(r.at.offset, r.session.decompressor)
	switch {
	case errors.Is(err, kgo.ErrMaxDecompress):
		err = fmt.Errorf("its batch has more than %d bytes", batchBytesMax)
	case err != nil && r.refetches < refetchesMax:
		r.refetches++
		r.batches.rest = nil
		return wait.Sleep(ctx, retryMin)
	}
	if after > r.at.offset {
		r.refetches = 0
		r.at.epoch = epochOf(batch)
	}
	if r.tap.older.Load() {
		r.at.epoch = 0
	}
	if err != nil {
		r.through = after
		return r.setAside(ctx, err)
	}
	return nil
}

// begin finds the place of the first number, if that is yet to be given. Else it finds the end, and checks the position.
func (r *reader) begin(ctx context.Context) error {
	defer stream.Starved(ctx)()
	since := time.Now().Add(-time.Second) // readers that are opened together share one answer
	return r.tap.insist(ctx, r.partition, func() error {
		topic, err := r.describe(ctx, since)
		if err == nil && r.placed && !r.at.of(topic) { // the answer may be older than the position
			topic, err = r.describe(ctx, time.Now())
		}
		if since = time.Now(); err != nil || int(r.partition) >= len(topic.leaders) {
			return err
		}
		if !r.pinned {
			return r.place(ctx, topic)
		}
		if same, err := r.adopt(ctx, topic); !same || !r.tap.cfg.UntilEnd {
			return err
		}
		if r.end, err = r.session.offset(ctx, r.partition, offsetEnd); err != nil {
			return err
		}
		r.tap.mu.Lock()
		r.tap.ends[r.partition] = r.end
		r.tap.mu.Unlock()
		if r.at.offset > r.end {
			return r.outOfRange(ctx)
		}
		return nil
	})
}

// place finds the offset at which a generation begins.
func (r *reader) place(ctx context.Context, topic *metadata) (err error) {
	at := mark{cut: r.at.cut, width: r.at.width, id: topic.id()}
	if r.placed {
		at.offset, err = r.session.offset(ctx, r.partition, offsetStart)
	} else {
		at, err = r.session.beginning(ctx, r.partition, topic)
	}
	if err == nil {
		r.at, r.placed = at, true
	}
	return err
}

// describe returns metadata that has the partition. If the topic was made anew with fewer partitions, it waits; with UntilEnd it ends the
// reader instead.
func (r *reader) describe(ctx context.Context, since time.Time) (*metadata, error) {
	for first := true; ; first = false {
		now := time.Now()
		topic, err := r.session.metadata(ctx, since)
		switch {
		case err != nil || int(r.partition) < len(topic.leaders):
			return topic, err
		case !first && r.tap.cfg.UntilEnd:
			r.topic, r.end = topic, math.MinInt64
			return topic, nil
		case !first:
			r.tap.trouble(r.partition, nil)
			if err := wait.Sleep(ctx, absentEvery); err != nil {
				return nil, err
			}
		}
		since = now
	}
}

// sameTopic reports whether the topic is the one that was read. If it is not, the generation ends.
func (r *reader) sameTopic() bool {
	if r.at.of(r.topic) {
		r.at.id = cmp.Or(r.at.id, r.topic.id())
		return true
	}
	r.tap.cfg.Log.Warn("the topic was deleted and created again: it is read from its start", "topic", r.tap.topic, "partition", r.partition)
	r.at.rewind(offsetStart)
	return false
}

// fill waits for more batches, and asks for those after them. It may also find a gap, or end the generation.
func (r *reader) fill(ctx context.Context) error {
	defer stream.Starved(ctx)()
	r.streak.end(r.tap.emitting)
	r.session.free(r.batches.size)
	r.batches.reset(fetched{})
	r.records = nil
	var failed time.Time
	return r.tap.insist(ctx, r.partition, func() (err error) {
		defer func() { failed = time.Now() }()
		if !failed.IsZero() {
			topic, err := r.describe(ctx, failed)
			if err != nil || r.at.offset >= r.end {
				return err
			}
			if same, err := r.adopt(ctx, topic); !same {
				return err
			}
		}
		f, err := r.await(ctx, !failed.IsZero())
		switch {
		case errors.Is(err, kerr.OffsetOutOfRange):
			return r.outOfRange(ctx)
		case err != nil:
			return err
		case len(f.batches) > 0 && f.next <= r.at.offset:
			r.session.free(len(f.batches))
			return errUnanswered
		}
		if r.batches.reset(f); len(f.batches) > 0 && f.next < r.end {
			r.want = r.session.post(r.topic, r.partition, f.next, false)
		}
		return nil
	})
}

// await returns the answer for the offset that the reader is at. While it has none, the reader keeps no memory for records.
func (r *reader) await(ctx context.Context, eager bool) (fetched, error) {
	if r.want != nil && r.want.offset != r.at.offset {
		r.session.drop(r.want)
		r.want = nil
	}
	if r.want == nil {
		r.want = r.session.post(r.topic, r.partition, r.at.offset, eager)
	}
	for idle := time.After(pollMax); ; {
		select {
		case f := <-r.want.answer:
			r.want = nil
			return f, f.err
		case <-idle:
			r.batches.spare = nil
		case <-ctx.Done():
			return fetched{}, context.Cause(ctx)
		}
	}
}

// outOfRange goes on where the partition lacks the reader's offset. It asks the brokers anew, since what they said may be old.
func (r *reader) outOfRange(ctx context.Context) error {
	topic, err := r.describe(ctx, time.Now())
	if err != nil || int(r.partition) >= len(topic.leaders) {
		return err
	}
	if same, err := r.adopt(ctx, topic); !same {
		return err
	}
	start, err := r.session.offset(ctx, r.partition, offsetStart)
	if err != nil {
		return err
	}
	if r.at.offset < start {
		r.tap.cfg.Log.Warn("retention has removed records before they were read", "topic", r.tap.topic, "partition", r.partition,
			"offsets", start-r.at.offset, "from", r.at.offset, "goes_on_at", start)
		r.through = start
		r.at.epoch = 0
		return nil
	}
	end, err := r.session.offset(ctx, r.partition, offsetHigh)
	switch {
	case err != nil:
		return err
	case r.at.offset > end:
		r.tap.cfg.Log.Warn("the partition ends before its position, so it was truncated or created again: it is read from its start",
			"topic", r.tap.topic, "partition", r.partition, "position", r.at.offset, "end", end)
		r.at.rewind(offsetStart)
	case r.at.offset < r.end:
		return kerr.OffsetOutOfRange
	}
	return nil
}

// awaitAcks returns the reset that ends the generation, once all its records are acked. So none of them comes again.
func (r *reader) awaitAcks(ctx context.Context) error {
	return cmp.Or(wait.For(ctx, r.left), resetAt(r.at.offset))
}

// Done has nothing to do: Acked is told what counts.
func (r *reader) Done(stream.Position, error) {}

// Acked implements stream.AckedReader.
func (r *reader) Acked(at stream.Position) {
	if m, ok := parseMark(at); ok {
		if r.session.acked(r.partition, m); m.last {
			wait.Notify(r.left)
		}
	}
}

// Browse lets the generation end without acks.
func (r *reader) Browse() { wait.Notify(r.left) }

// Ledger implements stream.LedgerReader.
func (r *reader) Ledger(ctx context.Context, at stream.Position, _ bool) ([]byte, error) {
	return r.tap.Ledger(ctx, "", nil, at)
}

// letGo frees all that was fetched. A reader that has ended must not keep the others from fetching: its acks may wait for their records.
func (r *reader) letGo() {
	r.streak.end(r.tap.emitting)
	if r.want != nil {
		r.session.drop(r.want)
	}
	r.session.free(r.batches.size)
	r.want, r.batches, r.records, r.body = nil, batches{}, nil, nil
}

// Close commits what is acked.
func (r *reader) Close() error {
	r.letGo()
	r.session.leave(r.partition)
	r.tap.release()
	return nil
}
