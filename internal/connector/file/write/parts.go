package write

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"weir/internal/base/hivepath"
	"weir/internal/base/jsonl"
	"weir/internal/base/platform"
	"weir/internal/connector"
	"weir/internal/connector/fileseries"
	"weir/stream"
)

const (
	// partitionsMax is how many names may get lines within partitionIdle. More are the sign of a field such as an ID.
	partitionsMax = 10_000
	partitionIdle = 10 * time.Minute
	// Lines for files that grow wait lingerShare times as long as the last flush took, within these limits. So a trickle is stored at
	// once, and a flood into many files does not spend its time on syncs.
	lingerShare = 4
	lingerMin   = 50 * time.Millisecond
	lingerMax   = time.Second
	// spareSlack is how many times as large as its text a buffer may be, and still be used again.
	spareSlack = 4
	// completeEvery is how long lines wait by default for an output that cannot grow, or for their columns.
	completeEvery = time.Minute
)

// PartitionedConfig describes a sink that sorts lines into partitions by their names, or encodes them, or both.
type PartitionedConfig struct {
	connector.SinkEnv
	Template   string                        // the name, with {node} filled in
	Encoding   func() connector.FileEncoding // nil: text or CSV
	OnAllNodes string                        // Template before {node} was filled in; "": the same

	disk tree // nil = the system's
}

// A target is where the partitions of a sink go.
type target interface {
	// stage writes the data of partitions so that the manifest can still undo that.
	stage(ctx context.Context, all []*partition) error
	// publish gives the manifest's pending outputs their names. It may be called again for the same ones.
	publish(ctx context.Context) error
	// newest calls look with the newest output of the series that will stay, if there is one.
	newest(ctx context.Context, look InspectFunc) error
	close() error
}

// parts is a stream.BufferedSink. A Flush stores the lines of all partitions, and what was seen, as a whole or not at all.
//
//	Write ──> Rows of each partition ──Flush──> stage ──> commit the manifest ──> publish
type parts struct {
	cfg      PartitionedConfig
	target   target
	manifest manifest
	layout   hivepath.Layout
	zone     fileseries.Zone
	namer    *fileseries.Namer
	namers   [workersMax]*fileseries.Namer          // of the goroutines of spread
	sorted   []sortedLine                           // the buffer of spread
	pieces   [workersMax]connector.ChunkedRowBuffer // the buffers of addInPieces
	limit    int64                                  // bytes of an output
	complete bool                                   // Outputs cannot grow.

	begun    bool
	broken   error
	encoding connector.Encoding // nil: text
	learning bool               // It has no columns yet.
	format   Format
	byName   map[string]*partition
	linger   time.Duration
	spare    map[*partition][]byte // the buffers of text that the last Flush has emptied

	inherited string // the earlier output that has told the columns; "": none has
	compared  bool   // The columns cannot differ from those of earlier outputs.
	reviewed  bool   // review has given its warnings.

	warned partWarnings

	// These are about the Writes since the last Flush.
	first   firstRows
	filled  []*partition
	bytes   int
	seen    []stream.Seen // one for each Write
	due     time.Time
	refused map[stream.ID]stream.FailedLines // has each record of the present batch
	commit  int64                            // the number of the commit that a failed Flush has tried; 0: none
}

// partition has the lines that get one name, apart from {n}.
type partition struct {
	name string
	used time.Time
	rows []connector.RowBuffer // several only of a FileEncoding, where each is a file
	data [][]byte              // what they have finished as

	filled      bool  // It is among the filled ones of its sink.
	first, last int32 // of its lines in a spread; first counts as sortedLine.next does

	open   string    // the file that takes more lines; "": none is known
	ends   time.Time // of that file; zero: never
	copied bool      // The last rows were added to a copy of that file.
}

