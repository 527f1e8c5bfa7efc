// Package follow implements the taps that read logs as they grow, across rotations, like `tail -F`. NewTap returns one.
//
//   - A follower supplies the bytes of one path, and moves from each rotated file to the next.
//   - A followTap emits a record for each line of one follower. Its generation lasts across restarts.
//   - A JournaledTap emits blocks or events, or follows a glob. Timing then decides where records end, so it syncs them to a
//     recordJournal before it sends them. Its tailReader polls a fileTail for each path, and a tailSet manages the tails of a glob.
//
// An OffsetStore holds how far each file is acked, and is the read history of these taps. Package read migrates it after an edit,
// through the functions in migration.go. No reader starts a goroutine.
package follow

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"weir/internal/base/fileformat"
	"weir/internal/base/glob"
	"weir/internal/connector"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/text"
	"weir/stream"
)

// Spec describes a following tap.
type Spec struct {
	// Path is the followed path. With Glob, it is the name of the partition.
	Path string
	// Glob finds the files to follow. It is nil if the tap follows a single path.
	Glob   *filelist.Lister
	Config text.Config
	// FromEnd makes the tap skip the complete lines that exist at its first start.
	FromEnd bool
	// NewMigrator returns the tap's position migrator. isJournaled is false for a tap that cannot replay a journal.
	NewMigrator func(isJournaled bool) connector.PositionMigrator
}

// NewTap returns the tap that s describes.
func NewTap(s Spec) (stream.Tap, error) {
	if err := s.Config.Validate(); err != nil {
		return nil, fmt.Errorf("tap follow %s: %w", s.Path, err)
	}
	if s.Glob == nil && fileformat.Compression(s.Path) != "" {
		return nil, fmt.Errorf("tap follow %s: a compressed file cannot be followed", s.Path)
	}
	t := s.lineTap()
	// The scope says whether all nodes of the role see the same files, and whether the input can be read again, which is
	// always true of a file.
	t.PartitionScope = text.NewPartitionScope(s.Config.Shared, true)
	if s.Glob != nil || s.Config.Block || s.Config.Events != nil {
		return newJournaledFollowTap(t, s.Glob), nil
	}
	return t, nil
}

func (s Spec) lineTap() *followTap {
	return &followTap{cfg: s.Config, path: s.Path, fromEnd: s.FromEnd, newMigrator: s.NewMigrator}
}

// followTap follows one path, and emits one record per line. The sequence numbers of these records do not depend on
// timing, so a generation lasts across restarts.
type followTap struct {
	text.PartitionScope
	cfg         text.Config
	path        string
	fromEnd     bool
	newMigrator func(isJournaled bool) connector.PositionMigrator

	// startPos is the start of the first file that was read. Lag is measured from there until the first ack.
	startPos atomic.Pointer[filepos.Position]
	// rejectedPos is the last position that Open rejected because it was made with other settings. With fromEnd, the
	// next generation starts there, instead of skipping to the end again.
	rejectedPos atomic.Pointer[filepos.Position]
	idleReasons // lets the status explain why the tap is producing no records
}

func (t *followTap) Partitions(context.Context) ([]string, error) {
	return []string{glob.EscapeInvalidUTF8(t.path)}, nil
}

// checkPartition returns an error unless partition is the tap's only one.
func (t *followTap) checkPartition(partition string) error {
	if partition != glob.EscapeInvalidUTF8(t.path) {
		return fmt.Errorf("open tap %s: it has no partition %s", t.path, partition)
	}
	return nil
}

// lineFramingRule returns the rule by which the tap splits text into records. Each position stores a hash of the rule,
// so that changed settings are detected.
func (t *followTap) lineFramingRule() text.FramingRule {
	return text.NewFramingRule(t.cfg, text.FrameLines)
}

// Open implements stream.Tap. Given a position, it first searches for the file that the position is in.
func (t *followTap) Open(ctx context.Context, partition string, position stream.Position) (stream.Reader, error) {
	if err := t.checkPartition(partition); err != nil {
		return nil, err
	}
	rule := t.lineFramingRule()
	if t.fromEnd && len(position) == 0 {
		end := EndOffset(t.path).Position
		if prev := t.rejectedPos.Load(); prev != nil {
			end = *prev
		}
		end.RuleHash = rule.Hash("follow") // The word "follow" distinguishes the hash from those of other file taps.
		end.Name = skippedTextMarker       // This constant takes the place of a file name in a first position that skips existing text.
		// The reader first returns this position without a record (a gap), so that it is stored before any line is sent.
		return t.openWithGap(ctx, partition, end.Append(nil))
	}
	from, err := filepos.DecodeToResume(rule, position, "follow")
	if err != nil {
		if prev := from; prev.Offset > 0 {
			t.rejectedPos.Store(&prev)
		}
		return nil, fmt.Errorf("open tap %s: %w", partition, err)
	}
	from.Name = ""
	src := &follower{path: t.path, cfg: t.cfg, log: text.Logger(t.cfg), pos: from, startPos: &t.startPos, idleReasons: &t.idleReasons}
	// The position is in a file that may have been rotated since, so the follower must search for it. If the file is gone,
	// it returns stream.ErrReset to start a new generation. With fromEnd it must not, because that generation would skip to
	// the end again.
	if from.Inode != 0 || from.PartitionOffset > 0 {
		src.needsSearch = true
		src.resetIfMissing = !t.fromEnd
		// ErrRewind and ErrNextFile only tell a reader how to go on, and are not failures.
		if err := src.searchAndResume(); err != nil && !errors.Is(err, text.ErrRewind) && !errors.Is(err, text.ErrNextFile) {
			if errors.Is(err, stream.ErrReset) {
				return nil, err
			}
			src.reportReadError(err) // The first read tries again.
		}
	}
	return text.NewReader(t.cfg, src, rule, from.PartitionOffset), nil
}

