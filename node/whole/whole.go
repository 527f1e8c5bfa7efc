// Package whole is a role that needs its whole input, as sort and wc do. It has two halves:
//
//	records ──> sink: the input, a file ──> program ──> the result, a file ──> tap, once all input is there ──> records
//
// The halves are an ordinary file sink and an ordinary file tap. So the input has each record once, a node that starts again goes
// on with both files, and the program runs again only if its node died before the result was whole.
//
// An input in a temporary directory ends with its node. So the program need not wait for the whole input there: it reads what is
// written at once. If it fails, it runs again over the input.
//
// Config.Every cuts the input: input.0 has the records of the first period, input.1 those of the next one that has any. Each has a
// result of its own, and the tap reads these one after the other. Records that come after the end of the input, such as those of a
// second run or of a replay, begin another input in the same way.
//
// No file is trusted. Each has a checksum of what was written to it (sum.go), and a difference fails the run.
//
// A shard of a role keeps its inputs and results in a store instead (stored.go), so that another node can continue.
package whole

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/atomicfile"
	"weir/internal/base/timeparse"
	"weir/internal/base/wait"
	"weir/node/sink"
	"weir/node/tap"
	"weir/stream"
)

// Config says where a role keeps its input, and which program reads it. Node, Tap and one of Run and Print are needed.
type Config struct {
	Dir      string // keeps inputs and results; "" = one that is made, and removed at the end
	Node     string // each node has an input of its own
	Run      Run
	Every    time.Duration  // the program runs over the records of each such period, by the node's clock; 0 = once, over all
	Zone     *time.Location // by whose clocks the periods begin; nil = UTC
	Attempts int            // how often the program may fail; 0 = stream.AttemptsDefault
	Backoff  stream.Backoff // between two of its attempts
	Tap      tap.Config
	Log      *slog.Logger // nil = discard

	// Exact says that only sinks which know sink.HeaderUnended take the results, in order. These then get them to the byte.
	Exact bool
	// Beside says that other results go to the same sinks. A result of text then ends with a newline, so that no lines are joined.
	Beside bool

	// Print takes the place of Run for a program within this process. Its stdout is no pipe, which would also stop the clock of
	// testing/synctest.
	Print func(ctx context.Context, stdin io.Reader, stdout io.Writer) error
	// Pure says that the program does nothing but print. Then it reads the first input as that is written, also with a Dir.
	Pure bool
	// Format names what the records mean, where only one program can read them. The role refuses a Dir that has records of another.
	Format string
	// Reads reports whether the program can also read the records of another Format; nil: it cannot.
	Reads func(format string) bool
	// Replaces says that each result replaces the one before it, so it must be of all records so far. Unless the role has kept
	// them, it refuses records that come after its first result.
	Replaces bool
	// Accumulates keeps all inputs, and has the program read the earlier ones before each new one.
	Accumulates bool

	Disk sink.Disk // for a simulator: it writes the inputs and results, which must be files of this machine
}

// Run runs the program once. An error that is a stream.Retry is not the program's fault.
type Run = func(ctx context.Context, stdin, stdout *os.File) error

// role is both halves.
type role struct {
	cfg    Config
	keeper keeper
	create func(path string) (resultFile, error)
	wake   chan struct{} // a flag: the reader may have something to do
	late   chan struct{} // a flag: records came while over was set
	writes atomic.Uint64 // that have succeeded

	mu     lock      // held while the disk or a copy is waited for
	spool  spool     // writes input.<number>; nil: Begin was not called
	sum    sum       // of that input
	number int       // all inputs before it are cut
	last   time.Time // when the last records came to it; zero: it has none
	over   bool      // all input is there
	later  bool      // an earlier state of the role has given results
	kept   int       // the results before it are removed
	early  *process  // reads the input as it is written; nil: none does

	shown sync.Mutex // guards what the status shows, also while the disk hangs
	dir   string     // has the files; "": there is none yet
	runs  bool       // the program does
	fault string     // why something is tried again; "": nothing is

	open    bool // input.<number> has records
	cuts    int  // number
	force   bool // the period ends now
	reading int  // the result that is read
}

