// Package read has the taps of files and of objects in a store: File, Follow, Glob and Objects. It finds the input, remembers in positions
// and ledgers how much of it was read, and notices when it has changed. Package text cuts the records.
//
// It never changes its input. A reader of objects opens the next few in a goroutine each, which Close ends.
package read

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"sort"
	"strconv"
	"strings"

	"weir/internal/base/glob"
	"weir/internal/connector/parquet"
	"weir/internal/connector/text"
	"weir/stream"
)

// NewFileTap is a tap that reads one file once, to its end. It unpacks gzip and zstd; offsets are of the unpacked text.
// A large file that is shared and not packed is read in up to 64 ranges, by several nodes.
func NewFileTap(path string, cfg text.Config) (stream.Tap, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("tap file %s: %w", path, err)
	}
	if path == "" {
		return nil, errors.New("tap file: the path is empty")
	}
	if cfg.Shared && text.CanStartAtAnyLine(cfg) && !mayBePacked(path, cfg) {
		return &rangesTap{PartitionScope: text.NewPartitionScope(true, true), cfg: cfg, path: path, each: rangeBytesMin}, nil
	}
	return &filesTap{PartitionScope: text.NewPartitionScope(cfg.Shared, true), cfg: cfg, partition: glob.EscapeInvalidUTF8(path), path: path}, nil
}

// filesTap reads files one after the other as one partition. Each file ends with a whole line. A shared glob has several
// partitions: a hash of its name says to which a file belongs.
type filesTap struct {
	text.PartitionScope
	cfg       text.Config
	partition string
	path      string   // the one file
	patterns  []string // of several; nil: path
	bases     []string // see baseOf
	objects   *objects // nil: the files are on a disk

	lister lister
	idle   idle
	shelf  shelf
	tally
	reasons

	unpacked unpacked
}

// bucketsMax is how many partitions the files of a shared glob are divided into, by their names.
const bucketsMax = 64

// apart reports whether the files are in several partitions.
func (t *filesTap) apart() bool {
	return t.patterns != nil && t.cfg.Shared && (t.objects == nil || !t.objects.ordered.Load())
}

// Partitions of a shared glob are those that have a file now, or all if it is watched.
func (t *filesTap) Partitions(context.Context) ([]string, error) {
	if !t.apart() {
		return []string{t.partition}, nil
	}
	l, err := t.listing(true)
	if err != nil {
		return nil, err
	}
	var names []string
	var unread [bucketsMax]bool
	for path := range l.unread {
		unread[t.bucketOf(keyOf(path))] = true
	}
	for i, files := range l.buckets {
		if len(files) > 0 || unread[i] || t.cfg.Watch {
			names = append(names, fmt.Sprintf("%s#%d", t.partition, i))
		}
	}
	if t.cfg.Watch {
		return names, nil
	}
	return names, l.unmatched
}

// bucket returns the index of a partition in a listing.
func (t *filesTap) bucket(partition string) (_ uint64, ours bool) {
	if !t.apart() {
		return 0, partition == t.partition
	}
	number, cut := strings.CutPrefix(partition, t.partition+"#")
	n, err := strconv.ParseUint(number, 10, 64)
	return n, cut && err == nil && n < bucketsMax
}

// bucketOf returns the index of the partition of a path with this key.
func (t *filesTap) bucketOf(key uint64) uint64 {
	if !t.apart() {
		return 0
	}
	return key % bucketsMax
}

// files returns the files of a partition, sorted by path, and their listing. See listing for exact. If they are needed, each pattern
// must match one.
func (t *filesTap) files(partition string, exact, needed bool) ([]found, *listing, error) {
	bucket, ours := t.bucket(partition)
	if !ours {
		return nil, nil, fmt.Errorf("open tap %s: it has no partition %s", t.partition, partition)
	}
	l, err := t.listing(exact)
	switch {
	case err != nil:
		return nil, nil, err
	case needed && l.unmatched != nil && (!t.apart() || len(l.buckets[bucket]) == 0):
		return nil, nil, l.unmatched
	}
	t.noteListing(partition, bucket, l)
	return l.buckets[bucket], l, nil
}

