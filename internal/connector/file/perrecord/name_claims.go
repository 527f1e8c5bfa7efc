package perrecord

// A sink that stores each record under a name replaces whatever had that name. That is right for a redelivery, and for an
// input file that has changed. It loses a result in three cases:
//
//   - Two inputs get one name, as report.pdf and report.docx do with {stem}.md.
//   - Two names are one file, because the disk ignores letter case.
//   - The result of an older version of an input arrives late, as it does when its dead letter is replayed.
//
// A claimingSink therefore claims each name in the pipeline's file table before the sink writes it.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/zeebo/xxh3"

	"weir/internal/connector"
	"weir/internal/connector/file/diskio"
	"weir/internal/connector/filetable"
	"weir/internal/connector/store"
	"weir/internal/record/brokermsg"
	"weir/internal/record/fileref"
	"weir/stream"
)

// A NamingSink stores each record as a file or an object of its own.
type NamingSink interface {
	stream.Sink
	// OutputRoot returns the text that turns a name into a path or an address. It ends with a slash.
	OutputRoot() string
	// OutputName returns the name under which Write would store a record.
	OutputName(*stream.Record) (string, error)
	// HasOutput reports whether something may be stored under a name.
	HasOutput(ctx context.Context, name string) bool
}

// OutputRoot implements NamingSink.
func (s *directorySink) OutputRoot() string { return strings.TrimSuffix(s.cfg.Path, "/") + "/" }

// OutputName implements NamingSink.
func (s *directorySink) OutputName(r *stream.Record) (string, error) {
	return ExpandFileName(s.cfg.Name, r)
}

// HasOutput implements NamingSink.
func (s *directorySink) HasOutput(_ context.Context, name string) bool {
	_, err := os.Lstat(filepath.Join(s.cfg.Path, name))
	return !errors.Is(err, fs.ErrNotExist)
}

// An Encoder returns a record whose body has the format that a sink's name states. The error for a bad record is a stream.Poison.
type Encoder func(context.Context, stream.Record) (stream.Record, error)

// claimingSink wraps a NamingSink, and records its outputs in the file table.
type claimingSink struct {
	NamingSink
	env      connector.SinkEnv
	template string
	encode   Encoder // nil if records are stored as they are
	// legacyOwners holds what release 0.6.0 has recorded, by the hash of each name.
	legacyOwners    map[uint64]legacyOwner
	replacedWarning sync.Once
	// recordByName has the ID, without its Sum, of the newest result of a file under each of up to maxTrackedNames names.
	recordByName map[string]stream.ID
}

// ClaimNames wraps a sink so that inputs do not silently replace each other's results, even in different runs. template
// is the sink's template for names, and encode may be nil. ClaimNames closes the sink if it fails.
func ClaimNames(sink NamingSink, template string, encode Encoder, env connector.SinkEnv) (stream.Sink, error) {
	env.FileTable = cmp.Or(env.FileTable, filetable.New("", "", ""))
	legacyOwners, err := loadLegacyOwners(env)
	if err != nil {
		return nil, errors.Join(err, sink.Close())
	}
	return &claimingSink{NamingSink: sink, env: env, template: template, encode: encode, legacyOwners: legacyOwners,
		recordByName: make(map[string]stream.ID)}, nil
}

// ConsumesFileRefs reports whether the wrapped sink stores files that travel by reference.
func (s *claimingSink) ConsumesFileRefs() bool {
	consumer, ok := s.NamingSink.(fileref.Consumer)
	return ok && consumer.ConsumesFileRefs()
}

// PrefersFileRefs implements fileref.Uploader for the wrapped sink.
func (s *claimingSink) PrefersFileRefs() bool {
	uploader, ok := s.NamingSink.(fileref.Uploader)
	return ok && s.encode == nil && uploader.PrefersFileRefs()
}

// TakesBuffers implements docbuffer.Consumer. Only Parquet has types for bytes and arrays.
func (s *claimingSink) TakesBuffers() bool { return s.encode != nil && connector.IsParquet(s.template) }

