package whole

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"time"

	"weir/internal/base/tempdir"
	"weir/internal/connector/file/diskio"
	"weir/internal/connector/file/textformat"
	"weir/internal/state/store"
	"weir/stream"
)

// A whole-input role divides what it receives into numbered inputs, and appends records to the latest one, the active
// input. When that input is complete, the role's program runs over it, and the next input begins. What the program prints
// for input n is stored as result n.
//
// Each key in the shard's store is one of these bytes, followed by the numbers listed. Numbers and structs are encoded
// big-endian.
const (
	keyFormat         = 'f' // no numbers -> the name of the encoding of the inputs (Config.Format)
	keyInputHeader    = 'h' // input number -> inputHeader
	keyResultChecksum = 'm' // result number -> checksum; written after all its data, so it marks the result as complete
	keyMetadata       = 'n' // no numbers -> an opaque value that the node saves, such as the position to resume from
	keyDedupSet       = 's' // source, index -> one update to the dedup set (stream.Seen.Bytes)
	keyInputData      = 't' // input number, offset -> data
	keyResultData     = 'u' // result number, offset -> data
)

const (
	// maxValueBytes limits the data under one key, because the store reads and caches each value as a unit.
	maxValueBytes = 64 << 10
	// transferBatchBytes is how much data is read from the store at a time, and how much of a result goes into one commit.
	transferBatchBytes = 2 << 20
)

// numberedKey returns the key, or key prefix, of the given kind for input or result n.
func numberedKey(kind byte, n int) []byte {
	return binary.BigEndian.AppendUint64([]byte{kind}, uint64(n))
}

// subKey returns a new key that consists of prefix and n.
func subKey(prefix []byte, n uint64) []byte {
	return binary.BigEndian.AppendUint64(slices.Clip(prefix), n)
}

// inputHeader is the stored metadata of an input.
type inputHeader struct {
	Bytes int64
	Last  int64 // when its last records arrived, in Unix nanoseconds
}

// storeBackend is the storageBackend and the sink for one shard of a whole-input role. It stores the role's numbered
// inputs, and the program's result for each, in the shard's key-value store, so that another node can take over the
// shard. A result is also copied to a file in a local directory, from which it is read and emitted. That directory holds
// nothing that the store lacks, and may be lost.
type storeBackend struct {
	role          *wholeRole
	store         store.Store
	isDurable     func() bool              // reports whether the store outlives this process
	commit        func(*store.Batch) error // for callers that have no context; cancelCommits interrupts it
	cancelCommits context.CancelFunc

	// These fields are protected by role.mu.
	format         string            // the format that is recorded in the store
	dedupKeyCounts map[uint64]uint64 // number of keyDedupSet keys for each source that has been loaded
	textBuf        []byte
	batch          store.Batch

	// These fields are protected by role.statusMu.
	inputSizes map[int]int64 // in bytes, by input number
	metadata   []byte        // cached value of keyMetadata
}

// Over opens one shard of a whole-input role that keeps its data in the key-value store st, instead of in spool files. It
// returns the tap that emits the results and the sink that collects the input. It resumes from the contents of st, which
// may have been written by another node. durable reports whether st outlives this node's process.
//
// Config.Dir, the directory for local copies of results, is emptied first, and removed at the end. Only weir itself can
// call Over, since the store's type is internal.
func Over(cfg Config, st store.Store, durable func() bool) (stream.SpoolTap, stream.Sink, error) {
	r := newWholeRole(cfg)
	s := &storeBackend{role: r, store: st, isDurable: durable, dedupKeyCounts: make(map[uint64]uint64), inputSizes: make(map[int]int64)}
	r.backend = s
	r.createFile = func(path string) (resultFile, error) { return os.Create(path) }
	err := s.resume()
	if err != nil {
		return nil, nil, err
	}
	if cfg.Dir == "" {
		r.dir, err = tempdir.Make()
	} else {
		err = errors.Join(os.RemoveAll(cfg.Dir), os.MkdirAll(cfg.Dir, 0o700))
	}
	if err != nil {
		return nil, nil, diskio.ClassifyDiskError(cfg.Dir, err) // The error is retryable if the disk is full, and otherwise fatal.
	}
	ctx, stop := context.WithCancel(context.Background())
	s.cancelCommits = stop
	s.commit = func(b *store.Batch) error { return asRetryable(st.Commit(ctx, b)) }
	return &resultTap{r}, s, nil
}