// Open lists the files and opens the first to read. From a mark it continues only where what comes
// before is what was read before; else the error is stream.ErrReset, with the reason. ../DESIGN.md says
// what may come and go.
func (t *filesTap) Open(_ context.Context, partition string, at stream.Position) (stream.Reader, error) {
	from, err := t.placeOf(at)
	if err != nil {
		return nil, err
	}
	return t.from(partition, from, from.name, len(at) == 0)
}

// Again implements stream.Comparer. It cuts as the reader did whose first record ended at first.
func (t *filesTap) Again(ctx context.Context, partition string, first stream.Position) (stream.Reader, error) {
	was, err := t.placeOf(first)
	if err != nil {
		return nil, err
	}
	r, err := t.from(partition, place{how: was.how}, was.name, true) // before the check, so that an input which is replaced in between is found
	if err != nil {
		return nil, err
	}
	check, err := t.Open(ctx, partition, first)
	if err != nil {
		_ = r.Close() // nothing was read
		return nil, err
	}
	return r, check.Close()
}

// from opens a partition at a place, or, if fresh, at its start. See inOrder for at.
func (t *filesTap) from(partition string, from place, at string, fresh bool) (stream.Reader, error) {
	all, _, err := t.files(partition, true, fresh) // from a mark there may be none left
	if err != nil {
		return nil, err
	}
	src, all := &files{place: from}, inOrder(all, at)
	for _, f := range all {
		src.paths, src.names = append(src.paths, f.path), append(src.names, f.name)
	}
	if t.patterns == nil {
		src.paths, src.names = []string{t.path}, []string{t.path}
	}
	if t.patterns != nil || t.cfg.Files {
		if err := src.locate(all); err != nil {
			return nil, err
		}
	}
	if t.cfg.Files {
		return &eachFile{tap: t, names: src.names[src.index:], place: src.place}, nil
	}
	return t.text(src, src.place)
}

// text returns the reader of the text of files from a place on.
func (t *filesTap) text(src *files, from place) (stream.Reader, error) {
	r, err := t.ruleAt(src, &from)
	if err != nil {
		return nil, err
	}
	src.tap = t
	src.apart = t.cfg.CSV || t.cfg.Events != nil || text.DecodesLines(t.cfg) || r.Cut == text.FramePlannedPerFile || r.Cut == text.FrameFixedBlocks && text.NamesFiles(t.cfg)
	src.whole = true
	if err := src.begin(from); err != nil {
		return nil, err
	}
	if t.cfg.Events != nil {
		return text.NewEventReader(t.cfg, src, r, from.before, from.ahead), nil
	}
	if !t.cfg.CSV {
		return text.NewReader(t.cfg, src, r, from.before), nil
	}
	rows := text.NewCSVReader(t.cfg, src, r, from.before, src.place.how == r.Hash(legacyReading))
	if src.place.offset > 0 && src.index < len(src.paths) && !src.Endless() { // Else Next does it, and can set the file aside.
		if err := rows.Resume(src.paths[src.index], src.place.offset); err != nil {
			src.Close()
			return nil, err
		}
	}
	return rows, nil
}

// files is the source of several files. What is read is ahead of what is taken.
type files struct {
	paths []string
	names []string // how positions name the paths
	tap   *filesTap
	apart bool  // no record spans two files
	pass  *pass // has a task for each path; nil: there is no ledger
	view  *view // has the objects; nil: the files are on a disk

	index int     // of the file that is read
	in    *input  // paths[index]; nil: it is to be opened, or there is none left
	had   int64   // bytes of it that were read
	sum   uint32  // CRC-32C of them, with a pass
	whole bool    // they end with a line
	ends  []int64 // bytes of each file from paths[taken] to the one before paths[index]

	skipped int // one more than the index of the last file that was skipped

	taken int    // index of the file of place
	place place  // after the last record
	all   uint32 // CRC-32C of its file before it, with a pass
	mark  []byte
}

