// Package whole implements whole-input roles (`mode: whole`), whose program must see all its input before its output is
// complete, as sort and wc do. Such a role consists of a sink and a tap (source):
//
//	records ──> sink ──> input file ──> program ──> result file ──> tap ──> records
//
// The tap emits the result once the input is complete. Both halves are built on the ordinary file sink and file tap, which
// drop duplicates and resume after a crash. The input therefore holds each record exactly once, a restarted node resumes
// with both files, and the program is rerun only if the node died before the result was complete.
//
// Normally the program starts once its input is complete. If the input is in a temporary directory, a restarted node
// could not resume anyway. The program then runs eagerly: it reads the records as they are written. If it fails, it is
// rerun over the input file.
//
// A role may have a sequence of numbered inputs. Records are appended to the active input until it is sealed, that is,
// declared complete. Each sealed input yields the result of the same number, and the tap reads the results in order. With
// Config.Every, input.0 holds the records of the first period, input.1 those of the next period that has any, and so on.
// Records that arrive after the end of the input, for example from a second run or a replay, start a new input in the same
// way.
//
// Each file has a checksum of what was written to it (checksum.go), and a mismatch fails the run.
//
// A shard of a role stores its inputs and results in a key-value store instead (backend_store.go), so that another node
// can take over.
package whole

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/timeparse"
	"weir/internal/base/wait"
	"weir/internal/connector/file/diskio"
	"weir/internal/connector/text"
	"weir/internal/failure/reasoncode"
	"weir/internal/record/replayorder"
	"weir/internal/state/store"
	"weir/stream"
)

// Config configures where a role stores its input, and which program reads it. Node, Tap, and one of Run and Print are
// required.
type Config struct {
	// Dir holds the inputs and results. If it is empty, a temporary directory is created, and removed at the end.
	Dir string
	// Node is the name of this node. Each node of a role has its own input.
	Node string
	// Run runs the program, with files as its stdin and stdout. Print, below, is the alternative.
	Run Run
	// Every is the length of a period, by the node's clock. The program runs over the records of each period. If Every is
	// 0, it runs once over all records.
	Every time.Duration
	// Zone is the time zone to which periods are aligned. Nil means UTC.
	Zone *time.Location
	// Attempts is how many failures of the program fail the role. 0 means stream.AttemptsDefault.
	Attempts int
	// Backoff sets the delay between attempts.
	Backoff stream.Backoff
	// Tap configures how a result is split into records.
	Tap text.Config
	// Log may be nil, which discards the log.
	Log *slog.Logger

	// Exact requests that the sinks write the program's output byte for byte, without adding a final newline. Set it only if
	// the results go, in order, to sinks that understand textformat.HeaderNoNewline, the header that suppresses that newline.
	Exact bool
	// Beside means that this role shares its sinks with another role or node. A text result then always ends with a newline,
	// so that its last line is not joined to the first line of the other output.
	Beside bool

	// Print replaces Run if the program is a Go function in this process, which prints its result to stdout. That needs no
	// pipe, and a goroutine that waits on a pipe would stop the fake clock of testing/synctest.
	Print func(ctx context.Context, stdin io.Reader, stdout io.Writer) error
	// Pure indicates that the program has no effect besides its output. It then reads the first input eagerly, while that
	// is being written, even if Dir is set.
	Pure bool
	// Format identifies the encoding of the records, if only one particular program can read them. The role rejects a Dir
	// that holds records of another format.
	Format string
	// Reads reports whether the program can also read records that were stored in another Format. Nil means that it cannot.
	Reads func(format string) bool
	// Replaces indicates that each result replaces the previous one downstream, as in a sink with "upsert". A result must then
	// cover all records so far. The role therefore rejects records that arrive after its first result, unless Accumulates has
	// retained the earlier ones.
	Replaces bool
	// Accumulates retains all inputs, and makes the program read the earlier ones before each new one.
	Accumulates bool
	// RejectsReplays makes the role reject replayed dead letters, unless their replay is forced. It is for a program whose
	// result is upserted: such a record comes last, so it could win over a newer one.
	RejectsReplays bool

	// Disk lets a simulator intercept the writes to inputs and results. These must still be real files on this machine.
	Disk diskio.Disk
}

// Run runs the program once. An error that is a stream.Retry does not count as a failure of the program.
type Run = func(ctx context.Context, stdin, stdout *os.File) error