func newParts(cfg PartitionedConfig, name string) *parts {
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	zone := cfg.NameZone()
	return &parts{
		cfg: cfg, zone: zone, format: FormatOf(name, cfg.Header), manifest: manifest{disk: cmp.Or[tree](cfg.disk, systemDisk{})},
		namer: fileseries.NewNamer(name, cfg.Time, fileseries.PathAlphabet).WithZone(zone), namers: newNamers(name, cfg.Time, zone),
		limit: cmp.Or(cfg.Rotate.Size, math.MaxInt64), complete: cfg.Encoding != nil, linger: lingerMin, layout: layoutOf(cfg, name),
	}
}

// mend undoes a Flush that was not committed, and completes one that was.
func (s *parts) mend(ctx context.Context) error {
	for _, p := range s.byName {
		p.open = ""
	}
	if err := s.manifest.load(); err != nil {
		return err
	}
	return s.publish(ctx)
}

func (s *parts) publish(ctx context.Context) error {
	if err := s.target.publish(ctx); err != nil {
		return err
	}
	s.manifest.Pending = nil
	return nil
}

// start readies a mended sink for its first Write.
func (s *parts) start(ctx context.Context) error {
	s.empty()
	s.byName = make(map[string]*partition)
	s.refused = make(map[stream.ID]stream.FailedLines)
	s.broken = nil
	if _, err := s.cfg.HeaderNames(); s.cfg.CSV && err != nil {
		return err
	}
	s.encoding = s.newEncoding()
	if s.encoding != nil && s.encoding.Schema() == nil && s.manifest.Schema != nil {
		if err := s.encoding.RestoreSchema(s.manifest.Schema); err != nil {
			return err
		}
	}
	s.noteColumns()
	if s.learning && !s.inheritsLate() {
		err := s.inherit(ctx)
		if err != nil {
			return err
		}
	}
	s.begun = true
	return nil
}

// resume begins the sink where it was, unless it has begun.
func (s *parts) resume(ctx context.Context) error {
	if s.begun {
		return s.broken
	}
	if err := s.mend(ctx); err != nil {
		return s.failed(err)
	}
	return s.failed(s.start(ctx))
}

// Load returns what the sink has committed of a source.
func (s *parts) Load(ctx context.Context, source uint64) ([]byte, error) {
	err := s.resume(ctx)
	return s.manifest.Seen[source].Bytes, err
}

// Write adds each line to its partition, but for those that Refused then returns.
func (s *parts) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	if err := s.resume(ctx); err != nil {
		return err
	}
	now := time.Now()
	if len(s.seen) == 0 {
		s.due = s.dueOf(now)
	}
	s.warnOfBytes(rs)
	for ; s.learning && len(rs) > 0; rs = rs[1:] {
		s.addEach(rs[:1], now)
	}
	if s.spreads(rs) {
		s.spread(rs, now)
	} else {
		s.addEach(rs, now)
	}
	seen.Bytes = slices.Clone(seen.Bytes)
	s.seen = append(s.seen, seen)
	return s.broken
}

func (s *parts) addEach(rs []stream.Record, now time.Time) {
	for i := range rs {
		var trial connector.RowBuffer
		if s.learning {
			trial = s.trial(&rs[i])
		}
		s.refused[rs[i].ID] = s.sift(&rs[i], now, func(name, line []byte) error {
			if s.learning {
				return s.hold(trial, name, line)
			}
			return s.add(name, line, now)
		})
	}
}

func (s *parts) dueOf(now time.Time) time.Time {
	switch {
	case !s.complete && !s.learning:
		return now.Add(s.linger)
	case !s.complete && s.cfg.Endless:
		return now.Add(learnEndless)
	case !s.complete || s.cfg.Rotate.Every == 0:
		return now.Add(completeEvery)
	}
	return s.periodEnd(now)
}

// periodEnd returns when an output ends that begins now; zero: never.
func (s *parts) periodEnd(now time.Time) time.Time {
	return fileseries.Series{Every: s.cfg.Rotate.Every, Zone: s.zone}.End(now)
}