// begin continues from a place in paths[index], or starts.
func (s *files) begin(from place) error {
	s.place, s.taken = from, s.index
	if s.index == len(s.paths) {
		return nil
	}
	if s.pass != nil {
		s.enter()
	}
	err := s.open(s.place, from.offset > 0)
	if errors.Is(err, fs.ErrNotExist) && from.offset > 0 {
		return text.ResetErrorf("%s is gone, and %d bytes of it were read before", s.paths[s.index], from.offset)
	}
	if s.Endless() && stream.ExitCode(err) == 65 {
		return nil // The first read meets it again, and the file is set aside.
	}
	if err == nil && s.in != nil && s.place.before == 0 && s.place.offset == 0 {
		s.place.head = s.in.begin(0)
	}
	return err
}

// start is where the reading of a file begins.
func (s *files) start(i int) point {
	if s.pass == nil {
		return point{}
	}
	return s.pass.todo[i].from
}

// enter moves the place to where the reading of paths[taken] begins.
func (s *files) enter() {
	at := s.start(s.taken)
	s.place.offset = at.offset
	s.place.sum = at.sum
	s.place.ahead = at.ahead
	s.all = at.all
	if s.tap.patterns != nil {
		s.place.name = s.names[s.taken]
	}
}

// open opens paths[index] at a place. A file that the pass skips has no text. One that was begun is not skipped, unless it is
// watched and gone: the records behind it would get the numbers of its own.
func (s *files) open(at place, begun bool) (err error) {
	s.had, s.sum = at.offset, s.start(s.index).all
	if s.view != nil {
		s.view.expect(s.pass.todo[s.index+1:])
	}
	cfg := s.tap.cfg
	if s.pass != nil && s.pass.todo[s.index].unsplit {
		cfg = unsplit(cfg)
	}
	s.in, err = openFor(cfg, s.view, s.paths[s.index])
	if err != nil {
		if s.pass != nil && (begun && s.pass.gone(s.index, err) || !begun && s.pass.skips(s.index, err)) {
			s.skipped = s.index + 1
			return nil
		}
		return err
	}
	s.in, err = resumeKnown(cfg, s.view, s.paths[s.index], s.in, at)
	if err != nil {
		return err
	}
	s.tap.unpacked.note(s.paths[s.index], s.in, s.had)
	if s.pass != nil {
		s.pass.begins(s.index)
	}
	return nil
}

// locate finds the file of the place among several. The files that sort before it were read. If one of them has changed since
// they were listed, that is a reset. At the first position, a change of any other file is one too.
func (s *files) locate(all []found) error {
	from := s.place
	for _, f := range all {
		switch {
		case f.changed <= from.listed:
		case f.name < from.name:
			return text.ResetErrorf("%s came or was changed after the files behind it were begun", f.path)
		case from.head.end > 0 && f.name != from.name: // nothing may be acked yet, and sinks have more of them than is known
			return text.ResetErrorf("%s came or was changed since the files were listed", f.path)
		}
		s.place.listed = max(s.place.listed, f.changed)
	}
	s.index = sort.SearchStrings(s.names, from.name)
	if s.index < len(s.paths) && s.names[s.index] == from.name {
		return nil
	}
	if from.offset > 0 {
		return text.ResetErrorf("%s is gone, and %d bytes of it were read before", from.file(), from.offset)
	}
	if s.index < len(s.paths) {
		s.place.name = s.names[s.index]
	}
	return nil
}

// Read reads from the present file, or from the next one that is not empty.
func (s *files) Read(ctx context.Context, p []byte) (int, error) {
	for s.index < len(s.paths) {
		n, err := s.readFile(ctx, p)
		if n > 0 {
			return n, nil // the next read repeats an error or EOF
		}
		if err != nil && err != io.EOF {
			return 0, err
		}
		if s.index == len(s.paths)-1 {
			return 0, io.EOF
		}
		if !s.whole && !s.apart {
			n = copy(p, []byte("\n")) // which counts as the file's
		}
		_ = s.Close()
		s.index++
		s.ends = append(s.ends, s.had+int64(n))
		s.had, s.whole = 0, true
		if s.apart {
			return 0, text.ErrNextFile
		}
		if n > 0 {
			return n, nil
		}
	}
	return 0, io.EOF
}

