package write

import (
	"context"
	"crypto/rand"
	"fmt"
	"path/filepath"

	"github.com/zeebo/xxh3"
	"golang.org/x/sync/errgroup"

	"weir/stream"
)

// ObjectStore is a store whose objects cannot grow.
type ObjectStore interface {
	// Last returns the highest {n} that is known to be taken.
	Last(ctx context.Context) (int64, error)
	// Create stores an object under the first free {n} from number on, unless it meets one with the same token. Calls may overlap.
	Create(ctx context.Context, name string, number int64, token string, body []byte) error
	// InspectNewest calls look with the object that has the highest {n}, if there is one.
	InspectNewest(ctx context.Context, look InspectFunc) error
	Close()
}

// partObjects is the sink of partitions in an object store. With a data directory, it stages and commits the objects of a Flush there,
// so that it uploads the missing ones after a crash.
type partObjects struct {
	*parts
	objects ObjectStore
	bodies  [][]byte // of the pending objects, without a data directory; nil: it is stored
}

// NewPartitionedObjectSink returns a sink for the keys of a template, which has {n}. address tells its manifest from those of other sinks.
func NewPartitionedObjectSink(cfg PartitionedConfig, address string, objects ObjectStore) stream.Sink {
	s := &partObjects{parts: newParts(cfg, cfg.Template), objects: objects}
	s.target = s
	s.complete = true
	if cfg.DataDir != "" {
		s.manifest.path = filepath.Join(cfg.DataDir, "uploads", fmt.Sprintf("%016x.seen", xxh3.HashString(cfg.QualifiedRole()+" "+address)))
	}
	return s
}

func (s *partObjects) stage(ctx context.Context, all []*partition) error {
	m := &s.manifest
	last, err := s.objects.Last(ctx)
	if err != nil {
		return err
	}
	m.Number = max(m.Number, last)
	s.bodies = nil
	for _, p := range all {
		for _, body := range s.outputs(s.format, p.data) {
			m.Number++
			object := pending{Name: p.name, Number: m.Number, Token: rand.Text()}
			if m.path == "" {
				m.staged = append(m.staged, object)
				s.bodies = append(s.bodies, body)
			} else if err := m.stage(object, writing(body)); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s *partObjects) publish(ctx context.Context) error {
	g, failed := errgroup.WithContext(ctx)
	g.SetLimit(filesAtOnce)
	for i := range s.manifest.Pending {
		g.Go(func() error {
			if failed.Err() != nil { // Uploads that have begun may finish.
				return context.Cause(failed)
			}
			return s.upload(ctx, i)
		})
	}
	return g.Wait()
}

// upload stores pending object i, unless that is done.
func (s *partObjects) upload(ctx context.Context, i int) error {
	m := &s.manifest
	p, path := m.Pending[i], m.stagedPath(m.Commit, i)
	switch {
	case m.path == "" && s.bodies[i] != nil:
		if err := s.objects.Create(ctx, p.Name, p.Number, p.Token, s.bodies[i]); err != nil {
			return err
		}
		s.bodies[i] = nil
	case m.path != "" && m.disk.Exists(path):
		body, err := m.read(path)
		if err != nil {
			return err
		}
		if err := s.objects.Create(ctx, p.Name, p.Number, p.Token, body); err != nil {
			return err
		}
		return m.disk.Remove(path)
	}
	return nil
}

func (s *partObjects) close() error {
	s.manifest.Pending = nil
	s.bodies = nil
	s.objects.Close()
	return nil
}
