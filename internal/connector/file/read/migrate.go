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
	"weir/internal/connector/text"
	"weir/stream"
)

// positionMigrator carries a role's progress over an edit of its tap. It implements connector.PositionMigrator for all
// taps of this package:
//
//   - filesTap reads files one after another. If its glob is shared, several nodes divide the files: a hash of each
//     path selects a bucket, and each bucket is a partition.
//   - rangesTap splits one file into byte ranges, each of which is a partition.
//   - followTap follows one growing file, and emits a record per line.
//   - journaledFollowTap follows files, and journals its records so that it can resend them after a restart.
//
// A partition is named after its path or pattern. Changing that, moving the directory, or adding follow therefore
// leaves the tap with no usable record of what was read. The runner fixes this in three steps, from the
// connector.PartitionProgress that the Raft log keeps for each earlier partition:
//
//  1. It classifies each partition as the tap's own, a previous one, or unrelated.
//  2. It ends each unfinished previous generation, either by reading the rest or by adding everything before its acked
//     position to its read history, which PartitionProgress stores in the field Ledger.
//  3. It merges those histories into one for each new partition.
type positionMigrator struct {
	tap *filesTap // lists the files of the edited tap
	// format is the encoding of the read history that the tap uses: formatPass without follow, formatFileAcked for one
	// followed file, or formatGlob for a followed glob.
	format byte

	ranges         *rangesTap // set if the edited tap is a rangesTap
	isLineFollower bool       // the tap is a plain followTap, which cannot replay a journal
	fromEnd        bool       // the tap has `from: end`
}

// Heir returns the tap's position migrator, as do the next three methods. See connector.TapCapabilities.
func (t *filesTap) Heir() connector.PositionMigrator {
	return positionMigrator{tap: t, format: formatPass}
}

func (t *rangesTap) Heir() connector.PositionMigrator {
	return positionMigrator{tap: newSingleFileTap(t.path, t.cfg), format: formatPass, ranges: t}
}

func (t *followTap) Heir() connector.PositionMigrator {
	return positionMigrator{tap: newSingleFileTap(t.path, t.cfg), format: formatFileAcked, isLineFollower: true}
}

func (t journaledFollowTap) Heir() connector.PositionMigrator {
	if t.globLister == nil {
		return positionMigrator{tap: newSingleFileTap(t.path, t.cfg), format: formatFileAcked}
	}
	cfg := t.globLister.cfg
	cfg.Shared = false // All files of a followed glob are one partition.
	cfg.Log = nil      // The reader reports what it skips.
	return positionMigrator{tap: &filesTap{cfg: cfg, partition: t.path, patterns: t.globLister.patterns, baseDirs: t.globLister.baseDirs},
		format: formatGlob, fromEnd: t.fromEnd}
}

func newSingleFileTap(path string, cfg text.Config) *filesTap {
	return &filesTap{cfg: cfg, partition: glob.EscapeInvalidUTF8(path), path: path}
}

// partitionSpec is what the name of a partition reveals about its input.
type partitionSpec struct {
	patterns     []string   // a plain path counts as one pattern
	bucketSuffix string     // such as "#7", for a partition of a shared glob
	fileRange    *byteRange // set for a range of a file
}

// partitionSuffixRE matches the bucket number or the byte range at the end of a partition name.
var partitionSuffixRE = regexp.MustCompile(`(#[0-9]{1,2})$|\[([0-9]+)-([0-9]*)\)$`)

// pathRoot returns the prefix of all paths of the tap: a slash, or the scheme of its object store.
func (pm positionMigrator) pathRoot() string {
	if pm.tap.objects == nil {
		return "/"
	}
	scheme, _, _ := strings.Cut(pm.tap.partition, "://")
	return scheme + "://"
}

