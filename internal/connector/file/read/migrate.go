package read

import (
	"cmp"
	"context"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"weir/internal/base/glob"
	"weir/internal/connector"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/follow"
	"weir/internal/connector/file/read/readhistory"
	"weir/internal/connector/text"
	"weir/stream"
)

// positionMigrator carries a role's progress over an edit of its tap. It implements connector.PositionMigrator for all
// file taps:
//
//   - filesTap reads files one after another, in a pass. With `shared: true`, several nodes divide the files of a glob: a
//     hash of each path selects a bucket, and each bucket is a partition.
//   - rangesTap splits one file into byte ranges, each of which is a partition.
//   - The taps of package follow read growing files. A follow.JournaledTap journals its records, so that it can resend them.
//
// A partition is named after its path or pattern, and taps that follow files store their progress in other formats than the
// rest. If the user changes the path, moves the directory or adds the key `follow`, the tap therefore has no usable record
// of what was read. The Raft log still has a connector.PartitionProgress for each earlier partition, with its position and
// its read history. The runner migrates those in three steps:
//
//  1. It calls Classify to learn whether a partition is the tap's own, a previous one that the edit has replaced, or
//     unrelated.
//  2. It ends the unfinished generation of each previous partition. Either it reads the rest, or it calls AckedHistory to
//     add everything before the acked position to the read history.
//  3. It merges those histories into one for each new partition.
type positionMigrator struct {
	tap *filesTap // lists the files of the edited tap
	// format is the encoding of the read history that the tap uses: Format without the key `follow`, FormatFileAcked for
	// one followed file, or FormatGlob for a followed glob.
	format byte

	ranges         *rangesTap // set if the edited tap is a rangesTap
	isLineFollower bool       // the tap follows single lines, and cannot replay a journal
	fromEnd        bool       // the tap has `from: end`
}

// Migrator returns the tap's position migrator. Each file tap has this method, through which the runner finds it.
func (t *filesTap) Migrator() connector.PositionMigrator {
	return positionMigrator{tap: t, format: readhistory.Format}
}

func (t *rangesTap) Migrator() connector.PositionMigrator {
	return positionMigrator{tap: newSingleFileTap(t.path, t.cfg), format: readhistory.Format, ranges: t}
}

// followSpec describes a following tap, with its position migrator. files is nil if the tap follows a single path.
func followSpec(path string, files *filelist.Lister, cfg text.Config, fromEnd bool) follow.Spec {
	newMigrator := func(isJournaled bool) connector.PositionMigrator {
		if files == nil {
			return positionMigrator{tap: newSingleFileTap(path, cfg), format: follow.FormatFileAcked, isLineFollower: !isJournaled}
		}
		all := &filelist.Lister{Config: files.Config, Partition: path, Patterns: files.Patterns, BaseDirs: files.BaseDirs}
		all.Config.Shared = false // All files of a followed glob are one partition.
		all.Config.Log = nil      // The reader reports what it skips.
		return positionMigrator{tap: &filesTap{Lister: all}, format: follow.FormatGlob, fromEnd: fromEnd}
	}
	return follow.Spec{Path: path, Glob: files, Config: cfg, FromEnd: fromEnd, NewMigrator: newMigrator}
}

func newSingleFileTap(path string, cfg text.Config) *filesTap {
	return &filesTap{Lister: filelist.ForFile(path, cfg)}
}

// partitionSpec is what the name of a partition reveals about its input.
type partitionSpec struct {
	patterns     []string            // a plain path counts as one pattern
	bucketSuffix string              // such as "#7", for a partition of a shared glob
	fileRange    *filelist.ByteRange // set for a range of a file
}

// partitionSuffixRE matches the bucket number or the byte range at the end of a partition name.
var partitionSuffixRE = regexp.MustCompile(`(#[0-9]{1,2})$|\[([0-9]+)-([0-9]*)\)$`)

