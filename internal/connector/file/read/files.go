// Package read implements the taps that read local files and objects in a store. Package text splits their input into records.
//
// There are two ways to read:
//
//   - A pass reads a fixed set of files once, as one generation of a partition. See NewFileTap, NewGlobTap and
//     NewObjectsTap. This package plans and runs passes.
//   - A follower reads a log as it grows, across rotations. NewFollowFileTap and NewFollowGlobTap return taps of package follow.
//
// This package also carries progress from one way, path or pattern to another when a tap is edited (positionMigrator). It
// builds on filelist, which finds the files, inputfile, which opens them, and filepos, readhistory and filecatalog, which
// record what was read.
//
// Progress is stored in two forms. A position says where to resume within a generation. The read history, which package
// stream calls a ledger, says what all earlier generations have read. If a position no longer fits the input, the tap
// resets: it returns stream.ErrReset, and a new generation starts from the read history.
//
// The package never modifies its input. A reader of objects prefetches the next few in one goroutine each, which Close
// stops.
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
	"sync"

	"weir/internal/connector/file/read/filecatalog"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/file/read/readhistory"
	"weir/internal/connector/parquet"
	"weir/internal/connector/text"
	"weir/internal/record/fieldprune"
	"weir/internal/record/rowtype"
	"weir/stream"
)

// NewFileTap returns a tap that reads one file once, to its end. It decompresses gzip and zstd, and its offsets count
// the decompressed text. A tap is shared (cfg.Shared) if all nodes of its role see the same files. A large uncompressed
// file of such a tap is split into up to 64 byte ranges, which several nodes read.
func NewFileTap(path string, cfg text.Config) (stream.Tap, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("tap file %s: %w", path, err)
	}
	if path == "" {
		return nil, errors.New("tap file: the path is empty")
	}
	if cfg.Shared && text.CanStartAtAnyLine(cfg) && !inputfile.MayNeedDecoding(path, cfg) {
		// The PartitionScope tells weir that the input is shared, and that it is replayable: it can be read again.
		return &rangesTap{PartitionScope: text.NewPartitionScope(true, true), cfg: cfg, path: path, rangeBytes: minRangeBytes}, nil
	}
	// A file is always replayable, whether it is shared or not.
	return &filesTap{PartitionScope: text.NewPartitionScope(cfg.Shared, true), Lister: filelist.ForFile(path, cfg)}, nil
}

// filesTap reads files one after another as a single partition. A line never continues from one file into the next. A
// shared glob, which all nodes of the role read together, has several partitions instead, and assigns each file to one
// of them by a hash of its path.
type filesTap struct {
	text.PartitionScope // reports whether the input is shared, and whether it is replayable
	*filelist.Lister    // finds the files, and holds the settings of the tap

	lastPolls    pollCache              // what each partition looked like when it was last checked for new files
	localHistory readhistory.LocalStore // complete copies of the partitions' read histories
	passLists    passListStore          // the files of each partition's current generation
	damaged      damagedFiles           // the files that wait until all others are read
	versions     versionMemory          // only with `records: file`
	inputStats                          // counts of files, and the unreadable ones, for "weir status"
	idleReasons  sync.Map               // for each partition, a string that says why it is producing no records, for "weir status"

	compressionRatios inputfile.CompressionRatios // for expressing the tap's lag in compressed bytes
}

// Partitions implements stream.Tap. A shared glob returns the partitions that currently have a file. A watching tap
// (cfg.Watch), which keeps running and reads new files as they appear, returns all of them.
func (t *filesTap) Partitions(context.Context) ([]string, error) {
	if !t.IsPartitioned() {
		return []string{t.Partition}, nil
	}
	// Make a fresh listing instead of reusing a recent one.
	l, err := t.Listing(true)
	if err != nil {
		return nil, err
	}
	var names []string
	var hasUnreadable [filelist.MaxBuckets]bool
	for path := range l.Unreadable {
		hasUnreadable[t.BucketOfHash(filepos.HashPath(path))] = true
	}
	for i, files := range l.Buckets {
		if len(files) > 0 || hasUnreadable[i] || t.Config.Watch {
			names = append(names, fmt.Sprintf("%s#%d", t.Partition, i))
		}
	}
	if t.Config.Watch {
		return names, nil
	}
	return names, l.NoMatchErr
}