// lock is a mutex under which the clock of testing/synctest advances.
type lock chan struct{}

func (l lock) Lock()   { l <- struct{}{} }
func (l lock) Unlock() { <-l }

// keeper has the inputs and results of a role, by their numbers: in files, or in a store. Either way a result is read from a file.
type keeper interface {
	// writeLocked adds records to the newest input, and nextLocked begins the one after it.
	writeLocked(ctx context.Context, rs []stream.Record, seen stream.Seen, now time.Time) error
	nextLocked() error
	hasInput(n int) bool
	openInput(n int) (source, error)
	// inputBytes returns the size of all inputs. The caller holds shown.
	inputBytes() int64

	// keepResult makes a result durable, and then gives its file its name.
	keepResult(ctx context.Context, n int, res *result) error
	// findResult reports whether a result was kept. If so, its file is there.
	findResult(ctx context.Context, n int) (bool, error)
	// dropInput removes what is no longer needed once an input has its result.
	dropInput(n int)
	dropResult(n int)

	// These are the methods of the tap.
	IsDurable() bool
	SaveNote([]byte) error
	LoadNote() []byte
}

// source reads an input. After io.EOF it continues with what has been added since.
type source interface {
	io.ReadCloser
	// check returns an error unless the input was read as it was written.
	check() error
}

// spool is a sink.OpenFile.
type spool interface {
	stream.Sink
	Begin(ctx context.Context, fresh bool) error
	Intact() error
	Written() []byte
	Next(path string) error
}

func (r *role) input(n int) string   { return filepath.Join(r.dir, fmt.Sprintf("input.%d", n)) }
func (r *role) journal(n int) string { return filepath.Join(r.dir, fmt.Sprintf(".input.%d.seen", n)) }
func (r *role) result(n int) string  { return filepath.Join(r.dir, fmt.Sprintf("result.%d", n)) }

// New makes the two halves of a role. The tap is a stream.SpoolTap.
// The example "wholeInput" of package node shows how to run them.
func New(cfg Config) (stream.WholeTap, stream.Sink, error) {
	if cfg.Dir != "" {
		if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
			return nil, nil, fmt.Errorf("keep the input of a role: %w", err)
		}
	}
	r := newRole(cfg)
	r.keeper = files{r}
	r.create = r.createResult
	return &output{r}, &input{r}, nil
}

func newRole(cfg Config) *role {
	if cfg.Attempts <= 0 {
		cfg.Attempts = stream.AttemptsDefault
	}
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	cfg.Zone = cmp.Or(cfg.Zone, time.UTC)
	return &role{cfg: cfg, dir: cfg.Dir, mu: make(lock, 1), wake: make(chan struct{}, 1), late: make(chan struct{}, 1)}
}

// input is the sink of a role.
type input struct{ role *role }

// Path names the input by its node. Another node of the role has another input.
func (in *input) Path() string { return "/input of/" + in.role.cfg.Node }

// Begin goes on with the newest input, or removes all for a fresh run.
func (in *input) Begin(ctx context.Context, fresh bool) error {
	r := in.role
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.spool != nil { // it could not begin
		_ = r.spool.Close()
		r.spool = nil
	}
	if err := r.prepare(fresh); err != nil {
		return err
	}
	if err := r.checkFormat(); err != nil {
		return err
	}
	file, err := sink.OpenFile(sink.FileConfig{Path: r.input(r.number), Hasty: r.cfg.Dir == "", Disk: r.cfg.Disk, Log: r.cfg.Log})
	if err != nil {
		return err
	}
	r.spool = file.(spool) // it is a regular file
	if !fresh {
		if err := r.spool.Intact(); err != nil {
			return damaged(r.input(r.number), err)
		}
	}
	before, err := os.Stat(r.input(r.number))
	if err == nil {
		err = r.spool.Begin(ctx, fresh)
	}
	if err == nil {
		err = r.resumeSumLocked()
	}
	r.last, r.kept, r.over = time.Time{}, 0, false
	if err == nil && r.sum.Bytes > 0 {
		r.last = before.ModTime()
	}
	r.reads(0)
	r.showLocked()
	return err
}