// pathRoot returns the prefix of all paths of the tap: a slash, or the scheme of its object store.
func (pm positionMigrator) pathRoot() string {
	if pm.tap.Objects == nil {
		return "/"
	}
	scheme, _, _ := strings.Cut(pm.tap.Partition, "://")
	return scheme + "://"
}

// parsePartitionName decodes the name of a partition. The name is the tap's patterns, separated by spaces, and may end
// with a bucket number or a byte range. If the list of patterns is very long, the name holds only the first one.
func (pm positionMigrator) parsePartitionName(partition string) (s partitionSpec) {
	if m := partitionSuffixRE.FindStringSubmatch(partition); m != nil {
		partition = strings.TrimSuffix(partition, m[0])
		s.bucketSuffix = m[1]
		if s.bucketSuffix == "" {
			s.fileRange = &filelist.ByteRange{End: -1}
			s.fileRange.Start, _ = strconv.ParseInt(m[2], 10, 64)
			s.fileRange.End, _ = strconv.ParseInt(cmp.Or(m[3], "-1"), 10, 64)
		}
	}
	for rest := range strings.SplitSeq(strings.TrimPrefix(partition, pm.pathRoot()), " "+pm.pathRoot()) {
		s.patterns = append(s.patterns, pm.pathRoot()+rest)
	}
	return s
}

// baseDir returns the directory in which the wildcards of the first pattern start.
func (s partitionSpec) baseDir() string {
	prefix, _ := glob.LiteralPrefix(s.patterns[0])
	if brace := strings.IndexByte(prefix, '{'); brace >= 0 {
		prefix = prefix[:brace]
	}
	// Append a character, so that Dir drops the partial name before the wildcard even if that is empty.
	return filepath.Dir(prefix + "x")
}

// mayMatch reports whether path is below the base directory of one of the patterns. The path in a position can lie
// outside all of them, if a pass was continued after its directory had moved.
func (s partitionSpec) mayMatch(path string) bool {
	return slices.ContainsFunc(s.patterns, func(p string) bool { return isBelow(partitionSpec{patterns: []string{p}}.baseDir(), path) })
}

// Classify implements connector.PositionMigrator. A partition with the tap's own name still counts as a previous one if
// its history or position has a different format.
func (pm positionMigrator) Classify(progress connector.PartitionProgress) connector.Relation {
	_, isOwnName := pm.tap.BucketOfPartition(progress.Partition)
	if pm.ranges != nil {
		_, isOwnName = pm.ranges.parsePartition(progress.Partition)
	}
	switch format := follow.FormatOf(progress); {
	case !isOwnName && !strings.HasPrefix(progress.Partition, pm.pathRoot()):
		return connector.RelationUnrelated
	case !isOwnName, format != 0 && format != pm.format, !pm.canOpenAt(progress.Position):
		return connector.RelationPrevious
	}
	return connector.RelationCurrent
}

// canOpenAt reports whether the tap can resume at a position, given that the history format matches. It may not: a file
// tap and a glob tap with the same partition name encode positions differently, and the position of a glob may date
// from before its directory was moved.
func (pm positionMigrator) canOpenAt(position stream.Position) bool {
	t := pm.tap
	pos, err := filepos.Decode(position)
	switch {
	case err != nil, t.Objects != nil:
		return true
	case pm.format != readhistory.Format:
		return !pm.isLineFollower || pos.RuleHash != 0 // A zero ruleHash marks the position of a JournaledTap.
	case t.Patterns == nil:
		return pos.Name == "" || t.Config.Files && pos.Path() == t.Path // cfg.Files means that each file is one record.
	}
	return pos.Name != "" && slices.ContainsFunc(t.BaseDirs, func(base string) bool { return !filepath.IsAbs(base) || isBelow(base, pos.Path()) })
}

