package write

// A sink that stores each record under a name replaces whatever had that name. That is right for a redelivery, and for an
// input file that has changed. It loses a result if two inputs get one name, as report.pdf and report.docx do with
// {stem}.md, because no later run reads the first input again.
//
// A nameGuard therefore records the owner of each name before the sink writes it, in a file in the data directory. While
// the output exists, the result of another input file cannot take its name, and becomes a dead letter.

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/zeebo/xxh3"

	"weir/internal/connector"
	"weir/internal/connector/store"
	"weir/stream"
)

const (
	// maxOwnedNames is how many names a nameGuard remembers. They take 24 MiB on disk, and about twice that in memory.
	maxOwnedNames = 1 << 20
	// ownerEntryBytes is the size of a stored entry: the hash of a name, and the two hashes of its nameOwner.
	ownerEntryBytes = 3 * 8
)

// A NamingSink stores each record as a file or an object of its own.
type NamingSink interface {
	stream.Sink
	// OutputName returns the name under which Write would store a record.
	OutputName(*stream.Record) (string, error)
	// HasOutput reports whether something may be stored under a name.
	HasOutput(ctx context.Context, name string) bool
}

// OutputName implements NamingSink.
func (s *directorySink) OutputName(r *stream.Record) (string, error) {
	return ExpandFileName(s.cfg.Name, r)
}

// HasOutput implements NamingSink.
func (s *directorySink) HasOutput(_ context.Context, name string) bool {
	_, err := os.Lstat(filepath.Join(s.cfg.Path, name))
	return !errors.Is(err, fs.ErrNotExist)
}

// nameOwner identifies the input whose result has a name.
type nameOwner struct {
	// fileHash covers the input file's path relative to the tap's pattern, and so survives a move of the input. It is 0 if
	// the output is not named after a file. A template such as {key} may be meant to keep only the latest record.
	fileHash uint64
	// sourceHash covers the input file's path relative to the pipeline file, or else the record's ID.
	sourceHash uint64
}

// nameGuard keeps a NamingSink from silently replacing the result of one input by that of another.
type nameGuard struct {
	NamingSink
	env             connector.SinkEnv
	namedAfterFiles bool
	owners          map[uint64]nameOwner // by the hash of the name
	path            string               // the file that stores owners; "" without a data directory

	replacedWarning, fullWarning sync.Once
}

// GuardNames wraps a sink so that inputs do not silently replace each other's results, even in different runs. template
// is the sink's template for names. GuardNames closes the sink if it fails.
func GuardNames(sink NamingSink, template string, env connector.SinkEnv) (stream.Sink, error) {
	if strings.Contains(template, "{id}") { // Such names are unique.
		return sink, nil
	}
	g := &nameGuard{NamingSink: sink, env: env, owners: make(map[uint64]nameOwner),
		namedAfterFiles: strings.Contains(template, "{name}") || strings.Contains(template, "{stem}")}
	if env.DataDir == "" {
		return g, nil
	}
	g.path = filepath.Join(env.DataDir, "output-names", env.Pipeline, env.Role)
	entries, err := os.ReadFile(g.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, errors.Join(newDiskError(g.path, err), sink.Close())
	}
	for order := binary.LittleEndian; len(entries) >= ownerEntryBytes; entries = entries[ownerEntryBytes:] {
		g.owners[order.Uint64(entries)] = nameOwner{order.Uint64(entries[8:]), order.Uint64(entries[16:])}
	}
	return g, nil
}

// ConsumesFileRefs reports whether the wrapped sink stores files that travel by reference.
func (g *nameGuard) ConsumesFileRefs() bool {
	consumer, ok := g.NamingSink.(interface{ ConsumesFileRefs() bool })
	return ok && consumer.ConsumesFileRefs()
}

func (g *nameGuard) ownerOf(r *stream.Record) nameOwner {
	path := r.Header["path"]
	if path == "" || !g.namedAfterFiles {
		id := r.ID
		id.Sum = 0 // The checksum of the body may differ in a redelivery.
		return nameOwner{sourceHash: xxh3.HashString(store.HexID(id))}
	}
	return nameOwner{xxh3.HashString(r.Header["dir"] + "/" + filepath.Base(path)), xxh3.HashString(strings.TrimPrefix(path, g.env.Dir+"/"))}
}

// Write records the owners of the records' names, and then passes the records to the sink.
func (g *nameGuard) Write(ctx context.Context, records []stream.Record, seen stream.Seen) error {
	claims := make(map[uint64]nameOwner)
	for i := range records {
		if err := g.claimName(ctx, claims, &records[i]); err != nil {
			return stream.Poison(err)
		}
	}
	if err := g.storeClaims(claims); err != nil {
		return ClassifyDiskError(g.path, err)
	}
	maps.Copy(g.owners, claims)
	return g.NamingSink.Write(ctx, records, seen)
}

// claimName adds the record's name to claims if it gets a new owner. It fails if the name belongs to another input file.
func (g *nameGuard) claimName(ctx context.Context, claims map[uint64]nameOwner, r *stream.Record) error {
	name, err := g.OutputName(r)
	if err != nil {
		return err
	}
	nameHash, owner := xxh3.HashString(name), g.ownerOf(r)
	previous, inBatch := claims[nameHash]
	if !inBatch {
		previous = g.owners[nameHash]
	}
	switch isFree := previous == (nameOwner{}); {
	case previous == owner:
	case isFree && len(g.owners) >= maxOwnedNames:
		g.fullWarning.Do(func() {
			g.env.Log.Warn("the sink has too many names to check that new ones are unique", "role", g.env.Role, "limit", maxOwnedNames)
		})
	case isFree:
		claims[nameHash] = owner
	case owner.fileHash == 0 || owner.fileHash == previous.fileHash:
		g.replacedWarning.Do(func() {
			g.env.Log.Warn("a result replaces that of another input, since both get the same name", "role", g.env.Role, "file", name)
		})
	case inBatch || g.HasOutput(ctx, name):
		return fmt.Errorf("the result of %s would replace %s, which is the result of another input: "+
			"use both {dir} and {name} in the sink's name, or move that result away", r.Header["path"], name)
	default:
		claims[nameHash] = owner
	}
	return nil
}

// storeClaims appends claims to the guard's file, in place of any partial entry that a crash or a full disk has left.
func (g *nameGuard) storeClaims(claims map[uint64]nameOwner) error {
	if g.path == "" || len(claims) == 0 {
		return nil
	}
	var entries []byte
	for nameHash, owner := range claims {
		for _, hash := range [...]uint64{nameHash, owner.fileHash, owner.sourceHash} {
			entries = binary.LittleEndian.AppendUint64(entries, hash)
		}
	}
	if err := os.MkdirAll(filepath.Dir(g.path), 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(g.path, os.O_WRONLY|os.O_CREATE|os.O_SYNC, 0o600)
	if err != nil {
		return err
	}
	info, err := f.Stat()
	if err == nil {
		_, err = f.WriteAt(entries, info.Size()-info.Size()%ownerEntryBytes)
	}
	return errors.Join(err, f.Close())
}
