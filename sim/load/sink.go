package load

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"weir/internal/base/wait"
	"weir/internal/health"
	"weir/node/sink"
	"weir/sim/check"
	"weir/sim/draw"
	"weir/sim/fault"
	"weir/stream"
	"weir/topology"
)

// fileSink is the product's sink of a file.
type fileSink interface {
	stream.Sink
	stream.FileSink
}

// checkedSink is the product's file sink on a simulated disk. It checks each record. Role.Takes is added to the time of
// each write.
type checkedSink struct {
	fileSink
	w    *Workload
	id   topology.NodeID
	role Role
	pace *Pace
	disk *fault.Mount // nil for the spool of a whole role

	rs []stream.Record // reused by each Write
}

// StoreOf returns the path of the file of a node's sink.
func StoreOf(role string, id topology.NodeID) string { return "/" + role + "." + string(id) }

// openStore opens the file of a sink.
func openStore(path string, m *fault.Mount) (fileSink, error) {
	s, err := sink.OpenFile(sink.FileConfig{Path: path, Disk: m})
	if err != nil {
		return nil, fmt.Errorf("open the sink's file: %w", err)
	}
	return s.(fileSink), nil // with a Disk, OpenFile returns such a sink
}

// Begin notes what the sink has kept of a write during which its node died. Those records are synced now, and are not written again.
func (s *checkedSink) Begin(ctx context.Context, fresh bool) error {
	if err := s.fileSink.Begin(ctx, fresh); err != nil || s.disk == nil {
		return err
	}
	unsynced := s.w.swapUnsynced(s.id, nil)
	if unsynced == nil {
		return nil
	}
	return s.w.eachStored(StoreOf(s.role.Name, s.id), s.disk, func(e check.Event) {
		if slices.ContainsFunc(unsynced, func(u check.Event) bool { return u.Record == e.Record && u.Leaf == e.Leaf }) {
			e.Kind = check.EventSalvaged
			s.w.history.Add(e)
		}
	})
}

// swapUnsynced notes the records of a node's last failed write, and returns those that were noted before.
func (w *Workload) swapUnsynced(id topology.NodeID, events []check.Event) []check.Event {
	w.mu.Lock()
	defer w.mu.Unlock()
	before := w.unsynced[id]
	w.unsynced[id] = events
	return before
}

// Write succeeds if the file has the records, even where it is abandoned in the pause that follows. An error would say that they were
// taken back.
func (s *checkedSink) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	stored := false
	err := s.pace.Work(ctx, func() error {
		err := s.write(ctx, rs, seen)
		stored = err == nil
		return err
	})
	if stored && errors.Is(err, health.ErrAbandoned) {
		return nil
	}
	return err
}

// write writes the bodies without the points that fill them up.
func (s *checkedSink) write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	if err := wait.Sleep(ctx, s.role.Takes); err != nil {
		return err
	}
	s.rs = append(s.rs[:0], rs...)
	events := make([]check.Event, 0, len(rs))
	for i, r := range rs {
		number, path, err := s.w.parse(r.Body)
		if err != nil {
			s.w.broken(s.id, s.role.Name, r.Body)
			return err
		}
		path += ">" + s.role.Name
		if s.w.meet(s.id, s.role, &r, number, path).Poison {
			return stream.Poison(errPlanned)
		}
		s.rs[i].Body = bytes.TrimRight(r.Body, ".")
		events = append(events, check.Event{
			Kind: check.EventSunk, Node: s.id, Record: number, Leaf: draw.Hash(path), N: uint64(r.Attempt), M: r.ID.Gen, Text: s.role.Name,
		})
	}
	if err := s.fileSink.Write(ctx, s.rs, seen); err != nil {
		s.w.swapUnsynced(s.id, events)
		return err
	}
	for _, e := range events {
		s.w.history.Add(e)
	}
	return nil
}

// Stored adds the records in a sink's file to the history. It opens the file as a restarted node does.
func (w *Workload) Stored(path string, d *fault.Disk) error {
	m := d.Mount()
	s, err := openStore(path, m)
	if err != nil {
		return err
	}
	defer s.Close() // nothing is written
	if err := s.Begin(context.Background(), false); err != nil {
		return err
	}
	return w.eachStored(path, m, w.history.Add)
}

// eachStored calls found with an EventStored for each record in a sink's file.
func (w *Workload) eachStored(path string, m *fault.Mount, found func(check.Event)) error {
	f, err := m.Open(path)
	if err != nil {
		return err
	}
	text, err := io.ReadAll(io.NewSectionReader(f, 0, 1<<62))
	if err != nil {
		return err
	}
	role, id, _ := bytes.Cut([]byte(path[1:]), []byte("."))
	for line := range bytes.Lines(text) {
		number, way, err := w.parseLine(bytes.TrimSuffix(line, []byte("\n")))
		if err != nil {
			w.broken(topology.NodeID(id), string(role), line)
			continue
		}
		leaf := draw.Hash(way + ">" + string(role))
		found(check.Event{Kind: check.EventStored, Node: topology.NodeID(id), Record: number, Leaf: leaf, Text: string(role)})
	}
	return nil
}
