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

	"weir/internal/connector/file/textformat"
	"weir/internal/connector/file/write"
	"weir/internal/connector/fileseries"
	"weir/stream"
)

const (
	// defaultObjectBytes is an object size that query engines read efficiently.
	defaultObjectBytes = 128 << 20
	// defaultRotationInterval is a compromise. Records are acked only when their object is uploaded, so it must be short.
	// Yet it should not create many tiny objects: a slow input gets at most 1,440 a day.
	defaultRotationInterval = time.Minute
	// tokenMetadataKey names the metadata that holds an object's random token. If the response to a PUT is lost, the sink
	// recognizes its own object by that token.
	tokenMetadataKey = "Weir-Token"
)

// seriesSink is a stream.BufferedSink that writes lines to a series of numbered objects. S3 objects cannot be appended
// to, so the sink fills them in memory, and uploads each under the next free number:
//
//	Write ──> unencodedText ──encodeIntoObjects──> current ──when full──> sealed ──Flush──> the bucket
//
// A Write is acked once all of its text is in uploaded objects. To track that, Writes and objects record the input
// offset at which they end, counted in bytes of text since the sink started.
type seriesSink struct {
	bucket    Bucket
	keySeries fileseries.Series // key template and rotation limits
	format    textformat.Format // compression and header line
	dedup     dedupMetadata     // stores the dedup set in the metadata of the objects

	unencodedText []byte                   // text that is not in any object yet
	documents     textformat.DocumentSpans // within unencodedText
	inputOffset   int64                    // input offset at the end of unencodedText
	current       pendingObject            // object that is being filled
	sealed        []*pendingObject         // complete objects that await upload, oldest first
	pendingWrites []pendingWrite           // Writes that are not completely uploaded, oldest first
	firstWriteAt  time.Time                // when pendingWrites became non-empty

	recovered     bool  // recoverFromBucket has succeeded
	highestNumber int64 // highest number that is known to be in use
}

// pendingObject is an object whose upload has not been confirmed.
type pendingObject struct {
	body         [][]byte
	size         int64
	endOffset    int64  // input offset at the end of the object's text
	token        string // see tokenMetadataKey
	attemptedKey string // key of an upload that may have taken effect, or "" if there was none
}

// appendChunk appends a copy of chunk to the body.
func (o *pendingObject) appendChunk(chunk []byte) {
	o.body = append(o.body, slices.Clone(chunk))
	o.size += int64(len(chunk))
}

// pendingWrite holds the input offset at which a Write ends, and its update of the sink's dedup set.
type pendingWrite struct {
	endOffset   int64
	dedupUpdate stream.Seen
}

func newSeriesSink(bucket Bucket, key string, cfg SinkConfig) *seriesSink {
	return &seriesSink{
		bucket: bucket, dedup: newDedupMetadata(cfg.Role),
		// Size and Every are the size and the interval at which the sink starts a new object.
		keySeries: fileseries.Series{Name: key, Size: cmp.Or(cfg.Size, defaultObjectBytes), Every: cmp.Or(cfg.Every, defaultRotationInterval), Zone: cfg.zone},
		format:    textformat.FormatOf(key, cfg.Header),
	}
}

// Load implements stream.Sink. It returns the dedup set of a source (the records that are already stored), as recovered
// from the metadata of the newest objects. The first call lists the bucket.
func (s *seriesSink) Load(ctx context.Context, source uint64) ([]byte, error) {
	if !s.recovered {
		if err := s.recoverFromBucket(ctx); err != nil {
			return nil, err
		}
	}
	return s.dedup.loaded[source], nil
}