// Write claims the records' names, and then passes the records to the sink. Whether two names collide depends on what is on
// the disk, so a batch with similar names is written in parts.
func (s *claimingSink) Write(ctx context.Context, records []stream.Record, seen stream.Seen) error {
	var claims []nameClaim
	folded := make(map[string]string) // the names of claims, by their FoldName
	for i := range records {
		record := &records[i]
		if s.encode != nil {
			encoded, err := s.encode(ctx, *record)
			if err != nil {
				return err
			}
			record = &encoded
		}
		c, err := s.claimFor(record)
		if err == nil {
			err = s.checkSiblings(c)
		}
		if err != nil {
			return stream.Poison(err)
		}
		key := filetable.FoldName(c.name)
		if other, isSimilar := folded[key]; isSimilar && (c.IsFromFile || other != c.name) {
			if err := s.claimAndWrite(ctx, claims, seen); err != nil {
				return err
			}
			claims = nil
			clear(folded)
		}
		claims, folded[key] = append(claims, c), c.name
	}
	return s.claimAndWrite(ctx, claims, seen)
}

// nameClaim is the output that a record is to become.
type nameClaim struct {
	filetable.Output
	name   string
	record *stream.Record
}

func (s *claimingSink) claimFor(r *stream.Record) (nameClaim, error) {
	name, err := s.OutputName(r)
	c := nameClaim{name: name, record: r}
	c.Location, c.Source, c.Version = s.OutputRoot()+name, r.Header[fileref.HeaderPath], filetable.VersionOf(r.Header)
	namedAfterFile := strings.Contains(s.template, "{name}") || strings.Contains(s.template, "{stem}")
	if c.IsFromFile = c.Source != "" && (namedAfterFile || c.Digest != 0); !c.IsFromFile {
		id := r.ID
		id.Sum = 0 // The checksum of the body may differ in a redelivery.
		c.Source = store.HexID(id)
	}
	if c.Source == c.Location {
		c.ContentDigest = xxh3.Hash(r.Body)
	}
	if c.Digest == 0 {
		c.ReadAt = time.Now().UnixNano() // Without a version, the time only serves the eviction of old rows.
	}
	return c, err
}

// checkSiblings returns an error if another result of the same file has the claim's name, which the file table cannot tell from
// a redelivery. A name with {key} may be meant to keep only the latest record.
func (s *claimingSink) checkSiblings(c nameClaim) error {
	if !c.IsFromFile || strings.Contains(s.template, "{key}") {
		return nil
	}
	id := c.record.ID
	id.Sum = 0
	other, found := s.recordByName[c.name]
	if found && other.Source == id.Source && other.Gen == id.Gen && other.Seq == id.Seq && other.Path != id.Path {
		return fmt.Errorf("%s has several results with the name %s: add {id} to the name, or write them to a file sink with {input}", c.Source, c.name)
	}
	if len(s.recordByName) == maxTrackedNames {
		clear(s.recordByName)
	}
	s.recordByName[c.name] = id
	return nil
}

// errSuperseded means that a record descends from an older version of its input than the existing output does.
var errSuperseded = errors.New("the input has a newer result")

func (s *claimingSink) claimAndWrite(ctx context.Context, claims []nameClaim, seen stream.Seen) error {
	results := make([]error, len(claims))
	var err error
	// A name with {id} is unique, so the table needs it only to notice that the output of a file has gone missing.
	if !strings.Contains(s.template, "{id}") || slices.ContainsFunc(claims, func(c nameClaim) bool { return c.IsFromFile }) {
		err = s.env.FileTable.Update(func(tx *filetable.Tx) {
			for i, c := range claims {
				results[i] = s.claim(ctx, tx, c)
			}
		})
	}
	if errors.Is(err, filetable.ErrBusy) {
		return stream.Retry(0, err)
	} else if err != nil {
		return diskio.ClassifyDiskError(s.OutputRoot(), err)
	}
	var records []stream.Record
	for i, c := range claims {
		switch results[i] {
		case nil:
			records = append(records, *c.record)
		case errSuperseded:
			s.env.Log.Warn("dropping the result of an older version of a file, since it has a newer one", "role", s.env.Role, "file", c.Source)
		default:
			return stream.Poison(results[i])
		}
	}
	return s.NamingSink.Write(ctx, records, seen)
}

