package passes

import (
	"context"
	"errors"
	"slices"
	"sync"

	"weir/node"
	"weir/stream"
	"weir/topology"
)

// errOver refuses a record of a pass that another one has replaced.
var errOver = errors.New("the pass is over")

// keeper has a sink through all passes. It hands on at once what a further pass would bring with the same IDs, and holds all else.
type keeper struct {
	run  *Run
	name string
	role node.Role // with the sink itself

	// A node starts the sink of a pass when that of the pass before has ended, so these need no lock.
	begun bool
	seen  map[uint64][]byte // by source: what stream.Sink.Load returns
	// letters has the IDs that were written, if dead letters lead to the sink. A line may fail in a later pass only. Its letter would then
	// be below the low-water mark in seen, and be dropped as a duplicate.
	letters map[stream.ID]bool

	mu   sync.Mutex
	pass string // the name of the pipeline whose records are held
	held held
}

func newKeeper(r *Run, name string, role node.Role) *keeper {
	k := &keeper{run: r, name: name, role: role, seen: make(map[uint64][]byte), pass: r.first.Name}
	before := r.first.Index().Upstream(nil, name)
	if slices.ContainsFunc(r.first.Graph.Edges, func(e topology.Edge) bool { return e.Port == topology.PortDead && (e.To == name || before[e.To]) }) {
		k.letters = make(map[stream.ID]bool)
	}
	return k
}

// adopt is the Adopt of the role. A new pass drops what the last one has left.
func (k *keeper) adopt(p topology.Pipeline, _ topology.Role) (node.Role, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.pass != p.Name {
		k.pass = p.Name
		k.held.drop()
	}
	role := k.role
	role.Sink = k.in(p.Name)
	return role, nil
}

// in returns the sink as one pass sees it.
func (k *keeper) in(pass string) stream.Sink {
	if file, ok := k.role.Sink.(stream.FileSink); ok {
		return passFile{passSink{k, pass}, file}
	}
	return passSink{k, pass}
}

// passSink is a sink in one pass.
type passSink struct {
	*keeper
	of string // the name of that pass
}

// Load tells the pass what the earlier ones have written.
func (s passSink) Load(ctx context.Context, source uint64) ([]byte, error) {
	if seen, ok := s.seen[source]; ok {
		return slices.Clone(seen), nil
	}
	if s.letters != nil {
		return nil, nil
	}
	return s.role.Sink.Load(ctx, source)
}

// Write hands records on, or holds them. They are of one generation, since a tap begins the next when all records are acked.
func (s passSink) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) (err error) {
	_, buffers := s.role.Sink.(stream.BufferedSink)
	switch {
	case buffers: // No pass flushes it, so it gets all records of the last pass from Deliver.
		return s.hold(rs)
	case rs[0].ID.Gen != s.run.gen: // A further pass would bring them with other IDs.
		err = s.hold(rs)
	case s.letters != nil:
		return s.writeLetters(ctx, rs, seen)
	default:
		err = s.write(ctx, rs, seen)
	}
	if err != nil {
		return err
	}
	if seen.Whole {
		delete(s.seen, seen.Source)
	}
	s.seen[seen.Source] = append(s.seen[seen.Source], seen.Bytes...)
	return nil
}

func (s passSink) hold(rs []stream.Record) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.of != s.pass {
		return errOver
	}
	return s.held.add(rs)
}

// writeLetters writes the records that no pass has written.
func (s passSink) writeLetters(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	rs = slices.DeleteFunc(slices.Clone(rs), func(r stream.Record) bool { return s.letters[r.ID] })
	if len(rs) == 0 {
		return nil
	}
	if err := s.write(ctx, rs, seen); err != nil {
		return err
	}
	for i := range rs {
		s.letters[rs[i].ID] = true
	}
	return nil
}

// write writes to the sink itself. The end of ctx interrupts it only after Run.Stop.
func (s passSink) write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	writing, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { // ended by cancel
		select {
		case <-s.run.stopped:
			cancel()
		case <-writing.Done():
		}
	})()
	return s.role.Sink.Write(writing, rs, seen)
}

// Close leaves the sink open: Run.Close closes it.
func (passSink) Close() error { return nil }

// passFile is a passSink of a file, which only the first pass begins.
type passFile struct {
	passSink
	file stream.FileSink
}

func (s passFile) Path() string { return s.file.Path() }

func (s passFile) Begin(ctx context.Context, fresh bool) error {
	if s.begun {
		return nil
	}
	err := s.file.Begin(ctx, fresh)
	s.begun = err == nil
	return err
}