// listPartition returns the files of a partition, sorted by path, and the listing that they come from. Unless fresh is
// set, a recent listing may be reused. With mustMatch, a pattern that matches no file is an error.
func (t *filesTap) listPartition(partition string, fresh, mustMatch bool) ([]filelist.File, *filelist.Listing, error) {
	bucket, ours := t.BucketOfPartition(partition)
	if !ours {
		return nil, nil, fmt.Errorf("open tap %s: it has no partition %s", t.Partition, partition)
	}
	l, err := t.Listing(fresh)
	switch {
	case err != nil:
		return nil, nil, err
	case mustMatch && l.NoMatchErr != nil && (!t.IsPartitioned() || len(l.Buckets[bucket]) == 0):
		return nil, nil, l.NoMatchErr
	}
	t.recordUnreadable(partition, bucket, l)
	return l.Buckets[bucket], l, nil
}

// Open lists the files and opens the first one to read. It resumes from a position only if the input before that is
// still what was read. Otherwise it returns stream.ErrReset with the reason. ../DESIGN.md describes which changes are
// tolerated.
func (t *filesTap) Open(ctx context.Context, partition string, position stream.Position) (stream.Reader, error) {
	if t.logsInputs() {
		return incrementalTap{filesTap: t}.Open(ctx, partition, position)
	}
	from, err := t.parsePosition(position)
	if err != nil {
		return nil, err
	}
	return t.openFrom(partition, from, from.Name, len(position) == 0)
}

// Again implements stream.Comparer. It reopens the partition at its start, and checks that the input has not been
// replaced. first is the position after the first record of an earlier read. If that record no longer ends there, Again
// returns stream.ErrReset. The new reader uses the same framing settings as the earlier one, which first identifies by a
// hash (ruleHash).
func (t *filesTap) Again(ctx context.Context, partition string, first stream.Position) (stream.Reader, error) {
	if t.logsInputs() {
		return incrementalTap{filesTap: t}.Again(ctx, partition, first)
	}
	firstPos, err := t.parsePosition(first)
	if err != nil {
		return nil, err
	}
	// Open at the start before checking, to catch a replacement between the two.
	r, err := t.openFrom(partition, filepos.Position{RuleHash: firstPos.RuleHash}, firstPos.Name, true)
	if err != nil {
		return nil, err
	}
	check, err := t.Open(ctx, partition, first)
	if err != nil {
		_ = r.Close() // Nothing was read.
		return nil, err
	}
	return r, check.Close()
}

// openFrom opens a partition at pos, or at its beginning if atStart is set.
//
// A generation must keep the order of files with which it began, but earlier releases sorted the files differently. The
// form of the file name in a position shows which order applies. positionName is that name, from any position of this
// generation, or "" for a new generation.
func (t *filesTap) openFrom(partition string, pos filepos.Position, positionName string, atStart bool) (stream.Reader, error) {
	// Make a fresh listing. The patterns must match only at the start: when resuming, all files may have been removed.
	all, _, err := t.listPartition(partition, true, atStart)
	if err != nil {
		return nil, err
	}
	src, all := &multiFileSource{pos: pos}, filelist.InReadOrder(all, positionName)
	for _, f := range all {
		src.paths, src.names = append(src.paths, f.Path), append(src.names, f.Name)
	}
	if t.Patterns == nil {
		src.paths, src.names = []string{t.Path}, []string{t.Path}
	}
	// Find the file that pos names. Positions name a file if the tap has patterns, or if each file is one record (cfg.Files).
	if t.Patterns != nil || t.Config.Files {
		if err := src.findResumeFile(all); err != nil {
			return nil, err
		}
	}
	if t.Config.Files {
		return &wholeFileReader{tap: t, names: src.names[src.readIndex:], pos: src.pos}, nil
	}
	return t.newTextReader(src, src.pos)
}