// recoverFromBucket finds the highest number in the series, and loads the dedup metadata of the newest objects.
func (s *seriesSink) recoverFromBucket(ctx context.Context) error {
	numberOf := s.keySeries.Numbers() // extracts {n} from a key; 0 if the key does not match the template
	var newest []string
	err := s.bucket.ListKeys(ctx, s.keySeries.Prefix(), "", func(key string) bool {
		if n := numberOf(key); n > 0 {
			s.highestNumber = max(s.highestNumber, n)
			// Keys are listed in ascending order, so keep only the last maxObjectsToRecover of them.
			newest = append(newest[max(len(newest)+1-maxObjectsToRecover, 0):], key)
		}
		return true
	})
	if err != nil {
		return err
	}
	clear(s.dedup.loaded)
	for _, key := range newest {
		meta, err := s.bucket.GetMetadata(ctx, key)
		// An object that is archived, or to which access is denied, is skipped. At worst, its records are then stored twice.
		if err != nil && !IsPermanent(err) {
			return err
		}
		s.dedup.load(meta[dedupMetadataKey])
	}
	s.recovered = true
	return nil
}

// Write implements stream.Sink. It only buffers the records. A record that holds an entire file becomes an object by
// itself.
func (s *seriesSink) Write(_ context.Context, records []stream.Record, dedupUpdate stream.Seen) error {
	if len(s.pendingWrites) == 0 {
		s.firstWriteAt = time.Now()
	}
	for i := range records {
		if r := &records[i]; r.IsFile() {
			s.sealAll()
			s.inputOffset++ // Even an empty file must advance the offset.
			s.current.appendChunk(s.format.CompressFile(r.Body))
			s.sealCurrent()
		} else {
			before := len(s.unencodedText)
			s.unencodedText = s.format.AppendText(s.unencodedText, r)
			s.inputOffset += int64(len(s.unencodedText) - before)
			s.documents.Append(len(s.unencodedText)-before, r.IsDocument())
		}
	}
	dedupUpdate.Bytes = slices.Clone(dedupUpdate.Bytes)
	s.pendingWrites = append(s.pendingWrites, pendingWrite{s.inputOffset, dedupUpdate})
	// Small amounts of text compress badly, so wait until there are WriteBatchBytes of it, or until it might no longer fit
	// into the current object.
	if len(s.unencodedText) >= write.WriteBatchBytes || int64(len(s.unencodedText)) > s.format.TextCapacity(s.keySeries.Size-s.current.size) {
		s.encodeIntoObjects()
	}
	return nil
}

// encodeIntoObjects compresses and appends the buffered text to objects, and seals those that become full.
func (s *seriesSink) encodeIntoObjects() {
	buf := s.unencodedText
	for len(s.unencodedText) > 0 {
		var chunk []byte
		// Take as many complete lines as fit. An empty object gets the header, and at least one line.
		chunk, s.unencodedText = s.format.FitLines(s.unencodedText, s.documents, s.keySeries.Size-s.current.size, s.current.size == 0)
		s.current.appendChunk(chunk)
		if len(s.unencodedText) > 0 {
			s.sealCurrent()
		}
	}
	s.unencodedText, s.documents = nil, textformat.DocumentSpans{}
	if cap(buf) <= write.MaxRetainedBufferBytes {
		s.unencodedText = buf[:0]
	}
}

// sealCurrent queues the current object for upload, and starts an empty one.
func (s *seriesSink) sealCurrent() {
	s.current.endOffset = s.inputOffset - int64(len(s.unencodedText))
	s.current.token = rand.Text()
	s.sealed = append(s.sealed, new(s.current))
	s.current = pendingObject{}
}

// sealAll moves everything that was written into sealed objects.
func (s *seriesSink) sealAll() {
	s.encodeIntoObjects()
	if s.current.size > 0 {
		s.sealCurrent()
	}
}

// Buffered implements stream.BufferedSink. It returns the bytes that await upload, and when they must be flushed: at
// the end of the rotation interval in which the oldest Write arrived.
func (s *seriesSink) Buffered() (bytes int, due time.Time) {
	if len(s.pendingWrites) == 0 {
		return 0, time.Time{}
	}
	for _, o := range s.sealed {
		bytes += int(o.size)
	}
	return bytes + int(s.current.size) + len(s.unencodedText), s.keySeries.End(s.firstWriteAt)
}