// followTapFor returns a tap that gives access to the journal and the offsets of a followed partition.
func (pm positionMigrator) followTapFor(progress connector.PartitionProgress) follow.JournaledTap {
	var files *filelist.Lister
	if follow.FormatOf(progress) == follow.FormatGlob {
		files = pm.tap.Lister
	}
	return follow.Previous(followSpec(progress.Partition, files, pm.tap.Config, false), progress.ReadHistory)
}

// AckedHistory implements connector.PositionMigrator. It returns the partition's read history, extended by everything
// before its acked position.
func (pm positionMigrator) AckedHistory(ctx context.Context, progress connector.PartitionProgress) ([]byte, error) {
	if follow.FormatOf(progress) != readhistory.Format && len(progress.Position) > 0 {
		return pm.followTapFor(progress).AckedHistory(progress.Position, progress.Acked)
	}
	pos, err := filepos.Decode(progress.Position)
	if err != nil || !progress.Acked {
		return progress.ReadHistory, nil
	}
	// LedgerDir holds this node's complete copies of the histories that the Raft log has truncated.
	store := &readhistory.LocalStore{Dir: pm.tap.Config.LedgerDir}
	initial := store.Restore(progress.Partition, progress.ReadHistory)
	history, err := readhistory.Decode(initial)
	if err != nil || history.LostEntries != nil {
		return progress.ReadHistory, nil // The history is incomplete. The runner rejects it when it merges the histories.
	}
	spec := pm.parsePartitionName(progress.Partition)
	// Add an entry for the file in which the position lies, which was partly read. That needs the checksum of all text
	// before the position. A position without such a checksum has a negative filesLeft.
	if key := filepos.HashPath(cmp.Or(pos.Path(), spec.patterns[0])); pos.Offset > 0 && pos.PassProgress().FilesLeft >= 0 {
		// The file's own ctime is unknown, so the entry gets pos.ageCutoff, the newest ctime that the pass saw. The hash of its
		// inode, size and mtime is unknown too, and stays 0. The entry keeps what identifies the file after a log rotation. Its
		// EventOverlap counts the bytes after the offset that were already emitted as part of a multi-line event.
		history.Files[key] = filepos.Entry{Fingerprint: filepos.Fingerprint{PathHash: key, Ctime: pos.AgeCutoff}, Size: pos.Offset, CRC: pos.PassProgress().FullCRC,
			RotationIdentity: history.Files[key].RotationIdentity, EventOverlap: pos.EventOverlap}
	}
	// The position names only the current file. To find the files before it, list the previous pattern again.
	if spec.fileRange == nil && (pos.Name == "" || pm.tap.Objects != nil || spec.mayMatch(pos.Path())) {
		listed, err := pm.previousTap(spec, pos).ReadHistory(ctx, progress.Partition, initial, progress.Position)
		if err != nil && ctx.Err() != nil {
			return nil, err
		}
		fromListing, _ := readhistory.Decode(listed)
		maps.Copy(history.Files, fromListing.Files)
		history.Departed = history.Departed.WithFiles(filepos.MaxDeparted, fromListing.Departed...) // the files that recently disappeared or were replaced
	}
	updated := history.Encode()
	_ = store.Save(progress.Partition, initial, updated) // If this fails and the copy is needed later, the migration reports that it is missing.
	return updated, nil
}

// previousTap reconstructs the tap whose pass made pos.
func (pm positionMigrator) previousTap(spec partitionSpec, pos filepos.Position) stream.RereadTap {
	cfg := pm.tap.Config
	cfg.Shared = spec.bucketSuffix != ""
	cfg.Watch = false
	cfg.Log = nil
	t := &filesTap{Lister: &filelist.Lister{Config: cfg, Partition: strings.Join(spec.patterns, " "), Patterns: spec.patterns}}
	switch current := pm.tap.Objects; {
	case pos.Name == "":
		return newSingleFileTap(t.Partition, cfg)
	case current != nil:
		t.Objects = filelist.NewObjectSource(current.Store, cfg, current.RangeBytes)
		return objectsTap{incrementalTap{filesTap: t}}
	}
	return t
}