// resumeSumLocked checks the newest input against its sum, which may lack the last writes, and adds those.
func (r *role) resumeSumLocked() error {
	path := r.input(r.number)
	want, _, err := loadSum(path)
	if err != nil {
		return err
	}
	f, err := os.Open(path)
	if err != nil {
		return damaged(path, err)
	}
	defer f.Close() // it is only read
	r.sum = sum{}
	err = r.sum.read(f, want.Bytes)
	known := r.sum
	if err = cmp.Or(err, r.sum.read(f, math.MaxInt64)); err != nil {
		return damaged(path, err)
	}
	if err := want.match(path, known); err != nil {
		return err
	}
	return r.sum.save(path, false)
}

// showLocked tells Holds of a change.
func (r *role) showLocked() {
	r.shown.Lock()
	defer r.shown.Unlock()
	r.open, r.cuts = !r.last.IsZero(), r.number
	r.force = r.force && r.open
}

func (r *role) setDir(dir string) {
	r.shown.Lock()
	defer r.shown.Unlock()
	r.dir = dir
}

// prepare finds the newest input, or empties the directory.
func (r *role) prepare(fresh bool) (err error) {
	r.number = -1
	if r.dir == "" && fresh {
		dir, err := os.MkdirTemp("", "weir-")
		if err != nil {
			return sink.DiskFailed(os.TempDir(), err)
		}
		r.setDir(dir)
	}
	files, err := os.ReadDir(r.dir)
	for _, f := range files {
		if fresh {
			if info, _ := f.Info(); info != nil && info.Size() > 0 && strings.HasPrefix(f.Name(), "input.") {
				r.cfg.Log.Warn("the run begins anew: lines that an earlier run has gathered are dropped", "dir", r.dir, "bytes", info.Size())
			}
			err = errors.Join(err, os.Remove(filepath.Join(r.dir, f.Name())))
		} else if name, ok := strings.CutSuffix(f.Name(), ".seen"); ok {
			n, _ := strconv.Atoi(strings.TrimPrefix(name, ".input."))
			r.number = max(r.number, n)
		}
	}
	switch {
	case fresh && err != nil:
		return sink.DiskFailed(r.dir, err)
	case fresh:
		r.number = 0
	case r.number < 0:
		return &stream.ConfigError{Err: errors.New("the input that this node had is lost with it: start over with --from-start, and keep a --data-dir if nodes may die")}
	default:
		if next, err := os.Stat(r.input(r.number + 1)); err == nil && next.Size() > 0 {
			return damaged(r.journal(r.number+1), fs.ErrNotExist)
		}
	}
	return nil
}

func (in *input) Load(ctx context.Context, source uint64) ([]byte, error) {
	in.role.mu.Lock()
	defer in.role.mu.Unlock()
	return in.role.spool.Load(ctx, source)
}

func (in *input) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	return in.role.write(ctx, rs, seen)
}

func (r *role) write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now() // not after the Write: under load, each period ends during one
	if err := r.cutLocked(now); err != nil {
		return err
	}
	if r.cfg.Replaces && r.sum.Bytes == 0 && r.earlier(r.number) < r.number {
		return &stream.ConfigError{Err: errPart}
	}
	if err := r.keeper.writeLocked(ctx, rs, seen, now); err != nil {
		return err
	}
	r.last = now
	r.showLocked()
	if r.writes.Add(1); r.over {
		r.over = false
		wait.Notify(r.late)
	}
	r.feedLocked(ctx)
	return nil
}