// newTextReader returns the reader that splits src into lines, blocks, events or CSV rows, starting at from.
func (t *filesTap) newTextReader(src *multiFileSource, from filepos.Position) (stream.Reader, error) {
	// The framing rule says where records end. All readers of a generation must use the same one.
	rule, err := t.chooseRule(src, &from)
	if err != nil {
		return nil, err
	}
	src.tap, src.buffers = t, rule.Buffers
	// A record must not span two files for {input}, or if the input is CSV, has multi-line events, is pruned, has buffers, or is converted to UTF-8.
	// The same holds if the framing mode, rule.Cut, plans blocks for each file, or makes fixed-size blocks that carry the name of their file.
	src.splitAtFileEnd = t.hasPerInputSinks() || t.Config.CSV || t.Config.Events != nil || text.DecodesLines(t.Config) || text.HasStoredColumns(t.Config) ||
		rule.Buffers != text.NoBuffers || rule.Cut == text.FramePlannedPerFile || rule.Cut == text.FrameFixedBlocks && text.NamesFiles(t.Config)
	src.atLineEnd = true
	if err := src.startAt(from); err != nil {
		return nil, err
	}
	if t.Config.Events != nil {
		return text.NewEventReader(t.Config, src, rule, from.PartitionOffset, from.EventOverlap), nil
	}
	if !t.Config.CSV {
		return text.NewReader(t.Config, src, rule, from.PartitionOffset), nil
	}
	// Early releases parsed some CSV rows differently, and a generation keeps the parser with which it began. The last
	// argument selects the old parser if the position's hash of the framing settings was computed for it.
	rows := text.NewCSVReader(t.Config, src, rule, from.PartitionOffset, src.pos.RuleHash == rule.Hash(legacyCSVDialect))
	// Prepare to resume in the middle of a CSV file. Endless is true for a watching tap, which must skip a bad file instead
	// of failing. Such a tap leaves this step to the reader's Next method, which can do that.
	if src.pos.Offset > 0 && src.readIndex < len(src.paths) && !src.Endless() {
		if err := rows.Resume(src.paths[src.readIndex], src.pos.Offset); err != nil {
			src.Close()
			return nil, err
		}
	}
	return rows, nil
}

// multiFileSource is the text.Source that concatenates a list of files.
//
// The text reader buffers its input, so the source tracks two points. The read point (readIndex, readOffset) is how far
// Read has come. The position (posIndex, pos) is where the last record ended, and may be several files further back.
type multiFileSource struct {
	paths          []string
	names          []string // the name of each path in positions
	tap            *filesTap
	splitAtFileEnd bool           // no record may span two files
	buffers        text.BufferUse // that of the framing rule
	// pass is derived from the read history, and has a task for each path, which says where to start reading that file. It
	// is nil if the tap keeps no read history.
	pass      *pass
	storeView *inputfile.ObjectView // presents the objects of a store as files; nil for local files

	readIndex     int             // index in paths of the file being read
	file          *inputfile.File // paths[readIndex]; nil if it is not open yet, or no file is left
	readOffset    int64           // bytes read of that file
	readCRC       uint32          // CRC-32C of those bytes, if pass is set
	atLineEnd     bool            // those bytes end with a complete line
	finishedSizes []int64         // text sizes of paths[posIndex:readIndex]

	// rowTypes has the types of those among paths[posIndex:readIndex+1] that have typed values, by index.
	rowTypes map[int]*rowtype.Row
	// binaryValues belongs to paths[binaryIndex], which was opened last. It outlives file, whose last text may not be consumed yet.
	binaryValues *text.BinaryValues
	binaryIndex  int

	catalogEntry filecatalog.Entry // describes what was read of file, if pass is set and the tap has a catalog

	afterLastSkipped int // one more than the index of the last skipped file

	posIndex   int              // index in paths of the file that pos is in
	pos        filepos.Position // just after the last record
	posCRC     uint32           // CRC-32C of that file up to pos, if pass is set
	encodedPos []byte           // reused buffer for the encoded pos
}