// Flush implements stream.BufferedSink. It uploads the sealed objects in order. If all is set, it first seals the
// current object too. It returns the number of Writes that are still not completely stored.
func (s *seriesSink) Flush(ctx context.Context, all bool) (remaining int, err error) {
	if all {
		s.sealAll()
	}
	for len(s.sealed) > 0 {
		o, n := s.sealed[0], 0
		for n < len(s.pendingWrites) && s.pendingWrites[n].endOffset <= o.endOffset {
			n++
		}
		if err := s.upload(ctx, o, s.dedup.encode(s.pendingWrites[:n])); err != nil {
			return len(s.pendingWrites), err
		}
		s.sealed = slices.Delete(s.sealed, 0, 1)
		s.pendingWrites = slices.Delete(s.pendingWrites, 0, n)
	}
	if s.current.size == 0 && len(s.unencodedText) == 0 { // Any remaining Writes have no text, so no object will cover them.
		s.pendingWrites = nil
	}
	return len(s.pendingWrites), nil
}

// upload stores an object under the next free number. A PUT without a response may still take effect, so upload moves
// on to another key only once it has seen a different object under the previous one.
func (s *seriesSink) upload(ctx context.Context, o *pendingObject, dedupValue string) error {
	meta := map[string]string{tokenMetadataKey: o.token}
	if dedupValue != "" {
		meta[dedupMetadataKey] = dedupValue
	}
	for keyReportedTaken := false; ; keyReportedTaken = true {
		if o.attemptedKey != "" {
			existing, err := s.bucket.GetMetadata(ctx, o.attemptedKey)
			switch {
			case err != nil || existing[tokenMetadataKey] == o.token: // The lookup has failed, or an earlier attempt has stored this very object.
				return err
			case existing != nil: // Another object has the key, so take the next number.
				o.attemptedKey = ""
			case keyReportedTaken: // The last PUT was rejected because the key exists, yet there is no such object.
				return stream.Retry(0, fmt.Errorf("the store reports that s3://%s/%s exists, but cannot return it", s.bucket.Name, o.attemptedKey))
			}
		}
		if o.attemptedKey == "" {
			if err := s.skipUsedNumbers(ctx); err != nil {
				return err
			}
			s.highestNumber++
			o.attemptedKey = s.keySeries.Path(s.firstWriteAt, s.highestNumber)
		}
		switch err := s.bucket.Put(ctx, Upload{Key: o.attemptedKey, Body: o.body, Meta: meta}); {
		case errors.Is(err, ErrObjectRejected):
			return &stream.ConfigError{Err: fmt.Errorf("%w: choose another address, or a lower size in rotate", err)}
		case !errors.Is(err, ErrKeyExists):
			return err
		}
	}
}

// skipUsedNumbers advances highestNumber past the numbers that other sinks have used. If the key template has {date}, it
// looks only at the keys with the date of the pending upload. That avoids uploads that the store would reject.
func (s *seriesSink) skipUsedNumbers(ctx context.Context) error {
	// prefix is the part of the current keys that precedes {n}.
	numberOf, prefix := s.keySeries.Numbers(), s.keySeries.BeforeNumber(s.firstWriteAt)
	return s.bucket.ListKeys(ctx, prefix, s.keySeries.Path(s.firstWriteAt, s.highestNumber), func(key string) bool {
		s.highestNumber = max(s.highestNumber, numberOf(key))
		// Stop at the first key whose character after the prefix sorts after all digits. In ASCII, ':' follows '9'.
		return strings.TrimPrefix(key, prefix) < ":"
	})
}

// Close discards all buffered data. None of it has been acked.
func (s *seriesSink) Close() error {
	s.unencodedText, s.documents = nil, textformat.DocumentSpans{}
	s.current = pendingObject{}
	s.sealed = nil
	s.pendingWrites = nil
	s.recovered = false
	s.bucket.Client.Close()
	return nil
}
