package load

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"weir/internal/base/draw"
	"weir/internal/base/wait"
	"weir/internal/connector/file/write"
	"weir/internal/failure/health"
	"weir/internal/fault"
	"weir/sim/internal/check"
	"weir/stream"
	"weir/topology"
)

// fileSink is the interface of weir's real file sink.
type fileSink interface {
	stream.Sink
	stream.FileSink
}

// checkedSink is the sink of a simulated pipeline. It wraps weir's real file sink, on a simulated disk. It verifies the
// body of each record, rejects the records that the scenario has chosen to be poison, and reports durable writes to the
// history. Each write is also delayed by Role.Takes, the simulated processing time. A checkedSink can also wrap the
// writer of a whole-input role's spool, which has the same interface as a file sink.
//
// A body holds the number of its source record and its route, which lists the roles that it has passed, as in
// "source>work". It is padded with dots. One source record can have several outputs, which took different routes. An
// event therefore identifies an output by that number, in the field Record, and by the hash of the route, in Leaf.
//
// Three kinds of event concern a sink:
//
//   - EventSunk means that a write of the record succeeded.
//   - EventSalvaged means that the write failed, but the record is in the file anyway.
//   - EventStored means that a scan found the record in the file.
type checkedSink struct {
	fileSink
	w      *Workload
	id     topology.NodeID
	role   Role
	faults *Pace        // applies the scenario's faults, such as a slow or stalled node
	disk   *fault.Mount // nil if the wrapped sink writes a spool

	unpadded []stream.Record // scratch space, reused by each Write
}

// StoreOf returns the path of the file that a sink role writes on a node's simulated disk.
func StoreOf(role string, id topology.NodeID) string { return "/" + role + "." + string(id) }

// openFileSink opens weir's file sink for path on a simulated disk.
func openFileSink(path string, m *fault.Mount) (fileSink, error) {
	s, err := write.OpenFile(write.FileConfig{Path: path, Disk: m})
	if err != nil {
		return nil, fmt.Errorf("open the sink's file: %w", err)
	}
	return s.(fileSink), nil // OpenFile returns such a sink whenever Disk is set
}

// Begin starts the file sink. If the node died during a write, some records of that write may have reached the file. The
// file sink then syncs them, and drops them as duplicates when they are redelivered. Begin therefore reports them to the
// history as EventSalvaged. fresh is set if this is the first start for the file in this run, which replaces its content.
func (s *checkedSink) Begin(ctx context.Context, fresh bool) error {
	if err := s.fileSink.Begin(ctx, fresh); err != nil || s.disk == nil {
		return err
	}
	failedWrite := s.w.swapFailedWrite(s.id, nil)
	if failedWrite == nil {
		return nil
	}
	return s.w.scanFile(StoreOf(s.role.Name, s.id), s.disk, func(e check.Event) {
		if slices.ContainsFunc(failedWrite, func(u check.Event) bool { return u.Record == e.Record && u.Leaf == e.Leaf }) {
			e.Kind = check.EventSalvaged
			s.w.history.Add(e)
		}
	})
}

// swapFailedWrite stores the events for the records of a node's last failed write, and returns those stored before.
func (w *Workload) swapFailedWrite(id topology.NodeID, events []check.Event) []check.Event {
	w.mu.Lock()
	defer w.mu.Unlock()
	previous := w.failedWrites[id]
	w.failedWrites[id] = events
	return previous
}

// Write writes the records under the node's current faults: faults.Work may block or fail before the write, and may delay
// its return. If the call is canceled during that delay, Write still succeeds, because the file has the records and an
// error would claim that they were rolled back.
func (s *checkedSink) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	stored := false
	err := s.faults.Work(ctx, func() error {
		err := s.verifyAndWrite(ctx, rs, seen)
		stored = err == nil
		return err
	})
	if stored && errors.Is(err, health.ErrAbandoned) { // the write was canceled because the node is ejected
		return nil
	}
	return err
}

// verifyAndWrite verifies the bodies and writes them without their padding. It reports each durable write to the
// history as an EventSunk.
func (s *checkedSink) verifyAndWrite(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	if err := wait.Sleep(ctx, s.role.Takes); err != nil {
		return err
	}
	s.unpadded = append(s.unpadded[:0], rs...)
	events := make([]check.Event, 0, len(rs))
	for i, r := range rs {
		number, route, err := s.w.parseBody(r.Body)
		if err != nil {
			s.w.reportCorrupt(s.id, s.role.Name, r.Body)
			return err
		}
		route += ">" + s.role.Name
		// planOnArrival returns what the scenario has decided in advance for this record at this role.
		if s.w.planOnArrival(s.id, s.role, &r, number, route).Poison {
			return stream.Poison(errPlannedFailure)
		}
		s.unpadded[i].Body = bytes.TrimRight(r.Body, ".")
		// N is the attempt, and M the source's generation.
		events = append(events, check.Event{
			Kind: check.EventSunk, Node: s.id, Record: number, Leaf: draw.Hash(route), N: uint64(r.Attempt), M: r.ID.Gen, Text: s.role.Name,
		})
	}
	if err := s.fileSink.Write(ctx, s.unpadded, seen); err != nil {
		s.w.swapFailedWrite(s.id, events)
		return err
	}
	for _, e := range events {
		s.w.history.Add(e)
	}
	return nil
}

// Stored scans a sink's file, and adds an EventStored to the history for each record in it. It first opens the file as
// a restarted node would, so that the sink's crash recovery runs.
func (w *Workload) Stored(path string, d *fault.Disk) error {
	m := d.Mount()
	s, err := openFileSink(path, m)
	if err != nil {
		return err
	}
	defer s.Close()                                              // nothing is written
	if err := s.Begin(context.Background(), false); err != nil { // false: keep the file's content
		return err
	}
	return w.scanFile(path, m, w.history.Add)
}

// scanFile calls visit with an EventStored for each record in a sink's file. path must be a result of StoreOf.
func (w *Workload) scanFile(path string, m *fault.Mount, visit func(check.Event)) error {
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
		number, route, err := w.parseLine(bytes.TrimSuffix(line, []byte("\n")))
		if err != nil {
			w.reportCorrupt(topology.NodeID(id), string(role), line)
			continue
		}
		leaf := draw.Hash(route + ">" + string(role))
		visit(check.Event{Kind: check.EventStored, Node: topology.NodeID(id), Record: number, Leaf: leaf, Text: string(role)})
	}
	return nil
}