// parsePartitionName decodes the name of a partition. For a very long list of patterns, the name holds only the first
// one.
func (pm positionMigrator) parsePartitionName(partition string) (s partitionSpec) {
	if m := partitionSuffixRE.FindStringSubmatch(partition); m != nil {
		partition = strings.TrimSuffix(partition, m[0])
		s.bucketSuffix = m[1]
		if s.bucketSuffix == "" {
			s.fileRange = &byteRange{end: -1}
			s.fileRange.start, _ = strconv.ParseInt(m[2], 10, 64)
			s.fileRange.end, _ = strconv.ParseInt(cmp.Or(m[3], "-1"), 10, 64)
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

// historyFormat returns the format of the history that r has or will produce, or 0 if it has read nothing.
func historyFormat(r connector.PartitionProgress) byte {
	pos, err := decodePosition(r.Position)
	switch {
	case len(r.Position) > serialBytes && r.Position[0] == formatGlob: // Every position of a followed glob ends with a generation ID and a record number.
		return formatGlob
	case err == nil && pos.isFollowerPosition():
		return formatFileAcked
	case err == nil:
		return formatPass
	case len(r.Ledger) == 0:
		return 0
	case r.Ledger[0] == formatFileUnacked: // a single followed file of which nothing is acked yet
		return formatFileAcked
	}
	return r.Ledger[0]
}

// isFollowerPosition reports whether a follower made p, rather than a pass. A position does not say so directly:
//
//   - A journaledFollowTap leaves ruleHash, which identifies the framing, at zero.
//   - A followTap that has started by skipping text stores skippedTextMarker as the file name.
//   - Otherwise a followTap stores an inode and no file name. A pass over a single file stores no name either, but
//     reuses the inode field for a packed passProgress with no files left, which is how the two are told apart.
func (p *filePosition) isFollowerPosition() bool {
	return p.ruleHash == 0 || p.name == skippedTextMarker || p.name == "" && p.inode != 0 && uint32(p.inode) != uint32(passProgress{}.pack())
}

// Classify implements connector.PositionMigrator. A partition with the tap's own name still counts as a previous one if its history
// or position has a different format.
func (pm positionMigrator) Classify(r connector.PartitionProgress) connector.Relation {
	_, own := pm.tap.bucketOfPartition(r.Partition)
	if pm.ranges != nil {
		_, own = pm.ranges.parsePartition(r.Partition)
	}
	switch format := historyFormat(r); {
	case !own && !strings.HasPrefix(r.Partition, pm.pathRoot()):
		return connector.RelationUnrelated
	case !own, format != 0 && format != pm.format, !pm.canOpenAt(r.Position):
		return connector.RelationPrevious
	}
	return connector.RelationCurrent
}

// canOpenAt reports whether the tap can resume at a position, given that the history format matches. It may not: a file
// tap and a glob tap with the same partition name encode positions differently, and the position of a glob may date
// from before its directory was moved.
func (pm positionMigrator) canOpenAt(position stream.Position) bool {
	t := pm.tap
	pos, err := decodePosition(position)
	switch {
	case err != nil, t.objects != nil:
		return true
	case pm.format != formatPass:
		return !pm.isLineFollower || pos.ruleHash != 0 // A zero ruleHash marks the position of a journaledFollowTap.
	case t.patterns == nil:
		return pos.name == "" || t.cfg.Files && pos.filePath() == t.path // cfg.Files means that each file is one record.
	}
	return pos.name != "" && slices.ContainsFunc(t.baseDirs, func(base string) bool { return !filepath.IsAbs(base) || isBelow(base, pos.filePath()) })
}

// followTapFor returns a tap that gives access to the journal and the offsets of a followed partition.
func (pm positionMigrator) followTapFor(r connector.PartitionProgress) journaledFollowTap {
	t := newJournaledFollowTap(&followTap{cfg: pm.tap.cfg, path: r.Partition}, nil)
	if historyFormat(r) == formatGlob {
		t.globLister = pm.tap
	}
	t.history = r.Ledger
	return t
}

// AckedHistory implements connector.PositionMigrator. It returns the history of r, extended by everything before its acked
// position.
func (pm positionMigrator) AckedHistory(ctx context.Context, r connector.PartitionProgress) ([]byte, error) {
	if historyFormat(r) != formatPass && len(r.Position) > 0 {
		t := pm.followTapFor(r)
		pos, _ := decodePosition(r.Position)
		return t.saveOffsets(t.recoverJournal(r.Ledger, r.Position, r.Acked || pos.name == skippedTextMarker).offsets)
	}
	pos, err := decodePosition(r.Position)
	if err != nil || !r.Acked {
		return r.Ledger, nil
	}
	// LedgerDir holds this node's complete copies of the histories that the Raft log has truncated.
	store := &localHistoryStore{dir: pm.tap.cfg.LedgerDir}
	initial := store.restore(r.Partition, r.Ledger)
	history, err := decodeHistory(initial)
	if err != nil || history.lostEntries != nil {
		return r.Ledger, nil // The history was truncated, and the merge in step 3 rejects it.
	}
	spec := pm.parsePartitionName(r.Partition)
	// Add an entry for the partly read file. The entry needs a checksum of all text before the position, and a position
	// without one has a negative filesLeft. The entry holds the file's fingerprint (path hash, ctime and no stat hash), the
	// bytes read, their checksum, what identifies the file after a log rotation, and how many later bytes already belong to
	// emitted multi-line events.
	if key := hashPath(cmp.Or(pos.filePath(), spec.patterns[0])); pos.offset > 0 && pos.progress().filesLeft >= 0 {
		history.files[key] = historyEntry{fileFingerprint{key, pos.ageCutoff, 0}, pos.offset, pos.progress().fullCRC,
			history.files[key].rotationIdentity, pos.eventOverlap}
	}
	// The position names only the current file. To find the files before it, list the previous pattern again.
	if spec.fileRange == nil && (pos.name == "" || pm.tap.objects != nil || spec.mayMatch(pos.filePath())) {
		listed, err := pm.previousTap(spec, pos).Ledger(ctx, r.Partition, initial, r.Position)
		if err != nil && ctx.Err() != nil {
			return nil, err
		}
		fromListing, _ := decodeHistory(listed)
		maps.Copy(history.files, fromListing.files)
		history.departed = history.departed.withFiles(maxDeparted, fromListing.departed...) // the files that recently disappeared or were replaced
	}
	updated := history.encode()
	_ = store.save(r.Partition, initial, updated) // The migration notices if the copy is needed and missing.
	return updated, nil
}

// previousTap reconstructs the tap whose pass made pos.
func (pm positionMigrator) previousTap(spec partitionSpec, pos filePosition) stream.RereadTap {
	cfg := pm.tap.cfg
	cfg.Shared = spec.bucketSuffix != ""
	cfg.Watch = false
	cfg.Log = nil
	t := &filesTap{cfg: cfg, partition: strings.Join(spec.patterns, " "), patterns: spec.patterns}
	switch current := pm.tap.objects; {
	case pos.name == "":
		return newSingleFileTap(t.partition, cfg)
	case current != nil:
		t.objects = &objectStoreState{store: current.store, isOutput: current.isOutput, rangeBytes: current.rangeBytes, listPermit: make(chan struct{}, 1)}
		return objectsTap{incrementalTap{filesTap: t}}
	}
	return t
}