// Again implements stream.Comparer. It reopens the partition at its start, which may be in a file that has been rotated
// since. firstRecord is the position after the generation's first record. Again opens the tap at that position, which
// finds the file and checks that its text is unchanged, and then rewinds to the start of that file.
func (t *followTap) Again(ctx context.Context, partition string, firstRecord stream.Position) (stream.Reader, error) {
	if firstPos, _ := filepos.Decode(firstRecord); firstPos.Name == skippedTextMarker {
		return t.openWithGap(ctx, partition, firstRecord)
	}
	opened, err := t.Open(ctx, partition, firstRecord)
	if err != nil {
		return nil, err
	}
	src := followerOf(opened)
	src.rewindWhenFound = true // for the case that the file is found only later
	if src.file != nil {
		if err := src.rewind(); err != nil {
			_ = src.Close()
			return nil, err
		}
	}
	return text.NewReader(t.cfg, src, t.lineFramingRule(), 0), nil
}

// SkipHistory returns a tap that skips what the read history covers. The history is an encoded OffsetStore: a small map that
// holds the offset that an earlier generation, or an earlier tap of the role, has reached. It also lists the departed
// files, which are those that were rotated away. SkipHistory implements stream.RereadTap.
func (t *followTap) SkipHistory(history []byte) stream.Tap {
	return incrementalFollowTap{t, decodeOffsetStore(history)}
}

// Unread reports that there may be new input, since the reader itself waits for new lines. It implements
// stream.RereadTap.
func (t *followTap) Unread(context.Context, string, []byte) (bool, error) { return true, nil }

// Input returns empty file statistics, since the tap does not count files. It implements stream.RereadTap.
func (t *followTap) Input(string) stream.Input { return stream.Input{} }

// ReadHistory returns a read history that holds position as the file's offset. It implements stream.RereadTap.
func (t *followTap) ReadHistory(_ context.Context, _ string, history []byte, position stream.Position) ([]byte, error) {
	offset, err := decodeFileOffset(string(position))
	if err != nil {
		return history, nil // Nothing is acked.
	}
	// FormatFileAcked says that the store has the offset of a single file, and that everything before it is acked.
	offsets := NewOffsetStore(FormatFileAcked)
	offsets.Put(t.path, offset)
	// Keep the list of the files that were rotated away earlier. Add the file of position, since a generation ends when its
	// file is lost.
	offsets.AddDeparted(append(decodeOffsetStore(history).Departed(), offset.AsDeparted(filepos.HashPath(t.path)))...)
	return offsets.encode(), nil
}

// incrementalFollowTap is a followTap whose new generations start at the offset in a read history.
type incrementalFollowTap struct {
	*followTap
	offsets OffsetStore
}

func (t incrementalFollowTap) Open(ctx context.Context, partition string, position stream.Position) (stream.Reader, error) {
	// trackDepartures wraps the reader so that it records the files that are rotated away.
	return t.trackDepartures(t.openLines(ctx, partition, position))
}

// Again reopens the partition at its start, with a reader that records the files that are rotated away.
func (t incrementalFollowTap) Again(ctx context.Context, partition string, firstRecord stream.Position) (stream.Reader, error) {
	return t.trackDepartures(t.followTap.Again(ctx, partition, firstRecord))
}

// openLines resumes at position if there is one, and otherwise at the stored offset.
func (t incrementalFollowTap) openLines(ctx context.Context, partition string, position stream.Position) (stream.Reader, error) {
	if len(position) > 0 || t.offsets.format != FormatFileAcked {
		return t.followTap.Open(ctx, partition, position)
	}
	from, _ := decodeFileOffset(t.offsets.entries[keySingleFile]) // Without an offset, everything is read.
	from.RuleHash = t.lineFramingRule().Hash("follow")
	from.Name = skippedTextMarker
	r, err := t.openWithGap(ctx, partition, from.Position.Append(nil))
	if errors.Is(err, stream.ErrReset) { // The file of that offset no longer exists.
		r, err = t.followTap.Open(ctx, partition, nil)
		if err == nil && !t.fromEnd {
			// In a follower's position, AgeCutoff describes which rotated files are older than the position's file. These count as
			// read, so reading starts with the files after the lost one.
			followerOf(r).pos.AgeCutoff = from.AgeCutoff
		}
	}
	return r, err
}

// Lag implements stream.LagTap. Until a generation has an acked record, the position comes from the stored offset.
func (t incrementalFollowTap) Lag(ctx context.Context, partition string, acked stream.Position) (stream.Lag, error) {
	if len(acked) == 0 && t.offsets.format == FormatFileAcked {
		acked = stream.Position(t.offsets.entries[keySingleFile])
	}
	return t.followTap.Lag(ctx, partition, acked)
}