// readFile reads from paths[index].
func (s *files) readFile(ctx context.Context, p []byte) (int, error) {
	if s.in == nil && s.skipped == s.index+1 {
		return 0, io.EOF
	}
	if s.in == nil {
		at := s.start(s.index)
		if err := s.open(place{offset: at.offset, sum: at.sum}, false); err != nil || s.in == nil {
			return 0, cmp.Or(err, io.EOF)
		}
	}
	if !s.in.regular {
		if err := text.WaitReadable(ctx, s.in.InputFile.(*os.File)); err != nil {
			return 0, fmt.Errorf("read %s: %w", s.in.Name(), err)
		}
	}
	n, err := s.in.Read(p)
	if s.had == 0 && s.in.packed != nil && !s.tap.cfg.Raw {
		if err := text.RejectCompressedParquet(s.in.Name(), p[:n]); err != nil {
			s.in.ahead, s.in.failed = nil, err
			return 0, err
		}
	}
	s.had += int64(n)
	if n > 0 {
		s.whole = p[n-1] == '\n'
	}
	s.tap.unpacked.note(s.paths[s.index], s.in, s.had)
	if s.pass != nil {
		s.sum = crc32.Update(s.sum, castagnoli(), p[:n])
		if n == 0 && err == io.EOF {
			s.pass.ends(s.index, s.had, s.sum)
		}
	}
	return n, err
}

// StoreConsumedAhead implements text.ConsumedAheadStore.
func (s *files) StoreConsumedAhead(a text.ConsumedAhead) { s.place.ahead = a }

// LoadConsumedAhead implements text.ConsumedAheadStore.
func (s *files) LoadConsumedAhead() text.ConsumedAhead {
	s.Location() // It moves the place out of the files that have ended.
	return s.place.ahead
}

func (s *files) Consume(p []byte) stream.Position {
	for {
		n := int64(len(p))
		if len(s.ends) > 0 {
			n = min(n, s.ends[0]-s.place.offset)
		}
		s.place.add(p[:n])
		if s.pass != nil {
			s.all = crc32.Update(s.all, castagnoli(), p[:n])
		}
		if p = p[n:]; len(p) == 0 {
			break
		}
		s.next()
	}
	mark := s.place
	if s.pass != nil {
		mark.inode = progress{s.all, len(s.paths) - 1 - s.taken, s.pass.listing.closed}.pack()
	}
	if s.tap.patterns != nil && s.atEnd() {
		mark.name += "\x00" // behind it, whatever becomes of it
		mark.offset = 0
		mark.sum = sum{}
	}
	mark.group = parquet.RowPosition{}
	if s.taken == s.index {
		mark.group = s.in.groupOf(mark.offset)
	}
	if s.view != nil {
		mark.digests = s.pass.digestsAt(mark.name)
	}
	s.mark = mark.append(s.mark[:0])
	return s.mark
}

// next moves the place to the start of the next file.
func (s *files) next() {
	s.ends = s.ends[1:]
	s.taken++
	s.place.head = head{}
	s.enter()
}

// atEnd reports whether the place is known to be at the end of its file.
func (s *files) atEnd() bool {
	if len(s.ends) > 0 {
		return s.place.offset == s.ends[0]
	}
	return s.pass == nil && s.in != nil && s.in.size > 0 && s.place.offset == s.in.size
}

func (s *files) Location() (string, int64) {
	for len(s.ends) > 0 && s.place.offset == s.ends[0] {
		s.next()
	}
	path := s.paths[min(s.taken, len(s.paths)-1)]
	if s.view != nil {
		return s.view.locate(path, s.place.offset)
	}
	return path, s.place.offset
}

func (s *files) Close() error {
	if s.in != nil {
		s.in.Close()
		s.in = nil
	}
	return nil
}

// Exhausted, Live and Reopen implement text.FileSource.
func (s *files) Exhausted() bool                           { return s.index == len(s.paths) }
func (s *files) MayBlock() bool                            { return s.in != nil && !s.in.regular }
func (s *files) Reopen(path string) (io.ReadCloser, error) { return openAny(s.view, path) }
