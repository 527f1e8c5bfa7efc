package write

import (
	"context"
	"crypto/rand"
	"fmt"
	"path/filepath"

	"github.com/zeebo/xxh3"
	"golang.org/x/sync/errgroup"

	"weir/internal/connector"
	"weir/internal/connector/file/diskio"
	"weir/stream"
)

// ObjectStore is a store of immutable objects, such as S3. Object names contain {n}, a running number.
type ObjectStore interface {
	// LastNumber returns the highest {n} that is known to be in use.
	LastNumber(ctx context.Context) (int64, error)
	// Create stores an object under name, with {n} replaced by the first free value that is at least number. token is a
	// random value that is stored with the object. If Create comes across an object with the same token, an earlier
	// attempt has succeeded and nothing is stored. Create may be called concurrently.
	Create(ctx context.Context, name string, number int64, token string, body []byte) error
	// InspectNewest calls inspect with the object that has the highest {n}, if there is one.
	InspectNewest(ctx context.Context, inspect InspectFunc) error
	Close()
}

// partitionedObjectSink is a sink that writes to an object store, and names each object after the contents of its
// lines. In this file a partition is not a part of a tap's input, but the set of lines for which the name template
// gives the same name. The embedded partitionedSink groups and encodes the lines. Its Flush has three steps:
//
//  1. It calls stage, which builds the new objects and writes them to the node's data directory.
//  2. It commits them, by listing them as pending in the manifest, a local file.
//  3. It calls publish, which uploads the pending objects.
//
// After a crash, the manifest tells the sink which uploads may be missing. Without a data directory, the objects and
// the manifest exist only in memory.
type partitionedObjectSink struct {
	*partitionedSink
	objects ObjectStore
	address string
	held    []byte   // the held rows if there is no data directory; see partition_objects_held.go
	bodies  [][]byte // contents of the pending objects if there is no data directory; nil once uploaded
}

// NewPartitionedObjectSink returns a sink that writes objects whose keys come from cfg.Template, which must contain
// {n}. address is the sink's destination URL, which gives its manifest a unique file name.
func NewPartitionedObjectSink(cfg PartitionedConfig, address string, objects ObjectStore) stream.Sink {
	s := &partitionedObjectSink{partitionedSink: newPartitionedSink(cfg, cfg.Template), objects: objects, address: address}
	s.target = s // The embedded sink calls this type's stage, publish and close.
	s.immutableFiles = true
	if cfg.DataDir != "" {
		s.manifest.path = filepath.Join(cfg.DataDir, connector.PendingUploads.Name, fmt.Sprintf("%016x.seen", xxh3.HashString(cfg.QualifiedRole()+" "+address)))
	}
	return s
}

// Load implements stream.Sink. A source that the manifest lacks may have been written by a sink that keeps its dedup sets in the store.
func (s *partitionedObjectSink) Load(ctx context.Context, source uint64) ([]byte, error) {
	seen, err := s.partitionedSink.Load(ctx, source)
	if store, ok := s.objects.(dedupStore); ok && err == nil && seen == nil {
		return store.LoadDedupSet(ctx, source)
	}
	return seen, err
}

type dedupStore interface {
	LoadDedupSet(ctx context.Context, source uint64) ([]byte, error)
}

// stage adds the encoded lines of each partition to the manifest's next commit, as held rows or as objects.
func (s *partitionedObjectSink) stage(ctx context.Context, partitions []*partition) error {
	// Even a sink that holds all its rows should fail early if its bucket is wrong.
	if _, err := s.objects.LastNumber(ctx); err != nil {
		return err
	}
	var small []byte
	if s.cfg.CollectsRows {
		small = s.encodeHeld(partitions)
	}
	switch {
	case small == nil:
		return s.stageHeld(ctx, nil, partitions)
	case s.manifest.HeldBytes+int64(len(small)) < s.holdLimit():
		s.bodies = nil
		return s.hold(small)
	}
	return s.stageHeld(ctx, small, nil)
}

// stageHeld splits the held rows with those in small, and then the partitions, into objects. It numbers them, and adds them to the
// manifest's next commit.
func (s *partitionedObjectSink) stageHeld(ctx context.Context, small []byte, partitions []*partition) error {
	// m.Number is the last value of {n} that was used. m.staged collects the objects of the next commit, which moves them
	// to m.Pending.
	m := &s.manifest
	last, err := s.objects.LastNumber(ctx)
	if err != nil {
		return err
	}
	m.Number = max(m.Number, last)
	held, err := s.takeHeld(small)
	if err != nil {
		return err
	}
	s.bodies = nil
	for _, p := range append(held, partitions...) {
		for _, body := range s.splitIntoFiles(s.format, p.encoded, p.documents) {
			m.Number++
			object := stagedFile{Name: p.name, Number: m.Number, Token: rand.Text()}
			if m.path == "" { // There is no data directory.
				m.staged = append(m.staged, object)
				s.bodies = append(s.bodies, body)
			} else if err := m.stage(object, diskio.WriteBytes(body)); err != nil {
				return err
			}
		}
	}
	return nil
}

// publish uploads the objects of the manifest's last commit, several at a time.
func (s *partitionedObjectSink) publish(ctx context.Context) error {
	g, groupCtx := errgroup.WithContext(ctx)
	g.SetLimit(diskio.MaxConcurrentFiles)
	for i := range s.manifest.Pending {
		g.Go(func() error {
			if groupCtx.Err() != nil { // After a failure, start no more uploads, but let the running ones finish.
				return context.Cause(groupCtx)
			}
			return s.upload(ctx, i)
		})
	}
	return g.Wait()
}

// upload stores the manifest's pending object i, unless it has already been uploaded.
func (s *partitionedObjectSink) upload(ctx context.Context, i int) error {
	m := &s.manifest
	object, path := m.Pending[i], m.stagedPath(m.Commit, i) // m.Commit is the number of the last commit.
	switch {
	case m.path == "" && s.bodies[i] != nil:
		if err := s.objects.Create(ctx, object.Name, object.Number, object.Token, s.bodies[i]); err != nil {
			return err
		}
		s.bodies[i] = nil
	case m.path != "" && m.disk.Exists(path):
		body, err := m.readFile(path)
		if err != nil {
			return err
		}
		if err := s.objects.Create(ctx, object.Name, object.Number, object.Token, body); err != nil {
			return err
		}
		return m.disk.Remove(path)
	}
	return nil
}

func (s *partitionedObjectSink) close() error {
	s.manifest.Pending = nil
	s.bodies = nil
	s.objects.Close()
	return nil
}
