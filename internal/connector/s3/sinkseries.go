package s3

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"weir/internal/connector/file/write"
	"weir/internal/connector/fileseries"
	"weir/stream"
)

const (
	// objectSizeDefault is a size that query engines read well.
	objectSizeDefault = 128 << 20
	// objectEveryDefault keeps acks from waiting long, and a trickle at 1,440 objects a day.
	objectEveryDefault = time.Minute
	// metaToken is the metadata by which a sink knows its own object, if the answer to the PUT was lost.
	metaToken = "Weir-Token"
)

// objectSeries is a stream.BufferedSink that fills objects in memory, and stores each under the next free number.
//
//	Write ──> text ──pack──> open ──full──> closed ──Flush──> the bucket
//
// Places in the sink's input are counted in bytes of text since its start.
type objectSeries struct {
	bucket Bucket
	names  fileseries.Series
	format write.Format
	seen   objectsSeen

	text   []byte     // is in no object yet
	taken  int64      // the place after text
	open   sinkObject // has room for more
	closed []*sinkObject
	writes []objectWrite // that are not wholly stored
	begins time.Time     // when the first of these came

	listed bool  // last is known
	last   int64 // the highest number that is known to be taken
}

// sinkObject is one that is not known to be stored.
type sinkObject struct {
	body  [][]byte
	size  int64
	end   int64 // the place after its text
	token string
	key   string // The store may have it under this key; "": it has it under none.
}

// add appends a copy of a piece.
func (o *sinkObject) add(piece []byte) {
	o.body = append(o.body, slices.Clone(piece))
	o.size += int64(len(piece))
}

// objectWrite is where a Write ends, and what the sink has seen by then.
type objectWrite struct {
	end  int64
	seen stream.Seen
}

func newObjectSeries(bucket Bucket, key string, cfg SinkConfig) *objectSeries {
	return &objectSeries{
		bucket: bucket, seen: newObjectsSeen(cfg.Role),
		names:  fileseries.Series{Name: key, Size: cmp.Or(cfg.Size, objectSizeDefault), Every: cmp.Or(cfg.Every, objectEveryDefault), Zone: cfg.zone},
		format: write.FormatOf(key, cfg.Header),
	}
}

// Load returns what the newest objects say of a source. The first call lists the series.
func (s *objectSeries) Load(ctx context.Context, source uint64) ([]byte, error) {
	if !s.listed {
		if err := s.list(ctx); err != nil {
			return nil, err
		}
	}
	return s.seen.loaded[source], nil
}

// list finds the highest number of the series, and reads the metadata of its newest objects.
func (s *objectSeries) list(ctx context.Context) error {
	numberOf := s.names.Numbers()
	var newest []string
	err := s.bucket.ListKeys(ctx, s.names.Prefix(), "", func(key string) bool {
		if n := numberOf(key); n > 0 {
			s.last = max(s.last, n)
			newest = append(newest[max(len(newest)+1-objectsRecalled, 0):], key)
		}
		return true
	})
	if err != nil {
		return err
	}
	clear(s.seen.loaded)
	for _, key := range newest {
		meta, err := s.bucket.GetMetadata(ctx, key)
		if err != nil && !IsPermanent(err) { // An object that is archived or denied only costs duplicates.
			return err
		}
		s.seen.load(meta[metaSeen])
	}
	s.listed = true
	return nil
}

// Write adds records to the objects in memory. A whole file is an object by itself.
func (s *objectSeries) Write(_ context.Context, rs []stream.Record, seen stream.Seen) error {
	if len(s.writes) == 0 {
		s.begins = time.Now()
	}
	for i := range rs {
		if r := &rs[i]; r.IsFile() {
			s.closeAll()
			s.taken++ // An empty file has a place too.
			s.open.add(s.format.CompressFile(r.Body))
			s.closeOpen()
		} else {
			before := len(s.text)
			s.text = write.AppendText(s.text, r)
			s.taken += int64(len(s.text) - before)
		}
	}
	seen.Bytes = slices.Clone(seen.Bytes)
	s.writes = append(s.writes, objectWrite{s.taken, seen})
	if len(s.text) >= write.WriteBatchBytes || int64(len(s.text)) > s.format.TextCapacity(s.names.Size-s.open.size) {
		s.pack() // Less text would compress badly.
	}
	return nil
}

