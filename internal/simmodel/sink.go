package simmodel

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"weir/internal/base/wait"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/health"
	"weir/node/spec"
	"weir/sim/check"
	"weir/stream"
)

const (
	// DefaultSinkTime is the default time from a sink's write to its ack. So most faults meet records that are stored and not acked, as they
	// do under a full load.
	DefaultSinkTime = readEvery * 3 / 4
	// catchUpFor is how long after such a write the next ones take no time, so that the sink keeps up with any rate.
	catchUpFor = readEvery / 8
	// keptMax is how many lines the stores of a run may hold: some hundred MiB.
	keptMax = 10_000_000
)

// sinkText describes the model of a sink.
func sinkText(r spec.Role) string {
	switch t := kinds.SinkTraits(r.Sink); {
	case t.Upserts:
		return "a sink that upserts"
	case t.Repeats == connector.DuplicatesNever:
		return "a sink that drops duplicates"
	case t.Repeats == connector.DuplicatesOnOtherNode:
		return "a sink that drops duplicates on each node"
	}
	return "a sink that may repeat lines"
}

// refusals returns the checks of the real sink. There are none if it gets other lines than in a real run.
func (p *Pipeline) refusals(name string) connector.RejectFunc {
	for above := range p.plan.Upstream(name) {
		if p.castOf(above) == castPass || !p.HasInput() {
			return nil
		}
	}
	refusals, err := kinds.RejectFuncOf(p.File.Roles[name].Sink, kinds.UnknownHeaders)
	if err != nil { // Its header has a variable without a value.
		return nil
	}
	return refusals
}

// A store is what a sink knows beyond the life of its node.
type store struct {
	seen   map[uint64][]byte // by source
	lastAt time.Time         // when its last slow write ended
}

// A place is where the lines that come of one root end: in a role, or among its dead letters.
type place struct {
	role string
	dead bool
	root
}

// A holding is the lines at a place.
type holding struct {
	lines []string
	ids   map[stream.ID]string // the store that has each record first
	from  source               // of the first record

	again     int  // lines of records that came with an ID that was there
	elsewhere int  // those of them that came to another store
	renamed   bool // The root has come under several IDs.
	late      bool // It has first come after a later record, though the role has order.
}

// isOrdered reports whether the lines of a place must come in the order of their tap.
func (r *Run) isOrdered(at place) bool {
	return at.input > 0 && !at.dead && r.p.File.Roles[at.role].Order
}

// keepLocked adds a record to a place. With once, it drops one whose ID is there.
func (r *Run) keepLocked(at place, record *stream.Record, store string, once bool) {
	id := record.ID
	id.Sum = sumOf(record)
	from := source{id.Source, id.Gen}
	h := r.stored[at]
	if h == nil {
		h = &holding{ids: make(map[stream.ID]string), from: from}
		r.stored[at] = h
		if r.isOrdered(at) {
			of := sequence{at.role, from}
			h.late = id.Seq < r.newest[of]
			r.newest[of] = max(r.newest[of], id.Seq)
		}
	}
	first, known := h.ids[id]
	if known && once {
		return
	}
	lines := [][]byte{record.Body}
	if !record.IsFile() {
		lines = bytes.Split(record.Body, []byte("\n"))
	}
	for _, line := range lines {
		h.lines = append(h.lines, r.textLocked(line))
	}
	r.kept += len(lines)
	h.renamed = h.renamed || h.from != from && at.input > 0
	if !known {
		h.ids[id] = store
		r.progress = time.Now()
		return
	}
	h.again += len(lines)
	if first != store {
		h.elsewhere += len(lines)
	}
}

// textLocked returns bytes as a string that shares its memory with all equal ones.
func (r *Run) textLocked(b []byte) string {
	text, ok := r.texts[string(b)]
	if !ok {
		text = string(b)
		r.texts[text] = text
	}
	return text
}

func (r *Run) noteLetter(l *life, letter *stream.Letter) {
	r.mu.Lock()
	defer r.mu.Unlock()
	of := r.rootLocked(letter.Record.ID)
	r.keepLocked(place{letter.Role, true, of}, &letter.Record, "", true)
	r.note(check.EventLetter, l, letter.Role, of, &letter.Record)
}

// sink is a modelled sink on one node.
type sink struct{ seat }

func (s *sink) traits() connector.SinkTraits {
	return kinds.SinkTraits(s.run.p.File.Roles[s.role].Sink)
}

// storeLocked returns the store of the sink's machine, and its name. A file that is named after the node changes with the node's ID.
func (s *sink) storeLocked() (*store, string) {
	name := s.role + "/" + s.life.name
	if t := s.traits(); strings.Contains(t.File+t.Directory, "{node}") {
		name = s.role + "/" + string(s.life.id)
	}
	if s.run.stores[name] == nil {
		s.run.stores[name] = &store{seen: make(map[uint64][]byte)}
	}
	return s.run.stores[name], name
}

func (s *sink) Load(_ context.Context, source uint64) ([]byte, error) {
	s.run.mu.Lock()
	defer s.run.mu.Unlock()
	st, _ := s.storeLocked()
	return bytes.Clone(st.seen[source]), nil
}

// Write succeeds if it is abandoned only after the store has the records, since it cannot take them back.
func (s *sink) Write(ctx context.Context, records []stream.Record, seen stream.Seen) error {
	stored := false
	err := s.pace.Work(ctx, func() error {
		if t := s.traits(); cmp.Or(t.File, t.Directory, t.Database) != "" {
			if err := s.touchDisk(); err != nil {
				return stream.Retry(0, err)
			}
		}
		takes, err := s.store(records, seen)
		if err != nil {
			return err
		}
		stored = true
		return wait.Sleep(ctx, takes)
	})
	if stored && errors.Is(err, health.ErrAbandoned) {
		return nil
	}
	return err
}

// touchDisk writes and syncs a byte, so that a full or slow disk holds the role up.
func (s seat) touchDisk() error {
	f, err := s.life.disk.Open("/" + s.role)
	if err != nil {
		return err
	}
	defer f.Close() // Nobody reads it.
	size, err := f.Size()
	if err == nil {
		_, err = f.WriteAt([]byte{0}, size)
	}
	if err != nil {
		return err
	}
	return f.Sync()
}

// store keeps records, and returns how long their ack takes.
func (s *sink) store(records []stream.Record, seen stream.Seen) (time.Duration, error) {
	r, repeats := s.run, s.traits().Repeats
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case s.life.ended:
		return 0, stream.Retry(0, context.Canceled)
	case r.kept > keptMax:
		return 0, &stream.ConfigError{Err: fmt.Errorf("the sinks get more than %d lines: lower the scenario's rate or length", keptMax)}
	}
	st, name := s.storeLocked()
	for i := range records {
		of := r.rootLocked(records[i].ID)
		r.keepLocked(place{s.role, false, of}, &records[i], name, repeats == connector.DuplicatesNever)
		r.note(check.EventSunk, s.life, s.role, of, &records[i])
	}
	if repeats >= connector.DuplicatesOnOtherNode {
		if seen.Whole {
			st.seen[seen.Source] = nil
		}
		st.seen[seen.Source] = append(st.seen[seen.Source], seen.Bytes...)
	}
	if time.Since(st.lastAt) < catchUpFor {
		return 0, nil
	}
	st.lastAt = time.Now().Add(s.takes)
	return s.takes, nil
}

func (s *sink) Close() error { return nil }