// errPart refuses late records whose result would replace that of all earlier ones.
var errPart = errors.New("lines have come after its result, and upsert would replace that by the result of these alone: " +
	"read all input again with --from-start")

// earlier returns how many inputs the program reads before input n: all of them, or none if the role has not kept all.
func (r *role) earlier(n int) int {
	if !r.cfg.Accumulates {
		return 0
	}
	for i := range n {
		if !r.keeper.hasInput(i) {
			return 0
		}
	}
	return n
}

// feedLocked has the program read what is new, if it need not wait for the rest. The records are written, so an error must not bring them
// again: runOnce starts a program that does not start here, and meets the error of feed.
func (r *role) feedLocked(ctx context.Context) {
	simulated := r.cfg.Disk != nil // A program that waits at its pipe would stop virtual time.
	if r.cfg.Dir != "" && !r.cfg.Pure || r.cfg.Every > 0 || r.number > 0 || simulated {
		return
	}
	if r.early == nil {
		p, err := r.start(context.WithoutCancel(ctx), r.number) // Close ends it
		if err != nil {
			return
		}
		r.early = p
	}
	defer context.AfterFunc(ctx, r.early.kill)() // so that the program cannot hold us up
	_ = r.early.feed()
}

// cutLocked cuts the input if the period of its last records is over.
func (r *role) cutLocked(now time.Time) error {
	r.shown.Lock()
	force := r.force
	r.shown.Unlock()
	if r.cfg.Every == 0 || r.last.IsZero() || !force && r.periodEnd(now).Equal(r.periodEnd(r.last)) {
		return nil
	}
	return r.nextLocked()
}

func (r *role) periodEnd(t time.Time) time.Time {
	return timeparse.PeriodEnd(t, r.cfg.Every, r.cfg.Zone)
}

// nextLocked has what comes from now on go to another input.
func (r *role) nextLocked() error {
	err := r.keeper.nextLocked()
	if err == nil {
		r.number++
		r.last, r.sum = time.Time{}, sum{}
		r.showLocked()
		wait.Notify(r.wake)
	}
	return err
}

func (in *input) Close() error {
	r := in.role
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.spool == nil {
		return nil
	}
	err := r.spool.Close()
	r.spool = nil
	r.stopEarlyLocked()
	if r.cfg.Dir == "" {
		err = errors.Join(err, os.RemoveAll(r.dir))
		r.setDir("")
	}
	return err
}

// stopEarlyLocked ends the program that reads the input as it is written.
func (r *role) stopEarlyLocked() {
	if r.early != nil {
		r.early.kill()
		_ = r.early.end() // nobody needs it any more
		r.early.result.drop()
		r.early = nil
	}
}

// errFormat says that inputs were written for another program.
var errFormat = errors.New("it holds partial sums of another aggregate: run with the earlier file and variables until its rows are out, " +
	"or start over with --from-start")

// knowsFormat reports whether the program can read records of a format.
func (r *role) knowsFormat(format string) bool {
	return format == r.cfg.Format || r.cfg.Reads != nil && r.cfg.Reads(format)
}

// checkFormat notes Config.Format beside the inputs. It fails if an input has records of another format.
func (r *role) checkFormat() error {
	if r.cfg.Format == "" || r.cfg.Dir == "" {
		return nil
	}
	path := filepath.Join(r.dir, "format")
	was, err := os.ReadFile(path)
	switch {
	case r.knowsFormat(string(was)):
		return nil
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return damaged(path, err)
	}
	for n := range r.number + 1 {
		if input, err := os.Stat(r.input(n)); err == nil && input.Size() > 0 {
			return &stream.ConfigError{Err: errFormat}
		}
	}
	if err := atomicfile.Replace(path, []byte(r.cfg.Format), true); err != nil {
		return sink.DiskFailed(path, err)
	}
	return nil
}