// pack moves the text into objects, and closes those that are full.
func (s *objectSeries) pack() {
	all := s.text
	for len(s.text) > 0 {
		var part []byte
		part, s.text = s.format.FitLines(s.text, s.names.Size-s.open.size, s.open.size == 0)
		s.open.add(part)
		if len(s.text) > 0 {
			s.closeOpen()
		}
	}
	s.text = nil
	if cap(all) <= write.MaxRetainedBufferBytes {
		s.text = all[:0]
	}
}

func (s *objectSeries) closeOpen() {
	s.open.end = s.taken - int64(len(s.text))
	s.open.token = rand.Text()
	s.closed = append(s.closed, new(s.open))
	s.open = sinkObject{}
}

// closeAll puts all that was written into closed objects.
func (s *objectSeries) closeAll() {
	s.pack()
	if s.open.size > 0 {
		s.closeOpen()
	}
}

// Buffered implements stream.BufferedSink.
func (s *objectSeries) Buffered() (bytes int, due time.Time) {
	if len(s.writes) == 0 {
		return 0, time.Time{}
	}
	for _, o := range s.closed {
		bytes += int(o.size)
	}
	return bytes + int(s.open.size) + len(s.text), s.names.End(s.begins)
}

// Flush stores the closed objects in their order. With all, it closes the open one first.
func (s *objectSeries) Flush(ctx context.Context, all bool) (left int, err error) {
	if all {
		s.closeAll()
	}
	for len(s.closed) > 0 {
		o, n := s.closed[0], 0
		for n < len(s.writes) && s.writes[n].end <= o.end {
			n++
		}
		if err := s.store(ctx, o, s.seen.code(s.writes[:n])); err != nil {
			return len(s.writes), err
		}
		s.closed = slices.Delete(s.closed, 0, 1)
		s.writes = slices.Delete(s.writes, 0, n)
	}
	if s.open.size == 0 && len(s.text) == 0 { // Writes without text are in no object.
		s.writes = nil
	}
	return len(s.writes), nil
}

// store puts an object under the next free number. It gives up a key only when another object has that key, since a PUT without an
// answer may still take effect.
func (s *objectSeries) store(ctx context.Context, o *sinkObject, seen string) error {
	meta := map[string]string{metaToken: o.token}
	if seen != "" {
		meta[metaSeen] = seen
	}
	for refused := false; ; refused = true {
		if o.key != "" {
			there, err := s.bucket.GetMetadata(ctx, o.key)
			switch {
			case err != nil || there[metaToken] == o.token:
				return err
			case there != nil:
				o.key = ""
			case refused:
				return stream.Retry(0, fmt.Errorf("the store says that s3://%s/%s exists, and does not have it", s.bucket.Name, o.key))
			}
		}
		if o.key == "" {
			if err := s.catchUp(ctx); err != nil {
				return err
			}
			s.last++
			o.key = s.names.Path(s.begins, s.last)
		}
		switch err := s.bucket.Put(ctx, Upload{Key: o.key, Body: o.body, Meta: meta}); {
		case errors.Is(err, ErrObjectRejected):
			return &stream.ConfigError{Err: fmt.Errorf("%w: choose another address, or a lower size in rotate", err)}
		case !errors.Is(err, ErrKeyExists):
			return err
		}
	}
}

// catchUp skips the numbers that other sinks have taken today. That spares uploads that the store would refuse.
func (s *objectSeries) catchUp(ctx context.Context) error {
	numberOf, prefix := s.names.Numbers(), s.names.BeforeNumber(s.begins)
	return s.bucket.ListKeys(ctx, prefix, s.names.Path(s.begins, s.last), func(key string) bool {
		s.last = max(s.last, numberOf(key))
		return strings.TrimPrefix(key, prefix) < ":" // Later keys have no digit there.
	})
}

// Close drops what is not stored: it is not acked either.
func (s *objectSeries) Close() error {
	s.text = nil
	s.open = sinkObject{}
	s.closed = nil
	s.writes = nil
	s.listed = false
	s.bucket.Client.Close()
	return nil
}
