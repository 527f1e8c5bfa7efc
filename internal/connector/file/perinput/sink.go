package perinput

// A sink acks rows before it publishes them, because the tap learns only from the acks that a file is complete:
//
//	Write ──> stagedOutput ──Flush──> staged file and manifest ──> ack ──> the tap logs the file's Ack ──> PublishOutputs
//
// The log of the tap says to which file a record belongs, and which files are acked. The manifest has the committed
// size of each staged file, and the dedup sets, so a Flush is atomic across all outputs. It is in the data directory, where it
// outlives the removal of the output's directory: an output whose staged rows are gone is then discarded, and its input read again.
//
// No staged file stays open, so the number of inputs in flight needs no limit of its own.

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/zeebo/xxh3"
	"golang.org/x/sync/errgroup"

	"weir/internal/base/atomicfile"
	"weir/internal/base/glob"
	"weir/internal/base/platform"
	"weir/internal/base/wait"
	"weir/internal/connector/file/diskio"
	"weir/internal/connector/file/publish"
	"weir/internal/connector/file/textformat"
	"weir/internal/connector/file/write"
	"weir/internal/connector/fileseries"
	"weir/internal/connector/filetable"
	"weir/stream"
)

// singleTextLinger is how long text waits if all of it belongs to one output. No other output would share the syncs, and waiting
// longer for its acks stalls the tap of a large file.
const singleTextLinger = 5 * time.Millisecond

// manifest is the stored state of a sink. The fields of its JSON form must keep their meaning.
type manifest struct {
	LogStartedAt int64                  // identifies the log to which Staged belongs
	Staged       map[int]stagedState    `json:",omitempty"` // by the index of the input in the log
	Seen         map[uint64]stream.Seen `json:",omitempty"` // the dedup set of each source
	Columns      commonColumns          `json:",omitzero"`
}

// sink implements stream.BufferedSink, stream.FileSink and connector.Publisher.
type sink struct {
	cfg write.PartitionedConfig
	// configFor returns the configuration of a sink that would write only the file at path.
	configFor  func(path string) write.PartitionedConfig
	stagingDir string
	owner      string // marks the outputs if they are objects
	lock       diskio.File
	self       *participant
	formats    sync.Pool // of *Format, whose compressor only one goroutine may use

	mu       sync.Mutex // held during I/O, so that a Write waits for a Flush or a publication, and backpressure applies
	manifest manifest
	log      *inputLog       // nil while the tap has none for this sink
	sources  map[uint64]bool // of all logs that the sink has seen
	outputs  map[int]*stagedOutput
	// finishedAcks counts the first entries of log.acked, all of which this sink has finished.
	finishedAcks int
	// warnedOfSchemas is set once two outputs were found to differ in their columns.
	warnedOfSchemas bool

	// The fields below describe the Writes since the last Flush.
	dirty                   map[int]*stagedOutput
	dedupUpdates            []stream.Seen
	rejectedLines           map[stream.ID]stream.FailedLines
	firstWriteAt, lastWrite time.Time
	linger                  time.Duration // see write.LingerAfter
}

// hiddenPrefix returns the start of the paths of the hidden files that belong to a template with {input}.
func hiddenPrefix(template string) string {
	dir, rest := fileseries.Series{Name: template}.Split()
	return filepath.Join(dir, fmt.Sprintf(".weir.%016x", xxh3.HashString(rest.Name)))
}

// ScratchDir returns where a run without a data directory keeps the file table of a tap whose first sink has this template.
func ScratchDir(template string) string {
	if publish.IsObject(template) {
		cacheDir, _ := os.UserCacheDir()
		return objectPrefix(filepath.Join(cmp.Or(cacheDir, os.TempDir()), "weir", "uploads"), template) + ".run"
	}
	return hiddenPrefix(template) + ".run"
}

// objectPrefix returns the start of the paths of the local files in dir that belong to an object, or to a template for objects.
func objectPrefix(dir, address string) string {
	return filepath.Join(dir, fmt.Sprintf(".weir.%016x", xxh3.HashString(address)))
}