// asRetryable wraps an error of the store in a stream.Retry, so that it fails neither the program nor the run. The code
// that opened the shard decides how to handle a failing store.
func asRetryable(err error) error {
	if err == nil {
		return nil
	}
	return stream.Retry(0, err)
}

// reportIfDiskFull notifies the shard's store if err, an error from running the program, means that the disk is full. A
// shard leaves a full disk for another node only if its store reports it. But the store may have nothing to write, and
// would then never notice the full disk.
func (r *wholeRole) reportIfDiskFull(err error) {
	s, sharded := r.backend.(*storeBackend)
	if !sharded || !store.IsDiskFull(err) {
		return
	}
	checker, ok := s.store.(interface{ CheckRoom() })
	if ok {
		checker.CheckRoom() // Make the store probe its disk for free space.
	}
}

// resume restores the role's state from the store: the active input, which is the one being appended to, the oldest
// result, the format and the saved metadata.
func (s *storeBackend) resume() error {
	r := s.role
	var newest inputHeader
	var decodeErr error
	headersErr := s.store.Scan([]byte{keyInputHeader}, []byte{keyInputHeader + 1}, func(key, value []byte) bool {
		_, decodeErr = binary.Decode(value, binary.BigEndian, &newest)
		r.activeInput = int(binary.BigEndian.Uint64(key[1:]))
		s.inputSizes[r.activeInput] = newest.Bytes
		return decodeErr == nil
	})
	s.inputSizes[r.activeInput] = newest.Bytes // In an empty store, this registers the first input with a size of 0.
	// A checksum includes the number of bytes that it covers. This backend uses only that part of inputChecksum, as the size
	// of the active input.
	r.inputChecksum.Bytes = newest.Bytes
	if newest.Bytes > 0 {
		r.lastWriteAt = time.Unix(0, newest.Last)
	}
	r.publishStatusLocked()
	r.oldestResult = slices.Min(slices.Collect(maps.Keys(s.inputSizes)))
	resultsErr := s.store.Scan([]byte{keyResultChecksum}, []byte{keyResultChecksum + 1}, func(key, _ []byte) bool {
		r.oldestResult = int(binary.BigEndian.Uint64(key[1:]))
		return false
	})
	format, _, err := s.store.Get([]byte{keyFormat})
	if err := cmp.Or(headersErr, decodeErr, resultsErr, err); err != nil {
		return err
	}
	s.format = string(format)
	if !r.canReadFormat(s.format) && s.inputBytes() > 0 {
		return &stream.ConfigError{Err: errFormatMismatch}
	}
	s.metadata, _, err = s.store.Get([]byte{keyMetadata})
	return err
}

// Load implements stream.Sink. It returns the dedup set for a source, which lists the records already written.
func (s *storeBackend) Load(_ context.Context, source uint64) ([]byte, error) {
	s.role.mu.Lock()
	defer s.role.mu.Unlock()
	return s.loadLocked(source)
}

func (s *storeBackend) loadLocked(source uint64) (dedupSet []byte, err error) {
	prefix := subKey([]byte{keyDedupSet}, source)
	var keys uint64
	err = s.store.Scan(prefix, store.PrefixEnd(prefix), func(_, value []byte) bool {
		dedupSet = append(dedupSet, value...)
		keys++
		return true
	})
	if err != nil {
		return nil, asRetryable(err)
	}
	s.dedupKeyCounts[source] = keys
	return dedupSet, nil
}

func (s *storeBackend) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	return s.role.writeRecords(ctx, rs, seen)
}

// Close implements stream.Sink. It leaves the store open.
func (s *storeBackend) Close() error {
	s.cancelCommits()
	s.role.mu.Lock()
	defer s.role.mu.Unlock()
	s.role.stopEagerRunLocked() // An eager run is a run of the program that was started before its input was complete.
	return tempdir.Remove(s.role.dir)
}

