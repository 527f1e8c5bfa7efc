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

// heir implements connector.PositionMigrator for all taps of this package. This file tells what a former partition was, and settles it.
type heir struct {
	files *filesTap // It lists the tap's files.
	form  byte      // The tap's ledgers begin with it: ledgerVersion, ledgerBehind or ledgerGlob.

	ranges *rangesTap // It is set for that tap.
	lines  bool       // The tap is a followTap, which cannot repeat a journal.
	newest bool       // The tap has from: end.
}

// Heir implements connector.TapCapabilities.Heir, as do the next three methods.
func (t *filesTap) Heir() connector.PositionMigrator { return heir{files: t, form: ledgerVersion} }

func (t *rangesTap) Heir() connector.PositionMigrator {
	return heir{files: oneFile(t.path, t.cfg), form: ledgerVersion, ranges: t}
}

func (t *followTap) Heir() connector.PositionMigrator {
	return heir{files: oneFile(t.path, t.cfg), form: ledgerBehind, lines: true}
}

func (t tailsTap) Heir() connector.PositionMigrator {
	if t.matcher == nil {
		return heir{files: oneFile(t.path, t.cfg), form: ledgerBehind}
	}
	cfg := t.matcher.cfg
	cfg.Shared = false // All files are one partition.
	cfg.Log = nil      // The reader reports what it leaves out.
	return heir{files: &filesTap{cfg: cfg, partition: t.path, patterns: t.matcher.patterns, bases: t.matcher.bases}, form: ledgerGlob, newest: t.fromEnd}
}

func oneFile(path string, cfg text.Config) *filesTap {
	return &filesTap{cfg: cfg, partition: glob.EscapeInvalidUTF8(path), path: path}
}

// spelling is what the name of a partition tells of its input.
type spelling struct {
	patterns []string // A path counts as one.
	bucket   string   // It is the end of the name, as in #7, if the partition is one of a shared glob.
	part     *span    // It is set for a range of a file.
}

var nameEnding = regexp.MustCompile(`(#[0-9]{1,2})$|\[([0-9]+)-([0-9]*)\)$`)

// root returns how each path of the tap begins.
func (h heir) root() string {
	if h.files.objects == nil {
		return "/"
	}
	scheme, _, _ := strings.Cut(h.files.partition, "://")
	return scheme + "://"
}

// spellingOf reads the name of a partition. Of a very long list of patterns, that has only the first.
func (h heir) spellingOf(partition string) (s spelling) {
	if m := nameEnding.FindStringSubmatch(partition); m != nil {
		partition = strings.TrimSuffix(partition, m[0])
		s.bucket = m[1]
		if s.bucket == "" {
			s.part = &span{end: -1}
			s.part.first, _ = strconv.ParseInt(m[2], 10, 64)
			s.part.end, _ = strconv.ParseInt(cmp.Or(m[3], "-1"), 10, 64)
		}
	}
	for rest := range strings.SplitSeq(strings.TrimPrefix(partition, h.root()), " "+h.root()) {
		s.patterns = append(s.patterns, h.root()+rest)
	}
	return s
}

// base returns the directory in which the wildcards of the first pattern begin.
func (s spelling) base() string {
	prefix, _ := glob.LiteralPrefix(s.patterns[0])
	if brace := strings.IndexByte(prefix, '{'); brace >= 0 {
		prefix = prefix[:brace]
	}
	return filepath.Dir(prefix + "x")
}

// reaches reports whether a path is below the base of a pattern. That of a position is not if its pass was continued in another folder.
func (s spelling) reaches(path string) bool {
	return slices.ContainsFunc(s.patterns, func(p string) bool { return isBelow(spelling{patterns: []string{p}}.base(), path) })
}

// formOf returns the form of the ledger that a reading leads to, or 0 if it has read nothing.
func formOf(r connector.PartitionProgress) byte {
	at, err := parseMark(r.Position)
	switch {
	case len(r.Position) > serialBytes && r.Position[0] == ledgerGlob:
		return ledgerGlob
	case err == nil && at.followed():
		return ledgerBehind
	case err == nil:
		return ledgerVersion
	case len(r.Ledger) == 0:
		return 0
	case r.Ledger[0] == ledgerWithin:
		return ledgerBehind
	}
	return r.Ledger[0]
}

