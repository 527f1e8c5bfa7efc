package read

import (
	"context"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/connector"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/follow"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/text"
	"weir/stream"
)

// This file lets an edited tap finish the generation that it was reading when its process was killed. After a kill,
// sinks may hold records that the Raft log has no checkpoint for. Only the same generation resends those with the same
// IDs, which lets sinks drop them as duplicates. That is possible in two cases: the generation has a journal, or its
// files are unchanged and only their directory has moved.
//
// A reset, below, is a stream.ErrReset. It means that the generation cannot continue, and a new one must start.

// ResumePrevious implements connector.PositionMigrator. previous is the stored progress of a partition from before the
// edit, and pipelineDir is the directory of the pipeline file. The result is a tap that finishes that partition's
// generation, or nil if that is not possible.
func (pm positionMigrator) ResumePrevious(ctx context.Context, pipelineDir string, previous connector.PartitionProgress) stream.Tap {
	t := pm.tap
	pos, _ := filepos.Decode(previous.Position)
	// The format of the read history shows what kind of tap wrote it, and the partition's name encodes its paths or patterns.
	format, oldPaths := follow.FormatOf(previous), pm.parsePartitionName(previous.Partition)
	mayBeSameInput := format == pm.format && t.Objects == nil && filepath.Base(previous.Partition) == filepath.Base(t.Partition) &&
		(previous.Partition == t.Partition || mayHaveMoved(pipelineDir, oldPaths.baseDir(), pm.parsePartitionName(t.Partition).baseDir()))
	switch {
	// The generation has a journal if it followed a glob (FormatGlob), or if it followed a single file (FormatFileAcked) and
	// its positions lack ruleHash. That is the hash of the settings that split text into records. A tap with a journal omits
	// it, because it never splits the same text again.
	case format == follow.FormatGlob, format == follow.FormatFileAcked && pos.RuleHash == 0:
		return pm.followTapFor(previous)
	// With {input}, the unfinished files start over, and so their records need not keep their IDs.
	case !mayBeSameInput, t.hasPerInputSinks(), len(oldPaths.patterns) != max(len(t.Patterns), 1):
		return nil
	// A single followed file without a journal: finish its generation at the current end of the moved file.
	case format == follow.FormatFileAcked:
		if _, err := filelist.StatRegular(t.Path); err != nil {
			return nil
		}
		return follow.FinishMoved(followSpec(t.Path, nil, t.Config, false))
	// A position includes a file name, except in a tap that reads the text of one fixed file. The old and the new tap must
	// agree in this, or the position is of no use.
	case (pos.Name == "") != (t.Patterns == nil && !t.Config.Files):
		return nil
	}
	// Translate the previous read history to the current paths.
	history, err := pm.MergeHistories(ctx, pipelineDir, connector.PartitionProgress{Partition: t.Partition},
		[]connector.PartitionProgress{{Partition: previous.Partition, ReadHistory: previous.ReadHistory}})
	if err != nil {
		return nil // The tap's own partition reports the error.
	}
	return movedPassTap{incrementalTap{t, history}, isMissing(oldPaths.baseDir())}
}

// movedPassTap continues a pass (one scan over a fixed set of files) that was started in another directory.
type movedPassTap struct {
	incrementalTap
	oldDirMissing bool // that directory no longer exists
}

// Again reopens the pass at its start, and checks it against the position of its first record.
func (t movedPassTap) Again(ctx context.Context, _ string, first stream.Position) (stream.Reader, error) {
	pos, _, err := t.translatePosition(ctx, first)
	if err != nil {
		return nil, err
	}
	return t.incrementalTap.Again(ctx, t.Partition, pos.Append(nil))
}

func (t movedPassTap) Open(ctx context.Context, _ string, position stream.Position) (stream.Reader, error) {
	pos, copied, err := t.translatePosition(ctx, position)
	if err != nil {
		return nil, err
	}
	r, err := t.incrementalTap.Open(ctx, t.Partition, pos.Append(nil))
	// If the old directory is gone and the files are not copies, they were just renamed, and their ctimes still show which
	// ones were read. Otherwise the files before the position must be verified.
	if err != nil || t.oldDirMissing && !copied {
		return r, err
	}
	if err := r.(passReader).verifyBytesBefore(ctx, pos); err != nil {
		_ = r.Close() // Nothing was read.
		return nil, err
	}
	return r, nil
}