// startAt opens paths[readIndex] at from, which is a position within that file or the start of the partition.
func (s *multiFileSource) startAt(from filepos.Position) error {
	s.pos, s.posIndex = from, s.readIndex
	if s.readIndex == len(s.paths) {
		return nil
	}
	if s.pass != nil {
		s.movePosToFileStart()
	}
	err := s.openCurrent(s.pos, from.Offset > 0)
	if errors.Is(err, fs.ErrNotExist) && from.Offset > 0 {
		return text.ResetErrorf("%s is gone, and %d bytes of it were read before", s.paths[s.readIndex], from.Offset)
	}
	// Exit code 65 (EX_DATAERR) marks malformed input, which does not stop a watching tap.
	mayDefer := s.pass != nil && s.pass.mayDeferDamage() && from.Offset == 0 && len(s.paths) > 1
	if (s.Endless() || mayDefer) && stream.ExitCode(err) == 65 {
		return nil // Bad data: the first read hits the error again, and the file is skipped or deferred.
	}
	// The first position carries a checksum of the start of the file, which reveals a replaced file later.
	if err == nil && s.file != nil && s.pos.PartitionOffset == 0 && s.pos.Offset == 0 {
		s.pos.Head = s.file.PeekHeadChecksum(0)
	}
	return err
}

// startOffset returns where the reading of paths[i] starts. That is 0 unless an earlier generation has read a part of
// the file.
func (s *multiFileSource) startOffset(i int) filepos.ChecksummedOffset {
	if s.pass == nil {
		return filepos.ChecksummedOffset{}
	}
	return s.pass.tasks[i].from
}

// movePosToFileStart sets pos to where the reading of paths[posIndex] starts.
func (s *multiFileSource) movePosToFileStart() {
	start := s.startOffset(s.posIndex)
	s.pos.Offset = start.Offset
	s.pos.TrailingSum = start.TrailingSum
	s.pos.EventOverlap = start.EventOverlap
	s.posCRC = start.FullCRC
	if s.tap.Patterns != nil {
		s.pos.Name = s.names[s.posIndex]
	}
}

// openCurrent opens paths[readIndex] at pos. If the file cannot be opened, the pass may decide to skip it. s.file then
// stays nil, and the file counts as empty.
//
// Skipping the rest of a partly read file is dangerous: the following records would get the sequence numbers of the
// skipped ones, and sinks might drop them as duplicates. That is done only if a watching tap finds the file deleted.
func (s *multiFileSource) openCurrent(pos filepos.Position, partlyRead bool) (err error) {
	s.readOffset, s.readCRC = pos.Offset, s.startOffset(s.readIndex).FullCRC
	if s.storeView != nil {
		s.pass.prefetchAfter(s.readIndex)
	}
	cfg := s.tap.Config
	if s.pass != nil {
		cfg = s.pass.tasks[s.readIndex].jsonConversion.Apply(cfg)
	}
	s.file, err = inputfile.Open(cfg, s.storeView, s.paths[s.readIndex])
	if err != nil {
		if s.pass != nil && (partlyRead && s.pass.isWatchedFileRemoved(s.readIndex, err) || !partlyRead && s.pass.skipOnOpenError(s.readIndex, err)) {
			s.afterLastSkipped = s.readIndex + 1
			return nil
		}
		return err
	}
	if s.buffers != text.NoBuffers {
		s.binaryValues, s.binaryIndex = s.file.CollectBinaryValues(s.buffers, pos.Offset), s.readIndex
	}
	// Seek to pos, and verify its checksum. A mismatch may mean that pos dates from before the conversion of JSON documents.
	// The file is then reopened without it.
	s.file, err = inputfile.SeekWithLegacyJSONFallback(cfg, s.storeView, s.paths[s.readIndex], s.file, pos)
	if err != nil {
		return err
	}
	// Update the file's ratio of text size to compressed size.
	s.tap.compressionRatios.Record(s.paths[s.readIndex], s.file, s.readOffset)
	if s.pass != nil {
		s.pass.startTask(s.readIndex)
		start := filepos.TextID{Size: s.readOffset, Checksum: s.readCRC}
		s.catalogEntry = filecatalog.Entry{Path: s.paths[s.readIndex], From: start, To: start}
	}
	return nil
}