// followed reports whether a place is that of a follower. In place of an inode, a pass over one file has a progress without other files.
func (p *place) followed() bool {
	return p.how == 0 || p.name == skippedName || p.name == "" && p.inode != 0 && uint32(p.inode) != uint32(progress{}.pack())
}

// Classify implements connector.PositionMigrator.
func (h heir) Classify(r connector.PartitionProgress) connector.Relation {
	_, own := h.files.bucket(r.Partition)
	if h.ranges != nil {
		_, own = h.ranges.span(r.Partition)
	}
	switch form := formOf(r); {
	case !own && !strings.HasPrefix(r.Partition, h.root()):
		return connector.RelationUnrelated
	case !own, form != 0 && form != h.form, !h.takes(r.Position):
		return connector.RelationPrevious
	}
	return connector.RelationCurrent
}

// takes reports whether the tap can open at a position of its own form. A file and a glob of the same name have other positions, and
// that of a glob may be from a time when the folder was elsewhere.
func (h heir) takes(position stream.Position) bool {
	t := h.files
	at, err := parseMark(position)
	switch {
	case err != nil, t.objects != nil:
		return true
	case h.form != ledgerVersion:
		return !h.lines || at.how != 0
	case t.patterns == nil:
		return at.name == "" || t.cfg.Files && at.file() == t.path
	}
	return at.name != "" && slices.ContainsFunc(t.bases, func(base string) bool { return !filepath.IsAbs(base) || isBelow(base, at.file()) })
}

// follower returns a tap with the journal and the ledgers of a followed partition.
func (h heir) follower(r connector.PartitionProgress) tailsTap {
	t := newTailsTap(&followTap{cfg: h.files.cfg, path: r.Partition}, nil)
	if formOf(r) == ledgerGlob {
		t.matcher = h.files
	}
	t.ledger = r.Ledger
	return t
}

// AckedHistory implements connector.PositionMigrator.
func (h heir) AckedHistory(ctx context.Context, r connector.PartitionProgress) ([]byte, error) {
	if formOf(r) != ledgerVersion && len(r.Position) > 0 {
		t := h.follower(r)
		at, _ := parseMark(r.Position)
		return t.handOver(t.recover(r.Ledger, r.Position, r.Acked || at.name == skippedName).book)
	}
	at, err := parseMark(r.Position)
	if err != nil || !r.Acked {
		return r.Ledger, nil
	}
	shelf := &shelf{dir: h.files.cfg.LedgerDir}
	began := shelf.whole(r.Partition, r.Ledger)
	l, err := parseLedger(began)
	if err != nil || l.cut != nil {
		return r.Ledger, nil // Succeed refuses it.
	}
	s := h.spellingOf(r.Partition)
	if key := keyOf(cmp.Or(at.file(), s.patterns[0])); at.offset > 0 && at.progress().left >= 0 {
		l.files[key] = entry{stamp{key, at.listed, 0}, at.offset, at.progress().all, l.files[key].lineage, at.ahead}
	}
	// After a kill, only the former pattern tells which files are before the position.
	if s.part == nil && (at.name == "" || h.files.objects != nil || s.reaches(at.file())) {
		listed, err := h.tapOf(s, at).Ledger(ctx, r.Partition, began, r.Position)
		if err != nil && ctx.Err() != nil {
			return nil, err
		}
		there, _ := parseLedger(listed)
		maps.Copy(l.files, there.files)
		l.gone = l.gone.with(goneMax, there.gone...)
	}
	made := l.encode()
	_ = shelf.put(r.Partition, began, made) // Succeed notices if it is missed.
	return made, nil
}

// tapOf returns the tap whose pass has made a position.
func (h heir) tapOf(s spelling, at place) stream.RereadTap {
	cfg := h.files.cfg
	cfg.Shared = s.bucket != ""
	cfg.Watch = false
	cfg.Log = nil
	t := &filesTap{cfg: cfg, partition: strings.Join(s.patterns, " "), patterns: s.patterns}
	switch was := h.files.objects; {
	case at.name == "":
		return oneFile(t.partition, cfg)
	case was != nil:
		t.objects = &objects{store: was.store, output: was.output, each: was.each, turn: make(chan struct{}, 1)}
		return objectsTap{beyond{filesTap: t}}
	}
	return t
}
