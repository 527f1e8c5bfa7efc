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

	"weir/internal/connector/file/write"
	"weir/internal/state/store"
	"weir/node/sink"
	"weir/stream"
)

// A key is one of these letters and then numbers. Numbers and structs are big-endian.
const (
	keyFormat = 'f' // Config.Format of the inputs
	keyHead   = 'h' // and an input's number: its inputHead
	keyMade   = 'm' // and a result's number: its sum, which is stored after all its text
	keyNote   = 'n'
	keySeen   = 's' // and a source and an index: stream.Seen.Bytes
	keyInput  = 't' // and an input's number and an offset: text
	keyResult = 'u' // and a result's number and an offset: text
)

const (
	// valueBytes is the most text under one key, which the store reads and caches as a whole.
	valueBytes = 64 << 10
	// moveBytes is how much text is read from the store, or committed of a result, at a time.
	moveBytes = 2 << 20
)

func key(kind byte, n int) []byte { return binary.BigEndian.AppendUint64([]byte{kind}, uint64(n)) }

func below(prefix []byte, n uint64) []byte {
	return binary.BigEndian.AppendUint64(slices.Clip(prefix), n)
}

// inputHead describes an input.
type inputHead struct {
	Bytes int64
	Last  int64 // when its last records came, in nanoseconds since 1970
}

// stored is the keeper and the sink of a shard. The role's directory only has copies of the results that are being read.
type stored struct {
	role   *role
	store  store.Store
	kept   func() bool
	commit func(*store.Batch) error // is for callers without a context; stop ends its wait
	stop   context.CancelFunc

	// The role's mu guards these.
	format string            // as the store has it
	seen   map[uint64]uint64 // how many keys each loaded source has
	text   []byte
	batch  store.Batch

	// The role's shown guards these.
	sizes map[int]int64 // of each input
	note  []byte
}

// Over is New for one shard of a role. It continues with what st has, which may come from another node; kept reports whether that
// outlasts this node's process. Config.Dir is emptied, and removed at the end. Only weir itself can call Over.
func Over(cfg Config, st store.Store, kept func() bool) (stream.SpoolTap, stream.Sink, error) {
	r := newRole(cfg)
	s := &stored{role: r, store: st, kept: kept, seen: make(map[uint64]uint64), sizes: make(map[int]int64)}
	r.keeper = s
	r.create = func(path string) (resultFile, error) { return os.Create(path) }
	err := s.resume()
	if err != nil {
		return nil, nil, err
	}
	if cfg.Dir == "" {
		r.dir, err = os.MkdirTemp("", "weir-")
	} else {
		err = errors.Join(os.RemoveAll(cfg.Dir), os.MkdirAll(cfg.Dir, 0o700))
	}
	if err != nil {
		return nil, nil, sink.DiskFailed(cfg.Dir, err)
	}
	ctx, stop := context.WithCancel(context.Background())
	s.stop = stop
	s.commit = func(b *store.Batch) error { return passing(st.Commit(ctx, b)) }
	return &output{r}, s, nil
}

// passing keeps an error of the store from counting against the program or the run. Whoever has opened the shard decides what follows.
func passing(err error) error {
	if err == nil {
		return nil
	}
	return stream.Retry(0, err)
}

// checkRoom tells the store of a shard that a file beside it has found no room. It may have nothing to write itself, and would not move.
func (r *role) checkRoom(err error) {
	s, sharded := r.keeper.(*stored)
	if !sharded || !store.IsDiskFull(err) {
		return
	}
	checker, checks := s.store.(interface{ CheckRoom() })
	if checks {
		checker.CheckRoom()
	}
}

// resume finds the newest input and the oldest result.
func (s *stored) resume() error {
	r := s.role
	var newest inputHead
	var malformed error
	heads := s.store.Scan([]byte{keyHead}, []byte{keyHead + 1}, func(key, value []byte) bool {
		_, malformed = binary.Decode(value, binary.BigEndian, &newest)
		r.number = int(binary.BigEndian.Uint64(key[1:]))
		s.sizes[r.number] = newest.Bytes
		return malformed == nil
	})
	s.sizes[r.number] = newest.Bytes
	r.sum.Bytes = newest.Bytes
	if newest.Bytes > 0 {
		r.last = time.Unix(0, newest.Last)
	}
	r.showLocked()
	r.kept = slices.Min(slices.Collect(maps.Keys(s.sizes)))
	results := s.store.Scan([]byte{keyMade}, []byte{keyMade + 1}, func(key, _ []byte) bool {
		r.kept = int(binary.BigEndian.Uint64(key[1:]))
		return false
	})
	format, _, err := s.store.Get([]byte{keyFormat})
	if err := cmp.Or(heads, malformed, results, err); err != nil {
		return err
	}
	s.format = string(format)
	if !r.knowsFormat(s.format) && s.inputBytes() > 0 {
		return &stream.ConfigError{Err: errFormat}
	}
	s.note, _, err = s.store.Get([]byte{keyNote})
	return err
}