// OpenSink returns a sink for a template with {input}, and locks the template's files until Close. configFor returns the
// configuration for a template or a path.
func OpenSink(template string, configFor func(name string) write.PartitionedConfig) (stream.Sink, error) {
	cfg, prefix, owner := configFor(template), hiddenPrefix(template), ""
	if publish.IsObject(template) { // Objects are built in the data directory, and published by an upload.
		var err error
		if owner, err = cfg.FileTable.OwnerID(); err != nil {
			return nil, err
		}
		prefix = objectPrefix(cfg.FileTable.PerInputDir(), template)
	}
	lock, err := diskio.LockSeries(diskio.OS{}, prefix, template)
	if err != nil {
		return nil, err
	}
	s := &sink{cfg: cfg, owner: owner, configFor: configFor, stagingDir: prefix + ".staged", lock: lock, linger: write.LingerAfter(0),
		sources: make(map[uint64]bool), dirty: make(map[int]*stagedOutput), rejectedLines: make(map[stream.ID]stream.FailedLines)}
	s.self = join(logPath(s.cfg.FileTable, s.cfg.InputTap), s.cfg.Role)
	s.cfg.Log = withoutRepeatedMessages(s.cfg.Log)
	s.formats.New = func() any { return new(textformat.FormatOf(template, "")) }
	return s, nil
}

// Path implements stream.FileSink.
func (s *sink) Path() string { return s.cfg.Template }

func (s *sink) manifestPath() string {
	return filepath.Join(s.cfg.FileTable.PerInputDir(), s.cfg.Role+".manifest")
}

// Begin loads the manifest. A fresh run needs no other treatment, because its tap starts another log.
func (s *sink) Begin(context.Context, bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	path := s.manifestPath()
	stored, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return diskio.ClassifyDiskError(path, err)
	}
	if s.manifest = (manifest{}); err == nil && json.Unmarshal(stored, &s.manifest) != nil {
		return &stream.ConfigError{Err: fmt.Errorf("%s is damaged: start over with --from-start", path)}
	}
	s.outputs = make(map[int]*stagedOutput)
	wait.Notify(s.self.called) // PublishOutputs has ignored any earlier call.
	return nil
}

// followLog brings s.log up to date. When the tap has started another log, it discards what was staged for the previous one.
func (s *sink) followLog() error {
	if s.log != nil && s.log.isRetired() {
		_ = s.log.close() // Nothing depends on its entries any more.
		s.log, s.finishedAcks = nil, 0
		clear(s.outputs)
		clear(s.dirty)
	}
	if s.log == nil {
		log, err := openLog(s.cfg.FileTable, s.cfg.InputTap)
		if log == nil || log.SettingsDigest != s.cfg.InputSettingsDigest { // The tap is about to retire a log for other settings.
			closeErr := log.close()
			return cmp.Or(err, closeErr)
		}
		if s.log = log; s.manifest.LogStartedAt != log.StartedAt {
			s.manifest.LogStartedAt, s.manifest.Staged = log.StartedAt, make(map[int]stagedState)
			s.removeStagedFiles()
		}
	}
	if s.manifest.Staged == nil {
		s.manifest.Staged = make(map[int]stagedState)
	}
	err := s.log.refresh()
	for _, source := range s.log.sources {
		s.sources[source] = true
	}
	return err
}

// removeStagedFiles ignores errors, because no later output has the name of a file that remains.
func (s *sink) removeStagedFiles() {
	for _, path := range glob.FindIn(s.stagingDir, "*") {
		_ = os.Remove(path)
	}
}

// Load implements stream.Sink.
func (s *sink) Load(_ context.Context, source uint64) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.manifest.Seen[source].Bytes, nil
}