// appendLocked commits the records and the update of the dedup set in one atomic batch.
func (s *storeBackend) appendLocked(ctx context.Context, rs []stream.Record, seen stream.Seen, now time.Time) error {
	r, b := s.role, &s.batch
	if _, loaded := s.dedupKeyCounts[seen.Source]; !loaded {
		if _, err := s.loadLocked(seen.Source); err != nil {
			return err
		}
	}
	b.Reset()
	if s.format != r.cfg.Format {
		b.Set([]byte{keyFormat}, []byte(r.cfg.Format))
	}
	prefix, index := subKey([]byte{keyDedupSet}, seen.Source), s.dedupKeyCounts[seen.Source]
	// A complete snapshot of the dedup set replaces all earlier increments.
	for seen.Whole && index > 0 {
		index--
		b.Delete(subKey(prefix, index))
	}
	b.Set(subKey(prefix, index), seen.Bytes)
	s.textBuf = s.textBuf[:0]
	for i := range rs {
		s.textBuf = textformat.AppendText(s.textBuf, &rs[i])
	}
	size := putChunked(b, numberedKey(keyInputData, r.activeInput), r.inputChecksum.Bytes, s.textBuf)
	b.Set(numberedKey(keyInputHeader, r.activeInput), encodeFixed(inputHeader{size, now.UnixNano()}))
	if err := s.store.Commit(ctx, b); err != nil {
		return asRetryable(err)
	}
	s.format = r.cfg.Format
	s.dedupKeyCounts[seen.Source] = index + 1
	r.inputChecksum.Bytes = size
	s.setInputSize(r.activeInput, size)
	return nil
}

func (s *storeBackend) startNextInputLocked() error {
	r := s.role
	var b store.Batch
	// An input gets its header with its first records, so the first input has none if it ends empty. Write it now.
	b.Set(numberedKey(keyInputHeader, r.activeInput), encodeFixed(inputHeader{Bytes: r.inputChecksum.Bytes}))
	b.Set(numberedKey(keyInputHeader, r.activeInput+1), encodeFixed(inputHeader{}))
	if err := s.commit(&b); err != nil {
		return err
	}
	s.setInputSize(r.activeInput+1, 0)
	return nil
}

func (s *storeBackend) setInputSize(n int, size int64) {
	s.role.statusMu.Lock()
	defer s.role.statusMu.Unlock()
	s.inputSizes[n] = size
}

func (s *storeBackend) hasInput(n int) bool {
	s.role.statusMu.Lock()
	defer s.role.statusMu.Unlock()
	_, has := s.inputSizes[n]
	return has
}

func (s *storeBackend) openInput(n int) (inputReader, error) {
	if !s.hasInput(n) {
		return nil, damagedError(fmt.Sprint("input ", n), os.ErrNotExist)
	}
	return &chunkedValueReader{store: s.store, prefix: numberedKey(keyInputData, n)}, nil
}

func (s *storeBackend) inputBytes() (bytes int64) {
	for _, size := range s.inputSizes {
		bytes += size
	}
	return bytes
}

// commitResult copies result n from its temporary file, res.path + ".new", into the store before any of it is emitted.
// Otherwise the shard's next owner would rerun the program, which might print something different. res.sum has the size
// and the checksum of what the program printed, against which the copy is verified.
func (s *storeBackend) commitResult(ctx context.Context, n int, res *resultWriter) error {
	file, err := os.Open(res.path + ".new")
	if err != nil {
		return diskio.ClassifyDiskError(res.path, err)
	}
	defer file.Close() // The file is only read.
	var b store.Batch
	b.Delete(numberedKey(keyResultChecksum, n)) // An earlier attempt may have stored some or all of a different result.
	b.DeleteRange(numberedKey(keyResultData, n), numberedKey(keyResultData, n+1))
	var copiedSum checksum
	buf := make([]byte, min(transferBatchBytes, res.sum.Bytes))
	for ; ctx.Err() == nil; b.Reset() {
		text := buf[:min(transferBatchBytes, res.sum.Bytes-copiedSum.Bytes)]
		if _, err := io.ReadFull(file, text); err != nil {
			return damagedError(file.Name(), err)
		}
		putChunked(&b, numberedKey(keyResultData, n), copiedSum.Bytes, text)
		_, _ = copiedSum.Write(text) // Writing to a checksum never fails.
		last := copiedSum.Bytes == res.sum.Bytes
		if last {
			if err := res.sum.compare(file.Name(), copiedSum); err != nil {
				return err
			}
			b.Set(numberedKey(keyResultChecksum, n), encodeFixed(res.sum))
		}
		if err := s.commit(&b); err != nil {
			return err
		}
		if last {
			// Give the local file its final name. It is only a copy, so false skips the fsync.
			return res.commit(false)
		}
	}
	return context.Cause(ctx)
}