// wholeRole is the state that the sink and the tap of a whole-input role share. The sink appends to the active input.
// The tap's reader waits until that input is sealed, runs the program over it, and reads the result.
//
// The lock order is mu, then statusMu.
type wholeRole struct {
	cfg          Config
	backend      storageBackend
	createFile   func(path string) (resultFile, error) // creates the file for a result
	readerWakeup chan struct{}                         // signaled when the reader may be able to proceed
	lateInput    chan struct{}                         // signaled when records arrive while inputEnded is set
	writeCount   atomic.Uint64                         // successful writes

	// mu protects the fields below, up to statusMu. It is held while waiting for the disk or for a replica.
	mu                store.ChanMutex
	spool             spoolFile   // writes the active input; nil until Begin is called
	inputChecksum     checksum    // of the active input
	activeInput       int         // number of the input being appended to; all earlier ones are sealed
	lastWriteAt       time.Time   // zero if the active input has no records
	inputEnded        bool        // the sink has received all input
	hasEarlierResults bool        // the role has produced results whose files are gone, so the program must not run over an empty input
	oldestResult      int         // results with lower numbers have been removed
	eagerRun          *programRun // the program, if it is reading the input while that is written

	// statusMu protects the fields below. It is separate from mu, so that the status is available while the disk hangs.
	statusMu       sync.Mutex
	dir            string // holds the files; empty if it has not been created yet
	programRunning bool
	retryReason    string // why an operation is being retried; empty if none is

	activeHasRecords bool
	sealedInputs     int  // a copy of activeInput
	sealRequested    bool // end the current period immediately
	readingResult    int  // number of the result that the reader is at
}

// storageBackend stores the numbered inputs and results of a role, either in files or in a shard's key-value store. In
// both cases, a result is read from a local file.
type storageBackend interface {
	// appendLocked appends records to the active input, and stores seen, the update to the dedup set, with them.
	appendLocked(ctx context.Context, rs []stream.Record, seen stream.Seen, now time.Time) error
	// startNextInputLocked seals the active input, and creates the next one.
	startNextInputLocked() error
	hasInput(n int) bool
	openInput(n int) (inputReader, error)
	// inputBytes returns the total size of all inputs. The caller must hold statusMu.
	inputBytes() int64

	// commitResult makes a result durable, and then renames its file to the final name.
	commitResult(ctx context.Context, n int, res *resultWriter) error
	// ensureResultFile reports whether result n has been committed. If so, its local file exists afterwards.
	ensureResultFile(ctx context.Context, n int) (bool, error)
	// releaseInput removes whatever is no longer needed once input n has its result.
	releaseInput(n int)
	removeResult(n int)

	// IsDurable reports whether the data survives a restart of the node. The role's tap offers this method and the next two
	// to its caller.
	IsDurable() bool
	// SaveMetadata stores a small value for the node, such as the position to resume from. LoadMetadata returns it, or nil.
	SaveMetadata([]byte) error
	LoadMetadata() []byte
}

// inputReader reads one input. After io.EOF, a further Read returns whatever has been appended since.
type inputReader interface {
	io.ReadCloser
	// verify returns an error unless the input's contents match what was written.
	verify() error
}

// spoolFile is the part of the sink from write.OpenFile that the role uses to write its inputs.
type spoolFile interface {
	stream.Sink
	// Begin prepares the file for writing. If fresh is set it starts from scratch, and otherwise it resumes.
	Begin(ctx context.Context, fresh bool) error
	// Intact returns an error if another process has changed the file or its journal.
	Intact() error
	// Written returns the bytes that the last Write appended.
	Written() []byte
	// Next switches to another file, and carries the dedup set over.
	Next(path string) error
}

func (r *wholeRole) inputPath(n int) string { return filepath.Join(r.dir, fmt.Sprintf("input.%d", n)) }

// journalPath returns the file in which the file sink records which record IDs input n contains.
func (r *wholeRole) journalPath(n int) string {
	return filepath.Join(r.dir, fmt.Sprintf(".input.%d.seen", n))
}
func (r *wholeRole) resultPath(n int) string {
	return filepath.Join(r.dir, fmt.Sprintf("result.%d", n))
}

// New returns the tap and the sink of a whole-input role. The tap also implements stream.SpoolTap. The example
// "wholeInput" in package node shows how to run them.
func New(cfg Config) (stream.WholeTap, stream.Sink, error) {
	if cfg.Dir != "" {
		if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
			return nil, nil, fmt.Errorf("store the input of a role: %w", err)
		}
	}
	r := newWholeRole(cfg)
	r.backend = fileBackend{r}
	r.createFile = r.createResult
	return &resultTap{r}, &inputSink{r}, nil
}

func newWholeRole(cfg Config) *wholeRole {
	if cfg.Attempts <= 0 {
		cfg.Attempts = stream.AttemptsDefault
	}
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	cfg.Zone = cmp.Or(cfg.Zone, time.UTC)
	return &wholeRole{cfg: cfg, dir: cfg.Dir, mu: store.NewChanMutex(), readerWakeup: make(chan struct{}, 1), lateInput: make(chan struct{}, 1)}
}

// publishStatusLocked copies the state of the active input to the fields that statusMu protects.
func (r *wholeRole) publishStatusLocked() {
	r.statusMu.Lock()
	defer r.statusMu.Unlock()
	r.activeHasRecords, r.sealedInputs = !r.lastWriteAt.IsZero(), r.activeInput
	r.sealRequested = r.sealRequested && r.activeHasRecords
}