// findResumeFile sets readIndex to the file that pos is in. It returns stream.ErrReset if it is unsafe to resume there,
// because a file has appeared or changed since the reader that produced pos listed the files.
func (s *multiFileSource) findResumeFile(all []filelist.File) error {
	from := s.pos
	for _, f := range all {
		switch {
		// ageCutoff is the newest ctime that was in that listing, so a file that is no newer is unchanged.
		case f.Ctime <= from.AgeCutoff:
		case f.Name < from.Name: // The file has changed, but it sorts before pos, and so counts as read.
			return text.ResetErrorf("%s was added or changed after later files were started", f.Path)
		// Only a generation's first position has head, a checksum of the file's start. At that position, possibly nothing is
		// acked yet, but sinks may already have records from later files. A change to one of those is therefore unsafe too.
		case from.Head.End > 0 && f.Name != from.Name:
			return text.ResetErrorf("%s was added or changed since the files were listed", f.Path)
		}
		s.pos.AgeCutoff = max(s.pos.AgeCutoff, f.Ctime)
	}
	s.readIndex = sort.SearchStrings(s.names, from.Name)
	if s.readIndex < len(s.paths) && s.names[s.readIndex] == from.Name {
		return nil
	}
	if from.Offset > 0 {
		return text.ResetErrorf("%s is gone, and %d bytes of it were read before", from.Path(), from.Offset)
	}
	if s.readIndex < len(s.paths) {
		s.pos.Name = s.names[s.readIndex]
	}
	return nil
}

// Read implements text.Source. It reads from the current file, or from the next one that is not empty.
func (s *multiFileSource) Read(ctx context.Context, p []byte) (int, error) {
	for s.readIndex < len(s.paths) {
		n, err := s.readCurrent(ctx, p)
		if n > 0 {
			s.recordRowType()
			return n, nil // The next read repeats any error or EOF.
		}
		if err != nil && err != io.EOF {
			return 0, err
		}
		if s.readIndex == len(s.paths)-1 {
			return 0, io.EOF
		}
		if !s.atLineEnd && !s.splitAtFileEnd {
			n = copy(p, []byte("\n")) // Supply the missing final newline. It counts as part of the file.
		}
		_ = s.Close()
		s.readIndex++
		s.finishedSizes = append(s.finishedSizes, s.readOffset+int64(n))
		s.readOffset, s.atLineEnd = 0, true
		if s.splitAtFileEnd {
			return 0, text.ErrNextFile
		}
		if n > 0 {
			return n, nil
		}
	}
	return 0, io.EOF
}