func (s *stored) Load(_ context.Context, source uint64) ([]byte, error) {
	s.role.mu.Lock()
	defer s.role.mu.Unlock()
	return s.loadLocked(source)
}

func (s *stored) loadLocked(source uint64) (seen []byte, err error) {
	prefix := below([]byte{keySeen}, source)
	var keys uint64
	err = s.store.Scan(prefix, store.PrefixEnd(prefix), func(_, value []byte) bool {
		seen = append(seen, value...)
		keys++
		return true
	})
	if err != nil {
		return nil, passing(err)
	}
	s.seen[source] = keys
	return seen, nil
}

func (s *stored) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	return s.role.write(ctx, rs, seen)
}

// Close leaves the store open.
func (s *stored) Close() error {
	s.stop()
	s.role.mu.Lock()
	defer s.role.mu.Unlock()
	s.role.stopEarlyLocked()
	return os.RemoveAll(s.role.dir)
}

func (s *stored) writeLocked(ctx context.Context, rs []stream.Record, seen stream.Seen, now time.Time) error {
	r, b := s.role, &s.batch
	if _, loaded := s.seen[seen.Source]; !loaded {
		if _, err := s.loadLocked(seen.Source); err != nil {
			return err
		}
	}
	b.Reset()
	if s.format != r.cfg.Format {
		b.Set([]byte{keyFormat}, []byte(r.cfg.Format))
	}
	prefix, index := below([]byte{keySeen}, seen.Source), s.seen[seen.Source]
	for seen.Whole && index > 0 {
		index--
		b.Delete(below(prefix, index))
	}
	b.Set(below(prefix, index), seen.Bytes)
	s.text = s.text[:0]
	for i := range rs {
		s.text = write.AppendText(s.text, &rs[i])
	}
	size := setText(b, key(keyInput, r.number), r.sum.Bytes, s.text)
	b.Set(key(keyHead, r.number), encode(inputHead{size, now.UnixNano()}))
	if err := s.store.Commit(ctx, b); err != nil {
		return passing(err)
	}
	s.format = r.cfg.Format
	s.seen[seen.Source] = index + 1
	r.sum.Bytes = size
	s.setSize(r.number, size)
	return nil
}

func (s *stored) nextLocked() error {
	r := s.role
	var b store.Batch
	b.Set(key(keyHead, r.number), encode(inputHead{Bytes: r.sum.Bytes})) // An empty first input has no head yet.
	b.Set(key(keyHead, r.number+1), encode(inputHead{}))
	if err := s.commit(&b); err != nil {
		return err
	}
	s.setSize(r.number+1, 0)
	return nil
}

func (s *stored) setSize(n int, size int64) {
	s.role.shown.Lock()
	defer s.role.shown.Unlock()
	s.sizes[n] = size
}

func (s *stored) hasInput(n int) bool {
	s.role.shown.Lock()
	defer s.role.shown.Unlock()
	_, has := s.sizes[n]
	return has
}

func (s *stored) openInput(n int) (source, error) {
	if !s.hasInput(n) {
		return nil, damaged(fmt.Sprint("input ", n), os.ErrNotExist)
	}
	return &storedText{store: s.store, prefix: key(keyInput, n)}, nil
}

func (s *stored) inputBytes() (bytes int64) {
	for _, size := range s.sizes {
		bytes += size
	}
	return bytes
}