// sift gives each line of a record to add, and returns those that have no name or that add refuses.
func (s *parts) sift(r *stream.Record, now time.Time, add func(name, row []byte) error) (failed stream.FailedLines) {
	readsJSON := s.encoding != nil || s.readsFields()
	body := r.Body
	if r.IsFile() {
		body = bytes.TrimSuffix(body, newline)
	}
	index := -1
	for line := range bytes.SplitSeq(body, newline) {
		index++
		if readsJSON && jsonl.IsBlank(line) {
			continue
		}
		name, row, err := s.place(s.namer, line, now)
		if err == nil {
			err = add(name, row)
		}
		if err != nil {
			failed = append(failed, stream.FailedLine{Index: index, Body: line, Err: s.advise(err)})
		}
	}
	return failed
}

// Refused implements connector.LineRejecter.
func (s *parts) Refused(r *stream.Record) stream.FailedLines {
	if failed, written := s.refused[r.ID]; written {
		return failed
	}
	trial := s.trial(r)
	return s.sift(r, time.Now(), func(_, line []byte) error { return trial.Add(line) })
}

func (s *parts) newRows() connector.RowBuffer {
	if s.encoding == nil {
		return new(textRows)
	}
	return s.encoding.NewRowBuffer()
}

// add adds a line to the partition of that name. An error is about the line.
func (s *parts) add(name, line []byte, now time.Time) error {
	p := s.partitionOf(name, now)
	if p == nil {
		return nil
	}
	grown, err := s.addTo(p, line)
	s.bytes += grown
	s.noteRows(p, now)
	return err
}

// addTo adds a line, and changes only the partition. It returns by how many bytes that has grown.
func (s *parts) addTo(p *partition, line []byte) (grown int, _ error) {
	if n := len(p.rows); n > 0 {
		rows := p.rows[n-1]
		if before := rows.Size(); s.fits(rows, len(line)) {
			err := rows.Add(line)
			return rows.Size() - before, err
		}
	}
	rows := s.rowsFor(p)
	if err := rows.Add(line); err != nil {
		return 0, err
	}
	p.rows = append(p.rows, rows)
	return rows.Size(), nil
}

// fits reports whether rows may grow by so many bytes. Text is cut into files later.
func (s *parts) fits(rows connector.RowBuffer, bytes int) bool {
	return s.cfg.Encoding == nil || int64(rows.Size()+bytes) <= s.limit
}

// rowsFor returns new rows, with the spare buffer of a partition.
func (s *parts) rowsFor(p *partition) connector.RowBuffer {
	rows := s.newRows()
	if text, ok := rows.(interface{ reuse([]byte) }); ok {
		text.reuse(s.spare[p])
	}
	return rows
}

// noteRows has the next Flush store a partition, if that has rows.
func (s *parts) noteRows(p *partition, now time.Time) {
	if p.rows != nil && !p.filled {
		p.filled = true
		p.used = now
		s.filled = append(s.filled, p)
	}
}

func (s *parts) partitionOf(name []byte, now time.Time) *partition {
	if p := s.byName[string(name)]; p != nil {
		return p
	}
	return s.newPartition(string(name), now)
}

// newPartition returns nil, and stops the sink, if there are too many.
func (s *parts) newPartition(name string, now time.Time) *partition {
	if s.broken != nil {
		return nil
	}
	if len(s.byName) == partitionsMax {
		maps.DeleteFunc(s.byName, func(_ string, p *partition) bool { return p.rows == nil && now.Sub(p.used) > partitionIdle })
	}
	if len(s.byName) == partitionsMax {
		s.broken = &stream.ConfigError{Err: fmt.Errorf("its lines go to more than %d partitions within %.0f minutes, such as %s: "+
			"name them by a field with fewer values, or by a longer period", partitionsMax, partitionIdle.Minutes(), name)}
		return nil
	}
	s.byName[name] = &partition{name: s.layout.EscapeForReaders(name)}
	return s.byName[name]
}

// Buffered implements stream.BufferedSink.
func (s *parts) Buffered() (bytes int, due time.Time) { return s.bytes, s.due }