// translatePosition rewrites a position to refer to the current files, and reports whether those are copies. It picks
// the file whose path shares the longest suffix with the old one. The error is a reset unless that file has the text
// that was read.
func (t movedPassTap) translatePosition(ctx context.Context, position stream.Position) (pos filepos.Position, copied bool, err error) {
	pos, _ = filepos.Decode(position) // The position was validated when this tap was created.
	// The arguments request a fresh listing, in which a pattern may match no file.
	files, _, err := t.listPartition(t.Partition, true, false)
	if pos.Name == "" || err != nil {
		return pos, false, err
	}
	oldPath := pos.Path()
	if len(files) == 0 {
		return pos, false, text.ResetErrorf("%s is gone", oldPath)
	}
	f := slices.MaxFunc(files, func(a, b filelist.File) int {
		return commonSuffixLen(a.Path, oldPath) - commonSuffixLen(b.Path, oldPath)
	})
	// The entry describes the text that was read from the file, by its length and checksum.
	entry := filepos.Entry{Size: pos.Offset, CRC: pos.PassProgress().FullCRC}
	// A trailing zero byte marks a position just after the file, so all of it was read.
	if strings.HasSuffix(pos.Name, "\x00") {
		entry.Size = inputfile.NoLimit
	}
	prefix, err := inputfile.ScanRecordedPrefix(ctx, t.Config, nil, f.Path, entry)
	// A pass adds a newline to a file that lacks a final one, so the stored checksum may include that byte.
	withNewline := prefix.End
	withNewline.Advance([]byte{'\n'})
	hasSameText := t.Config.Files || prefix.End.FullCRC == entry.CRC || withNewline.FullCRC == entry.CRC
	if err != nil || filepath.Base(f.Path) != filepath.Base(oldPath) || !hasSameText {
		return pos, false, text.ResetErrorf("cannot find the file that was read as %s", oldPath)
	}
	if f.Path != oldPath {
		pos.Name, pos.Digests = strings.Replace(pos.Name, oldPath, f.Path, 1), filepos.Digests{} // The digests cover the old paths.
	}
	// ageCutoff is the newest ctime that the pass listed, and later files count as new. Copies have later ctimes, so raise
	// it to include them.
	if copied = f.Ctime > pos.AgeCutoff; copied {
		for _, f := range files {
			pos.AgeCutoff = max(pos.AgeCutoff, f.Ctime)
		}
	}
	return pos, copied, nil
}

// commonSuffixLen returns the length in bytes of the longest common suffix of a and b.
func commonSuffixLen(a, b string) (n int) {
	for n < min(len(a), len(b)) && a[len(a)-1-n] == b[len(b)-1-n] {
		n++
	}
	return n
}

// verifyBytesBefore returns a reset unless the files that the pass considers finished hold as much text as was read
// before pos. A pass normally recognizes new files by their ctimes, which does not work for copies, since all of their
// ctimes are new.
func (p *pass) verifyBytesBefore(ctx context.Context, pos filepos.Position) error {
	var total, maxAddedNewlines int64
	// Add up how much text this generation must have read from the finished files. That excludes what earlier generations
	// have read, which is in the history. The pass may also have added a newline to each file that lacks a final one.
	for _, f := range p.alreadyRead {
		scan, err := inputfile.ScanPrefix(ctx, p.tap.Config, nil, f.Path, 0, inputfile.NoLimit)
		if err != nil {
			return err
		}
		newBytes := scan.End.Offset
		if e := p.history.Files[f.PathHash]; e.Size <= newBytes {
			newBytes -= e.Size
		}
		// With Files, each file is one record, and a position counts files instead of bytes.
		if p.tap.Config.Files {
			newBytes = min(newBytes, 1)
		}
		total += newBytes
		if scan.LastLineEnd != scan.End || scan.End.Offset == 0 {
			maxAddedNewlines++
		}
	}
	inCurrentFile := pos.Offset
	if pos.Offset > 0 {
		inCurrentFile -= p.history.Files[filepos.HashPath(pos.Path())].Size
	}
	// partitionOffset is all that the generation has read. Without the current file's part, it must equal total, give or
	// take the added newlines.
	if difference := pos.PartitionOffset - inCurrentFile - total; total > 0 && (difference < 0 || difference > maxAddedNewlines) {
		return text.ResetErrorf("the files before %s differ from those that were read", pos.Path())
	}
	return nil
}