// keepResult stores a result before any of it is read, since the program may print another on the next owner.
func (s *stored) keepResult(ctx context.Context, n int, res *result) error {
	file, err := os.Open(res.path + ".new")
	if err != nil {
		return sink.DiskFailed(res.path, err)
	}
	defer file.Close() // It is only read.
	var b store.Batch
	b.Delete(key(keyMade, n)) // An earlier attempt may have stored some or all of its own result.
	b.DeleteRange(key(keyResult, n), key(keyResult, n+1))
	var read sum
	buf := make([]byte, min(moveBytes, res.sum.Bytes))
	for ; ctx.Err() == nil; b.Reset() {
		text := buf[:min(moveBytes, res.sum.Bytes-read.Bytes)]
		if _, err := io.ReadFull(file, text); err != nil {
			return damaged(file.Name(), err)
		}
		setText(&b, key(keyResult, n), read.Bytes, text)
		_, _ = read.Write(text) // It takes all.
		last := read.Bytes == res.sum.Bytes
		if last {
			if err := res.sum.match(file.Name(), read); err != nil {
				return err
			}
			b.Set(key(keyMade, n), encode(res.sum))
		}
		if err := s.commit(&b); err != nil {
			return err
		}
		if last {
			return res.keep(false)
		}
	}
	return context.Cause(ctx)
}

func (s *stored) findResult(ctx context.Context, n int) (bool, error) {
	r := s.role
	if _, err := os.Stat(r.result(n)); err == nil {
		return true, nil
	}
	value, found, err := s.store.Get(key(keyMade, n))
	if !found {
		return false, passing(err)
	}
	res := &result{role: r, path: r.result(n)}
	res.file, err = r.create(res.path + ".new")
	if err != nil {
		return false, sink.DiskFailed(res.path, err)
	}
	defer res.drop()
	text := &storedText{store: s.store, prefix: key(keyResult, n)}
	if _, err := io.Copy(writer(func(p []byte) error { return res.write(ctx, p) }), text); err != nil {
		return false, err
	}
	if _, err := binary.Decode(value, binary.BigEndian, &res.sum); err != nil { // The reader checks the file against it.
		return false, damaged(res.path, err)
	}
	return true, res.keep(false)
}

func (s *stored) dropInput(n int) {
	if s.role.cfg.Accumulates || !s.hasInput(n) {
		return
	}
	var b store.Batch
	b.Delete(key(keyHead, n))
	b.DeleteRange(key(keyInput, n), key(keyInput, n+1))
	_ = s.commit(&b) // After an error, the next owner does it.
	s.role.shown.Lock()
	defer s.role.shown.Unlock()
	delete(s.sizes, n)
}

func (s *stored) dropResult(n int) {
	s.dropInput(n)
	var b store.Batch
	b.Delete(key(keyMade, n))
	b.DeleteRange(key(keyResult, n), key(keyResult, n+1))
	_ = s.commit(&b) // After an error, the next owner does it.
	files{s.role}.dropResult(n)
}

func (s *stored) IsDurable() bool { return s.kept() }

func (s *stored) SaveNote(note []byte) error {
	var b store.Batch
	b.Set([]byte{keyNote}, note)
	if err := s.commit(&b); err != nil {
		return err
	}
	s.role.shown.Lock()
	defer s.role.shown.Unlock()
	s.note = bytes.Clone(note)
	return nil
}

func (s *stored) LoadNote() []byte {
	s.role.shown.Lock()
	defer s.role.shown.Unlock()
	return bytes.Clone(s.note)
}

func encode[T inputHead | sum](v T) []byte {
	b, _ := binary.Append(nil, binary.BigEndian, v) // Its size is fixed.
	return b
}

// setText stores text at an offset of an input or result, and returns the offset behind it.
func setText(b *store.Batch, prefix []byte, offset int64, text []byte) int64 {
	for value := range slices.Chunk(text, valueBytes) {
		b.Set(below(prefix, uint64(offset)), value)
		offset += int64(len(value))
	}
	return offset
}

// storedText reads what setText has stored.
type storedText struct {
	store  store.Store
	prefix []byte
	buf    bytes.Buffer
	offset uint64 // behind buf
}

func (t *storedText) Read(p []byte) (int, error) {
	if t.buf.Len() == 0 {
		err := t.store.Scan(below(t.prefix, t.offset), store.PrefixEnd(t.prefix), func(_, value []byte) bool {
			t.buf.Write(value)
			t.offset += uint64(len(value))
			return t.buf.Len() < moveBytes
		})
		if err != nil {
			return 0, passing(err)
		}
	}
	return t.buf.Read(p)
}

func (t *storedText) Close() error { return nil }

// check has nothing to do, since the store verifies the checksum of all that it reads.
func (t *storedText) check() error { return nil }