// Write buffers each record in the output of its file. It drops the records of a file that is acked, which are duplicates, and those
// of a generation that has ended.
func (s *sink) Write(ctx context.Context, records []stream.Record, seen stream.Seen) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	runs, err := s.splitByOutput(ctx, records)
	if err != nil {
		return s.classifyError(err)
	}
	if s.lastWrite = time.Now(); len(s.dedupUpdates) == 0 {
		s.firstWriteAt = s.lastWrite
	}
	for _, run := range runs {
		s.dirty[run.output.input.index], run.output.lastWrite = run.output, s.lastWrite
		if err := run.output.add(ctx, run.records, s.rejectedLines); err != nil {
			return err
		}
	}
	seen.Bytes = slices.Clone(seen.Bytes)
	s.dedupUpdates = append(s.dedupUpdates, seen)
	return nil
}

// outputRun holds adjacent records of one output.
type outputRun struct {
	output  *stagedOutput
	records []stream.Record
}

// splitByOutput does the part of a Write that may be retried: it loads the outputs, but adds nothing to them.
func (s *sink) splitByOutput(ctx context.Context, records []stream.Record) (runs []outputRun, _ error) {
	if err := s.followLog(); err != nil {
		return nil, err
	}
	if !s.sources[records[0].ID.Source] {
		return nil, stream.Poison(errors.New("it is from no file that the tap is reading, so {input} has no value: use --replay-dead or --redo-file"))
	}
	inputOf := func(r *stream.Record) *loggedInput {
		if s.log == nil || r.ID.Gen != s.log.Gen {
			return nil
		}
		return s.log.inputOf(r.ID.Seq)
	}
	for n := 0; len(records) > 0; records = records[n:] {
		input := inputOf(&records[0])
		for n = 1; n < len(records) && inputOf(&records[n]) == input; {
			n++
		}
		if input == nil || input.isAcked {
			continue
		}
		output := s.outputOf(input)
		if err := output.load(ctx); err != nil {
			return nil, err
		}
		runs = append(runs, outputRun{output, records[:n]})
	}
	return runs, nil
}

func (s *sink) outputOf(input *loggedInput) *stagedOutput {
	if s.outputs[input.index] == nil {
		s.outputs[input.index] = &stagedOutput{sink: s, input: input, state: s.manifest.Staged[input.index],
			location:   fileseries.WithInput(s.cfg.Template, input.Name),
			stagedPath: filepath.Join(s.stagingDir, fmt.Sprintf("%x-%d", s.log.StartedAt, input.index))}
		if o := s.outputs[input.index]; o.state.IsFinal && o.state.Stamp == (filetable.Stamp{}) {
			o.state.Stamp = publish.LegacyStamp(o.path(), o.location, diskio.IsDirectory(s.stagingDir))
		}
	}
	return s.outputs[input.index]
}

// TakesBuffers implements docbuffer.Consumer.
func (s *sink) TakesBuffers() bool { return s.cfg.Encoding != nil }

// Refused implements connector.LineRejecter. A record that Write has not seen has none, since its dead letters were stored
// before its rows.
func (s *sink) Refused(r *stream.Record) stream.FailedLines {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rejectedLines[r.ID]
}

// Buffered implements stream.BufferedSink. Each Flush ends a row group, so the rows of one large Parquet file wait for as long as
// more of them keep arriving.
func (s *sink) Buffered() (bytes int, due time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.dedupUpdates) == 0 {
		return 0, time.Time{}
	}
	due = s.firstWriteAt.Add(s.linger)
	for _, output := range s.dirty {
		bytes += output.bufferedBytes()
		if len(s.dirty) == 1 && output.fillsRowGroup() {
			due = s.firstWriteAt.Add(min(s.lastWrite.Sub(s.firstWriteAt)+write.MaxLinger, write.DefaultFlushInterval))
		} else if len(s.dirty) == 1 && !output.isParquet() {
			due = s.firstWriteAt.Add(singleTextLinger)
		}
	}
	return bytes, due
}