// readCurrent reads from paths[readIndex], and opens the file first if necessary.
func (s *multiFileSource) readCurrent(ctx context.Context, p []byte) (int, error) {
	if s.file == nil && s.afterLastSkipped == s.readIndex+1 {
		return 0, io.EOF
	}
	if s.file == nil {
		start := s.startOffset(s.readIndex)
		if err := s.openCurrent(filepos.Position{Offset: start.Offset, TrailingSum: start.TrailingSum}, false); err != nil || s.file == nil {
			return 0, cmp.Or(err, io.EOF)
		}
	}
	if !s.file.IsRegular {
		if err := text.WaitReadable(ctx, s.file.InputFile.(*os.File)); err != nil {
			return 0, fmt.Errorf("read %s: %w", s.file.Name(), err)
		}
	}
	n, err := s.readWithinPass(p)
	if s.readOffset == 0 && !s.tap.Config.Raw { // cfg.Raw turns off checks of the format.
		if err := s.file.RejectCompressedParquet(p[:n]); err != nil {
			return 0, err
		}
	}
	s.readOffset += int64(n)
	if n > 0 {
		s.atLineEnd = p[n-1] == '\n'
	}
	s.tap.compressionRatios.Record(s.paths[s.readIndex], s.file, s.readOffset)
	if s.pass != nil {
		s.readCRC = crc32.Update(s.readCRC, filepos.CRCTable(), p[:n])
		if s.tap.Config.LedgerDir != "" {
			s.catalogEntry.AddText(p[:n], filepos.TextID{Size: s.readOffset, Checksum: s.readCRC}, s.tap.Config.CSV)
		}
		if n == 0 && err == io.EOF {
			if err := s.checkUnchanged(ctx); err != nil {
				return 0, err
			}
			s.pass.finishTask(s.readIndex, s.readOffset, s.readCRC)
		}
	}
	return n, err
}

// readWithinPass reads from the open file, and leaves out the lines that belong to the next generation.
func (s *multiFileSource) readWithinPass(p []byte) (int, error) {
	if s.pass == nil {
		return s.file.Read(p)
	}
	left := s.pass.bytesLeft(s.readIndex, s.readOffset)
	if left == 0 {
		return 0, io.EOF
	}
	return s.file.Read(p[:min(int64(len(p)), left)])
}

// StoreConsumedAhead implements text.ConsumedAheadStore. A container's log may interleave the lines of a multi-line
// event on stdout with those of one on stderr. An event that was emitted may then include lines that lie after pos.
// StoreConsumedAhead records in pos how far those lines extend, so that a reader that resumes there skips them.
func (s *multiFileSource) StoreConsumedAhead(a text.ConsumedAhead) { s.pos.EventOverlap = a }

// LoadConsumedAhead implements text.ConsumedAheadStore.
func (s *multiFileSource) LoadConsumedAhead() text.ConsumedAhead {
	s.Location() // Called for its side effect: it moves pos out of finished files.
	return s.pos.EventOverlap
}

// Consume implements text.Source. It advances pos past the bytes of one record, and returns the encoded position.
func (s *multiFileSource) Consume(p []byte) stream.Position {
	for {
		n := int64(len(p))
		if len(s.finishedSizes) > 0 {
			n = min(n, s.finishedSizes[0]-s.pos.Offset)
		}
		s.pos.Advance(p[:n])
		if s.pass != nil {
			s.posCRC = crc32.Update(s.posCRC, filepos.CRCTable(), p[:n])
		}
		if p = p[n:]; len(p) == 0 {
			break
		}
		s.movePosToNextFile()
	}
	pos := s.pos
	if s.pass != nil {
		// Positions have an inode field, which only a follower needs. A pass packs its progress into that field instead: the CRC
		// of the current file so far, the number of files left, and the number of directories that it could not list.
		pos.Inode = filepos.PassProgress{FullCRC: s.posCRC, FilesLeft: len(s.paths) - 1 - s.posIndex, InaccessibleDirs: s.pass.listing.InaccessibleDirs}.Pack()
	}
	if s.tap.Patterns != nil && s.posAtFileEnd() {
		pos.Name += "\x00" // Sort just after this file, so that later changes to it do not matter.
		pos.Offset = 0
		pos.TrailingSum = filepos.TrailingChecksum{}
	}
	// In a Parquet file, record the row group at which decoding can resume.
	pos.RowGroup = parquet.RowPosition{}
	if s.posIndex == s.readIndex {
		pos.RowGroup = s.file.RowGroupFor(pos.Offset)
	}
	if s.pass != nil {
		pos.Digests = s.pass.digestsAt(pos.Name)
	}
	s.encodedPos = pos.Append(s.encodedPos[:0])
	return s.encodedPos
}