// claim adds the output of a record to the table, or returns why the record must not be written.
func (s *claimingSink) claim(ctx context.Context, tx *filetable.Tx, c nameClaim) error {
	previous, found := tx.Output(c.Location)
	if !found {
		similar := tx.SimilarOutputs(c.Location)
		if i := slices.IndexFunc(similar, func(out filetable.Output) bool { return isSameFile(out.Location, c.Location) }); i >= 0 {
			previous = similar[i]
		}
	}
	isRenamed := previous.IsFromFile && previous.Digest == c.Digest && c.Digest != 0 && previous.Source != c.Source &&
		(filetable.IsGone(previous.Source) || filetable.FoldName(previous.Source) == filetable.FoldName(c.Source) && isSameFile(previous.Source, c.Source))
	switch {
	case previous.Location == "":
		if err := s.checkLegacyOwner(ctx, c); err != nil {
			return err
		}
	case previous.Source == "", previous.IsObsolete, isRenamed:
	case previous.Location != c.Location:
		return fmt.Errorf("%s would replace %s, since this disk takes them for one name: make the names differ in more than letter case",
			c.Location, previous.Location)
	case previous.Source == c.Source:
		// A dead letter without a version is from release 0.6.0 or before, and so older than any result that has one.
		isLegacyLetter := c.Digest == 0 && previous.Digest != 0 && c.record.Header[brokermsg.HeaderDeadLetterID] != ""
		if isLegacyLetter || c.Digest != 0 && previous.Digest != 0 && previous.Supersedes(c.Version) {
			return errSuperseded
		}
	case !c.IsFromFile || strings.Contains(s.template, "{key}"): // Such a name may be meant to keep only the latest record.
		s.warnReplaced(c)
		if !c.IsFromFile {
			return nil // Spare the commit.
		}
	case s.HasOutput(ctx, c.name) || s.isUnacked(tx, previous.Source):
		return s.collisionError(c, previous.Source)
	}
	if previous.IsFromFile && previous.Source != c.Source && filetable.IsGone(previous.Source) {
		for _, tap := range s.env.FileTaps {
			tx.DeleteInput(tap, previous.Source) // If that input returns, it has no result.
		}
	}
	if previous.Location != c.Location && previous.Location != "" {
		tx.DeleteOutput(previous.Location)
	}
	tx.PutOutput(c.Output)
	return nil
}

func (s *claimingSink) warnReplaced(c nameClaim) {
	s.replacedWarning.Do(func() {
		s.env.Log.Warn("a result replaces that of another input, since both get the same name", "role", s.env.Role, "file", c.name)
	})
}

func (s *claimingSink) collisionError(c nameClaim, owner string) error {
	hasFullName := strings.Contains(s.template, "{dir}") && strings.Contains(s.template, "{name}")
	isNamedByProgram := c.record.Header[fileref.HeaderName] != filepath.Base(c.Source)
	var remedy string
	switch {
	case hasFullName && filepath.Base(owner) == filepath.Base(c.Source):
		remedy = "read both inputs with one pattern, so that their {dir} differs"
	case hasFullName:
		remedy = "let the program put $WEIR_HEADER_NAME into the names of its outputs, and run with --from-start"
	case isNamedByProgram:
		remedy = "use both {dir} and {name} in the sink's name, and $WEIR_HEADER_NAME in the names of the program's outputs"
	default:
		remedy = "use both {dir} and {name} in the sink's name"
	}
	return fmt.Errorf("the result of %s would replace %s, which is the result of %s: %s, or move that result away",
		c.Source, c.name, owner, remedy)
}

// isUnacked reports whether an input is still in progress, so that another node may be about to write its output.
func (s *claimingSink) isUnacked(tx *filetable.Tx, path string) bool {
	return !filetable.IsGone(path) && slices.ContainsFunc(s.env.FileTaps, func(tap string) bool { return tx.Input(tap, path).Status == filetable.Sent })
}

func isSameFile(a, b string) bool {
	infoA, errA := os.Lstat(a)
	infoB, errB := os.Lstat(b)
	return errA == nil && errB == nil && os.SameFile(infoA, infoB)
}