// ensureResultFile reports whether result n has been committed, and copies it from the store to a local file if
// necessary.
func (s *storeBackend) ensureResultFile(ctx context.Context, n int) (bool, error) {
	r := s.role
	if _, err := os.Stat(r.resultPath(n)); err == nil {
		return true, nil
	}
	value, found, err := s.store.Get(numberedKey(keyResultChecksum, n))
	if !found {
		return false, asRetryable(err)
	}
	res := &resultWriter{role: r, path: r.resultPath(n)}
	res.file, err = r.createFile(res.path + ".new")
	if err != nil {
		return false, diskio.ClassifyDiskError(res.path, err)
	}
	defer res.discard()
	src := &chunkedValueReader{store: s.store, prefix: numberedKey(keyResultData, n)}
	if _, err := io.Copy(writerFunc(func(p []byte) error { return res.write(ctx, p) }), src); err != nil {
		return false, err
	}
	if _, err := binary.Decode(value, binary.BigEndian, &res.sum); err != nil { // The reader verifies the file against this checksum.
		return false, damagedError(res.path, err)
	}
	return true, res.commit(false)
}

// releaseInput deletes input n, which is no longer needed once its result is stored. It does nothing if cfg.Accumulates
// is set, because each run of the program then reads all earlier inputs again.
func (s *storeBackend) releaseInput(n int) {
	if s.role.cfg.Accumulates || !s.hasInput(n) {
		return
	}
	var b store.Batch
	b.Delete(numberedKey(keyInputHeader, n))
	b.DeleteRange(numberedKey(keyInputData, n), numberedKey(keyInputData, n+1))
	_ = s.commit(&b) // After an error, the shard's next owner deletes the input.
	s.role.statusMu.Lock()
	defer s.role.statusMu.Unlock()
	delete(s.inputSizes, n)
}

func (s *storeBackend) removeResult(n int) {
	s.releaseInput(n)
	var b store.Batch
	b.Delete(numberedKey(keyResultChecksum, n))
	b.DeleteRange(numberedKey(keyResultData, n), numberedKey(keyResultData, n+1))
	_ = s.commit(&b)                    // After an error, the shard's next owner deletes the result.
	fileBackend{s.role}.removeResult(n) // deletes the local copy
}

func (s *storeBackend) IsDurable() bool { return s.isDurable() }

func (s *storeBackend) SaveMetadata(metadata []byte) error {
	var b store.Batch
	b.Set([]byte{keyMetadata}, metadata)
	if err := s.commit(&b); err != nil {
		return err
	}
	s.role.statusMu.Lock()
	defer s.role.statusMu.Unlock()
	s.metadata = bytes.Clone(metadata)
	return nil
}

func (s *storeBackend) LoadMetadata() []byte {
	s.role.statusMu.Lock()
	defer s.role.statusMu.Unlock()
	return bytes.Clone(s.metadata)
}

func encodeFixed[T inputHeader | checksum](v T) []byte {
	b, _ := binary.Append(nil, binary.BigEndian, v) // A fixed-size value always encodes.
	return b
}

// putChunked adds text to b at an offset of an input or result, split into values of at most maxValueBytes. It returns
// the offset after the text.
func putChunked(b *store.Batch, prefix []byte, offset int64, text []byte) int64 {
	for value := range slices.Chunk(text, maxValueBytes) {
		b.Set(subKey(prefix, uint64(offset)), value)
		offset += int64(len(value))
	}
	return offset
}

// chunkedValueReader reads the data that putChunked has stored under a key prefix.
type chunkedValueReader struct {
	store  store.Store
	prefix []byte
	buf    bytes.Buffer
	offset uint64 // of the first byte after buf
}

func (r *chunkedValueReader) Read(p []byte) (int, error) {
	if r.buf.Len() == 0 {
		err := r.store.Scan(subKey(r.prefix, r.offset), store.PrefixEnd(r.prefix), func(_, value []byte) bool {
			r.buf.Write(value)
			r.offset += uint64(len(value))
			return r.buf.Len() < transferBatchBytes
		})
		if err != nil {
			return 0, asRetryable(err)
		}
	}
	return r.buf.Read(p)
}

func (r *chunkedValueReader) Close() error { return nil }

// verify does nothing, because the store already verifies the checksum of everything that it reads.
func (r *chunkedValueReader) verify() error { return nil }