// movePosToNextFile moves pos out of a finished file, to the start of the next one.
func (s *multiFileSource) movePosToNextFile() {
	s.finishedSizes = s.finishedSizes[1:]
	delete(s.rowTypes, s.posIndex)
	s.posIndex++
	s.pos.Head = filepos.HeadChecksum{}
	s.movePosToFileStart()
}

// posAtFileEnd reports whether pos is known to be at the end of its file.
func (s *multiFileSource) posAtFileEnd() bool {
	if len(s.finishedSizes) > 0 {
		return s.pos.Offset == s.finishedSizes[0]
	}
	return s.pass == nil && s.file != nil && s.file.Size > 0 && s.pos.Offset == s.file.Size
}

// Location implements text.Source. It returns the file and offset of the next record, and moves pos out of finished
// files.
func (s *multiFileSource) Location() (string, int64) {
	for len(s.finishedSizes) > 0 && s.pos.Offset == s.finishedSizes[0] {
		s.movePosToNextFile()
	}
	path := s.paths[min(s.posIndex, len(s.paths)-1)]
	if s.storeView != nil {
		return s.storeView.ObjectOffset(path, s.pos.Offset)
	}
	return path, s.pos.Offset
}

// BinaryValues implements text.BinarySource.
func (s *multiFileSource) BinaryValues() (*text.BinaryValues, int64) {
	if s.binaryValues == nil {
		return nil, 0
	}
	s.Location() // Called for its side effect: it moves pos out of finished files.
	if s.posIndex != s.binaryIndex {
		return nil, 0
	}
	return s.binaryValues, s.pos.Offset
}

func (s *multiFileSource) Close() error {
	if s.file != nil {
		s.file.Close()
		s.file = nil
		s.catalogEntry.Save(s.tap.Config.LedgerDir)
	}
	return nil
}

// Exhausted and the next two methods implement text.FileSource.
func (s *multiFileSource) Exhausted() bool { return s.readIndex == len(s.paths) }
func (s *multiFileSource) MayBlock() bool  { return s.file != nil && !s.file.IsRegular }
func (s *multiFileSource) Reopen(path string) (io.ReadCloser, error) {
	return inputfile.OpenAnyEncoding(s.storeView, path)
}

// FirstListedPath implements text.ListedSource. A pipe can be opened only once, so it does not count.
func (s *multiFileSource) FirstListedPath() string {
	if s.pass == nil || len(s.pass.files) == 0 || !s.pass.files[0].IsRegular {
		return ""
	}
	return s.pass.files[0].Path
}

// NewGlobTap returns a tap that reads each file that matches one of the patterns once. It takes the patterns in order,
// and the files of one pattern sorted by path. The files form one partition. If all nodes see the same files
// (cfg.Shared), they form up to 64 partitions instead, with no order among them, so that the nodes can divide the work.
//
// Patterns use shell syntax, including alternatives in braces such as {a,b}.log, plus `**` for any number of
// directories. They are expanded when the tap is opened. A pattern that matches nothing is an error, unless the tap
// watches for new files.
//
// The tap skips the pipeline's own outputs, and any directory, named pipe, socket or device that only a wildcard
// matches. A file that cannot be opened is logged, counted in the status and left for a later run.
func NewGlobTap(patterns []string, cfg text.Config) (stream.Tap, error) {
	files, err := filelist.ForPatterns(patterns, cfg)
	if err != nil {
		return nil, err
	}
	// The argument true declares that the tap's input can be read again, as files always can. cfg.LedgerDir is where
	// the tap stores a read history that is too large for the Raft log.
	return &filesTap{PartitionScope: text.NewPartitionScope(cfg.Shared, true), Lister: files, localHistory: readhistory.LocalStore{Dir: cfg.LedgerDir}}, nil
}

// WholeRows returns a new reader of the rows that the tap prunes. That keeps no file open.
func (t *filesTap) WholeRows() fieldprune.RowReader {
	return inputfile.NewRowReader(t.Config)
}

// WholeRows implements text.PrunedSource.
func (s *multiFileSource) WholeRows() fieldprune.RowReader { return s.tap.WholeRows() }