// writeRecords implements the sink's Write for both backends. It first seals the active input if its period is over.
func (r *wholeRole) writeRecords(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now() // Take the time before writing: under load, every period ends during a write.
	if err := r.sealIfDueLocked(now); err != nil {
		return err
	}
	// Reject the first records of a new input if its result would replace the previous one, but the program can no longer
	// read all earlier inputs.
	if r.cfg.Replaces && r.inputChecksum.Bytes == 0 && r.earlierInputCount(r.activeInput) < r.activeInput {
		return &stream.ConfigError{Err: errLateRecords}
	}
	isUnforcedReplay := func(record stream.Record) bool { return replayorder.IsUnforcedReplay(record.Header) }
	if r.cfg.RejectsReplays && slices.ContainsFunc(rs, isUnforcedReplay) {
		return errReplayComesLast
	}
	if err := r.backend.appendLocked(ctx, rs, seen, now); err != nil {
		return err
	}
	r.lastWriteAt = now
	r.publishStatusLocked()
	if r.writeCount.Add(1); r.inputEnded {
		r.inputEnded = false
		wait.Notify(r.lateInput)
	}
	r.feedEagerRunLocked(ctx)
	return nil
}

// errLateRecords rejects late records whose result would replace the result of all earlier records.
var errLateRecords = errors.New("lines have arrived after its result, and upsert would replace it with the result of only those lines: " +
	"read all input again with --from-start")

// errReplayComesLast rejects a replayed record whose rows could replace those of newer records.
var errReplayComesLast = stream.Poison(reasoncode.Errorf(reasoncode.RowMayBeNewer,
	"the program would read this replayed line after newer ones, so its result could overwrite their rows: "+
		"drop the dead letter, or replay it with --overwrite-rows, which is safe for totals"))

// earlierInputCount returns how many earlier inputs the program reads before input n. That is all n of them if the role
// accumulates its inputs and still has every one, and otherwise 0.
func (r *wholeRole) earlierInputCount(n int) int {
	if !r.cfg.Accumulates {
		return 0
	}
	for i := range n {
		if !r.backend.hasInput(i) {
			return 0
		}
	}
	return n
}

// feedEagerRunLocked passes new input to the program, if the program may run before the input is complete. It ignores
// errors, because the records are already written, and a failed Write would have them delivered again. Nothing is missed:
// once the input is sealed, the tap's reader starts the program if necessary, and runs into the same errors.
func (r *wholeRole) feedEagerRunLocked(ctx context.Context) {
	simulated := r.cfg.Disk != nil // A simulated run is never eager, because a program that blocks on its pipe would stop virtual time.
	if r.cfg.Dir != "" && !r.cfg.Pure || r.cfg.Every > 0 || r.activeInput > 0 || simulated {
		return
	}
	if r.eagerRun == nil {
		p, err := r.startProgram(context.WithoutCancel(ctx), r.activeInput) // Close stops the program.
		if err != nil {
			return
		}
		r.eagerRun = p
	}
	defer context.AfterFunc(ctx, r.eagerRun.kill)() // A program that does not read must not block us forever.
	_ = r.eagerRun.feed()
}

// sealIfDueLocked seals the active input if the period of its last records is over, or if a seal was requested.
func (r *wholeRole) sealIfDueLocked(now time.Time) error {
	r.statusMu.Lock()
	requested := r.sealRequested
	r.statusMu.Unlock()
	if r.cfg.Every == 0 || r.lastWriteAt.IsZero() || !requested && r.periodEnd(now).Equal(r.periodEnd(r.lastWriteAt)) {
		return nil
	}
	return r.sealLocked()
}

func (r *wholeRole) periodEnd(t time.Time) time.Time {
	return timeparse.PeriodEnd(t, r.cfg.Every, r.cfg.Zone)
}

// sealLocked seals the active input, so that further records go to the next one.
func (r *wholeRole) sealLocked() error {
	err := r.backend.startNextInputLocked()
	if err == nil {
		r.activeInput++
		r.lastWriteAt, r.inputChecksum = time.Time{}, checksum{}
		r.publishStatusLocked()
		wait.Notify(r.readerWakeup)
	}
	return err
}

// stopEagerRunLocked kills the eagerly running program, if there is one, and discards its output.
func (r *wholeRole) stopEagerRunLocked() {
	if r.eagerRun != nil {
		r.eagerRun.kill()
		_ = r.eagerRun.finish() // The result is no longer needed.
		r.eagerRun.result.discard()
		r.eagerRun = nil
	}
}

// errFormatMismatch reports that the stored inputs were written for a different program.
var errFormatMismatch = errors.New("it holds partial sums of another aggregate: run with the earlier file and variables until its rows are emitted, " +
	"or start over with --from-start")

// canReadFormat reports whether the program can read records of the given format.
func (r *wholeRole) canReadFormat(format string) bool {
	return format == r.cfg.Format || r.cfg.Reads != nil && r.cfg.Reads(format)
}