// Flush stores nothing without all, since a Write has lines of many partitions.
func (s *parts) Flush(ctx context.Context, all bool) (left int, err error) {
	clear(s.refused)
	if !all || len(s.seen) == 0 || s.broken != nil {
		return len(s.seen), s.broken
	}
	began := time.Now()
	if err := s.store(ctx); err != nil {
		return len(s.seen), s.failed(err)
	}
	s.linger = min(max(lingerShare*time.Since(began), lingerMin), lingerMax)
	s.empty()
	return 0, nil
}

// store recovers from a failed try as from a crash.
func (s *parts) store(ctx context.Context) error {
	m := &s.manifest
	if s.commit == 0 {
		s.learn()
		err := s.review(ctx)
		if err != nil {
			return err
		}
		s.broken = cmp.Or(s.broken, s.finishRows())
		if s.broken != nil {
			return s.broken
		}
		s.commit = m.Commit + 1
	} else if err := s.mend(ctx); err != nil || m.Commit == s.commit {
		return err
	}
	if err := s.target.stage(ctx, s.filled); err != nil {
		return err
	}
	if s.encoding != nil {
		m.Schema = s.encoding.Schema()
	}
	if err := m.commit(s.seen); err != nil {
		return err
	}
	return s.publish(ctx)
}

func (s *parts) finishRows() error {
	var g errgroup.Group
	g.SetLimit(platform.WorkerCount())
	for _, p := range s.filled {
		p.data = make([][]byte, len(p.rows))
		for i, rows := range p.rows {
			g.Go(func() (err error) {
				p.data[i], err = rows.Finish()
				return err
			})
		}
		p.rows = nil
	}
	return g.Wait()
}

// outputs returns the data of a partition as new files or objects.
func (s *parts) outputs(format Format, data [][]byte) (bodies [][]byte) {
	if s.cfg.Encoding != nil {
		return data
	}
	for text := data[0]; len(text) > 0; {
		var body []byte
		body, text = format.FitLines(text, s.limit, true)
		bodies = append(bodies, body)
	}
	return bodies
}

// empty forgets the Writes since the last Flush.
func (s *parts) empty() {
	s.spare = make(map[*partition][]byte)
	for _, p := range s.filled {
		if !s.complete && len(p.data) > 0 && cap(p.data[0]) <= spareSlack*len(p.data[0]) {
			s.spare[p] = p.data[0]
		}
		p.rows = nil
		p.data = nil
		p.filled = false
	}
	clear(s.pieces[:])
	s.first = firstRows{}
	s.filled = nil
	s.seen = nil
	s.bytes = 0
	s.due = time.Time{}
	s.commit = 0
}

// failed gives an error of the disk its meaning.
func (s *parts) failed(err error) error {
	if _, ofDisk := errors.AsType[syscall.Errno](err); !ofDisk || errors.As(err, new(*stream.ConfigError)) {
		return err
	}
	if _, retry := stream.RetryAfter(err); retry {
		return err
	}
	return ClassifyDiskError(s.cfg.Template, err)
}

// Close drops what is not stored: it is not acked either.
func (s *parts) Close() error {
	s.empty()
	s.begun = false
	return s.target.close()
}

// textRows keeps lines as they are.
type textRows struct{ text []byte }

func (r *textRows) Add(line []byte) error {
	r.reserve(len(line) + 1)
	r.text = append(append(r.text, line...), '\n')
	return nil
}

// reserve doubles a buffer that is too small. append alone grows by a fourth, and so copies more.
func (r *textRows) reserve(bytes int) {
	if len(r.text)+bytes > cap(r.text) {
		r.text = slices.Grow(r.text, len(r.text)+bytes)
	}
}

func (r *textRows) reuse(buf []byte)        { r.text = buf[:0] }
func (r *textRows) Size() int               { return len(r.text) }
func (r *textRows) Finish() ([]byte, error) { return r.text, nil }