// Flush implements stream.BufferedSink. It stores either all Writes or none.
func (s *sink) Flush(ctx context.Context, all bool) (unstored int, _ error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.rejectedLines)
	if !all || len(s.dedupUpdates) == 0 {
		return len(s.dedupUpdates), nil
	}
	startedAt := time.Now()
	outputs := slices.Collect(maps.Values(s.dirty))
	if err := s.commit(outputs, func(o *stagedOutput) error { return o.stage(ctx) }, s.dedupUpdates); err != nil {
		return len(s.dedupUpdates), s.classifyError(err)
	}
	clear(s.dirty)
	s.dedupUpdates, s.linger = nil, write.LingerAfter(time.Since(startedAt))
	for _, output := range s.outputs {
		output.unloadIfIdle(startedAt)
	}
	return 0, nil
}

// commit calls stage for each output, in parallel. It then makes their files durable, and saves their states in the manifest
// together with the updates of the dedup sets. After an error, commit can be repeated.
func (s *sink) commit(outputs []*stagedOutput, stage func(*stagedOutput) error, dedupUpdates []stream.Seen) error {
	if err := (diskio.OS{}).MkdirAll(s.stagingDir); err != nil {
		return err
	}
	var group errgroup.Group
	group.SetLimit(platform.WorkerCount())
	for _, output := range outputs {
		group.Go(func() error { return stage(output) })
	}
	if err := group.Wait(); err != nil {
		return err
	}
	next := s.manifest
	next.Staged, next.Seen = maps.Clone(next.Staged), withDedupUpdates(next.Seen, dedupUpdates)
	var paths []string
	for _, output := range outputs {
		next.Staged[output.input.index], paths = output.state, append(paths, output.path())
	}
	err := diskio.SyncPaths(diskio.OS{}, filepath.Dir(s.stagingDir), paths, []string{s.stagingDir})
	if err == nil && s.log != nil {
		err = s.log.sync()
	}
	if err == nil {
		err = s.saveManifest(next)
	}
	if err != nil {
		return err
	}
	for _, output := range outputs {
		output.removeReplacedFiles()
	}
	return nil
}

// withDedupUpdates returns a copy of sets with the updates applied. A tap has one source for each subcommand that has run it, so
// none is evicted.
func withDedupUpdates(sets map[uint64]stream.Seen, updates []stream.Seen) map[uint64]stream.Seen {
	updated := make(map[uint64]stream.Seen)
	maps.Copy(updated, sets)
	for _, update := range updates {
		if !update.Whole {
			update.Bytes = append(updated[update.Source].Bytes, update.Bytes...)
		}
		updated[update.Source] = update
	}
	return updated
}

func (s *sink) saveManifest(next manifest) error {
	text, _ := json.Marshal(next) // cannot fail for these types
	if err := atomicfile.Replace(s.manifestPath(), text, true); err != nil {
		return err
	}
	s.manifest = next
	return nil
}

// classifyError retries while the table is busy or the disk is full. It leaves errors other than those of system calls unchanged.
func (s *sink) classifyError(err error) error {
	if errors.Is(err, filetable.ErrBusy) {
		return stream.Retry(0, err)
	}
	if _, isDiskErr := errors.AsType[syscall.Errno](err); !isDiskErr || errors.As(err, new(*stream.ConfigError)) {
		return err
	}
	return diskio.ClassifyDiskError(strings.TrimSuffix(s.stagingDir, filepath.Base(s.stagingDir)), err)
}

// Close publishes the outputs that have become complete since PublishOutputs has last checked, and discards the rows that are not acked.
func (s *sink) Close() (err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lock == nil {
		return nil
	}
	defer s.self.leave()
	for hasMore := s.outputs != nil; hasMore && err == nil; {
		hasMore, err = s.publishAcked(context.Background())
	}
	// A short generation can end before the sink has seen its log, and so before followLog has cleaned up after the previous one.
	hasNoGeneration := s.outputs != nil && s.log == nil && err == nil
	if s.cfg.IsRepeatable || hasNoGeneration { // No run will resume the staged files.
		s.removeStagedFiles()
	}
	_ = syscall.Rmdir(s.stagingDir) // fails unless the directory is empty
	err = errors.Join(err, s.log.close(), s.lock.Close())
	s.lock, s.log = nil, nil
	return err
}
