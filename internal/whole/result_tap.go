package whole

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"
	"time"

	"weir/internal/base/wait"
	"weir/internal/connector/text"
	"weir/stream"
)

// fullDiskPollInterval is the delay before retrying an operation that failed because the disk was full.
const fullDiskPollInterval = time.Second

// resultTap is the tap (source) half of a whole-input role, and implements stream.SpoolTap.
//
// The role's other half is a sink, which collects the arriving records in numbered files, each called an input. It
// appends to the last one, the active input. When no more records will come, or a period is over, the active input is
// sealed and the next one begins.
//
// The tap's reader runs the program over each sealed input. The program's output is stored in a file with the same
// number, called a result, and the reader emits the results in order. A position is the number of a result, followed by
// a position within that file.
type resultTap struct{ role *wholeRole }

// Partitions implements stream.Tap. All results form a single partition.
func (t *resultTap) Partitions(context.Context) ([]string, error) { return []string{"result"}, nil }

// End signals that no more records will arrive. If some arrive anyway, they revoke the signal.
func (t *resultTap) End() { t.Ending()() }

// Ending prepares a conditional End. The returned function acts like End, unless records have arrived since Ending was
// called.
func (t *resultTap) Ending() func() {
	r, writes := t.role, t.role.writeCount.Load()
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.inputEnded = r.inputEnded || r.writeCount.Load() == writes
		wait.Notify(r.readerWakeup)
	}
}

// SkipEmpty keeps the program from running if no records arrive at all. Normally it would run once over the empty input,
// as `wc -l` must. Call SkipEmpty if the role has produced results in an earlier run, but its stored files no longer
// show that.
func (t *resultTap) SkipEmpty() {
	t.role.mu.Lock()
	defer t.role.mu.Unlock()
	t.role.hasEarlierResults = true
}

// Late returns a channel that is signaled when records arrive after End.
func (t *resultTap) Late() <-chan struct{} { return t.role.lateInput }

// Holds reports what the role still has to process: whether the active input has records, and whether the reader has
// yet to finish the results of inputs that are sealed or about to be.
func (t *resultTap) Holds() (hasActiveInput, hasUnreadResults bool) {
	r := t.role
	r.statusMu.Lock()
	defer r.statusMu.Unlock()
	return r.activeHasRecords, r.readingResult < r.sealedInputs || r.sealRequested
}

// Periodic reports whether the program runs once per period, whose length is Config.Every.
func (t *resultTap) Periodic() bool { return t.role.cfg.Every > 0 }

// Cut ends the current period early, by sealing the active input if it has records.
func (t *resultTap) Cut() {
	r := t.role
	r.statusMu.Lock()
	defer r.statusMu.Unlock()
	r.sealRequested = r.activeHasRecords && r.cfg.Every > 0
	wait.Notify(r.readerWakeup)
}

// Kept reports whether the input is durable, so that it survives a restart of the node.
func (t *resultTap) Kept() bool { return t.role.backend.IsDurable() }

// Note stores a small piece of metadata for the caller, such as the position to resume from, as durably as the input.
func (t *resultTap) Note(note []byte) error { return t.role.backend.SaveMetadata(note) }

// Noted returns the metadata that Note stored last, or nil.
func (t *resultTap) Noted() []byte { return t.role.backend.LoadMetadata() }

// Forget removes the results before a position. It spares those that the reader has yet to read, because the reader may
// have started at an older position.
func (t *resultTap) Forget(pos stream.Position) {
	r := t.role
	r.mu.Lock()
	defer r.mu.Unlock()
	n, _ := splitPosition(pos)
	r.statusMu.Lock()
	n = min(n, r.readingResult)
	r.statusMu.Unlock()
	for ; r.oldestResult < n; r.oldestResult++ {
		r.backend.removeResult(r.oldestResult)
	}
}

// Waits returns the role's status: how many bytes of input are stored for the program, a phrase that describes when the
// program runs, and the error that is being retried, if any.
func (t *resultTap) Waits() (bytes int64, schedule, retryReason string) {
	r := t.role
	r.statusMu.Lock()
	defer r.statusMu.Unlock()
	if r.dir == "" { // The role has not created its directory yet.
		return 0, "", ""
	}
	switch {
	case r.programRunning:
		schedule = stream.WholeRuns // the phrase "runs now"
	case r.cfg.Every > 0:
		schedule = fmt.Sprintf("runs every %v", r.cfg.Every)
	case r.sealedInputs == 0 || r.activeHasRecords:
		schedule = "runs when the input is complete"
	}
	return r.backend.inputBytes(), schedule, r.retryReason
}

// Open implements stream.Tap. It returns a reader of the results from a position on.
//
// The result at pos and its input may both be missing. The caller uses Note to save its resume position before it lets any
// result be removed, and never resumes before that position. If one is saved, the files must therefore be damaged. If
// none is saved, as in the files of release 0.2.0, the result may have been acked and removed, and pos may be out of date.
// Open then returns a stream.Retry, so that the caller tries again when the Raft log has a newer position.
func (t *resultTap) Open(ctx context.Context, _ string, pos stream.Position) (stream.Reader, error) {
	r := &resultReader{role: t.role}
	r.resultNum, pos = splitPosition(pos)
	t.role.setReadingResult(r.resultNum)
	hasInput := r.role.backend.hasInput(r.resultNum)
	hasResult, err := r.role.backend.ensureResultFile(ctx, r.resultNum)
	switch {
	case err != nil:
		return nil, err
	case !hasInput && !hasResult && t.Noted() != nil:
		return nil, damagedError(r.role.resultPath(r.resultNum), syscall.ENOENT)
	case !hasInput && !hasResult:
		return nil, stream.Retry(0, fmt.Errorf("the results from %d on are acked: the log has a newer position", r.resultNum))
	case len(pos) == 0:
		return r, nil
	}
	err = r.openCurrent(ctx, pos, r.role.cfg.Tap)
	// ErrReset means that the position no longer matches the file. That is harmless if the result had been read completely.
	if errors.Is(err, stream.ErrReset) && r.isEndOfResult(ctx, pos) {
		r.advance()
		return r, nil
	}
	return r, err
}

// setReadingResult records which result the reader is at. Forget retains that result and all later ones.
func (r *wholeRole) setReadingResult(n int) {
	r.statusMu.Lock()
	defer r.statusMu.Unlock()
	r.readingResult = n
}

// splitPosition splits a position into the number of a result and a position within that result.
func splitPosition(pos stream.Position) (n int, inner stream.Position) {
	if len(pos) < 8 {
		return 0, nil
	}
	return int(binary.BigEndian.Uint64(pos)), pos[8:]
}

// resultReader reads the results in order, and runs the program for each one that does not exist yet.
type resultReader struct {
	role          *wholeRole
	resultNum     int
	fileReader    stream.Reader   // reads the current result; nil if it is not open yet
	fileToVerify  *os.File        // the same file, to verify it again after the last record; nil if it has no checksum
	sumAndFraming checksum        // the current result's checksum, and the framing with which it was first split into records
	pos           stream.Position // buffer for the position that Next returns
}

// openCurrent verifies the checksum of the current result, and opens the result at a position.
func (r *resultReader) openCurrent(ctx context.Context, pos stream.Position, tapCfg text.Config) (err error) {
	path, hasChecksum := r.role.resultPath(r.resultNum), false
	if r.sumAndFraming, hasChecksum, err = loadChecksum(path); err != nil {
		return err
	}
	fileToVerify, err := os.Open(path)
	if err != nil {
		return damagedError(path, err)
	}
	if hasChecksum {
		err = r.sumAndFraming.verifyFile(fileToVerify)
	}
	if err == nil {
		r.fileReader, err = r.role.openResult(ctx, path, pos, tapCfg)
	}
	if err != nil || !hasChecksum {
		_ = fileToVerify.Close() // The file was only read.
		return err
	}
	r.fileToVerify = fileToVerify
	return nil
}

// isEndOfResult reports whether pos is the end of the current result under its original framing. A second run may split
// results into records differently, which invalidates the old positions.
func (r *resultReader) isEndOfResult(ctx context.Context, pos stream.Position) bool {
	tapCfg := r.role.cfg.Tap
	tapCfg.Block, tapCfg.RecordMax = r.sumAndFraming.Block, int(r.sumAndFraming.RecordMax)
	if r.openCurrent(ctx, pos, tapCfg) != nil {
		return false
	}
	defer r.Close() // The file is only read.
	_, _, err := r.fileReader.Next(ctx)
	return errors.Is(err, io.EOF)
}

func (r *resultReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	for {
		if r.fileReader == nil {
			if err := r.produceAndOpen(ctx); err != nil {
				return stream.Out{}, nil, err
			}
		}
		out, inner, err := r.fileReader.Next(ctx)
		if !errors.Is(err, io.EOF) {
			r.pos = append(binary.BigEndian.AppendUint64(r.pos[:0], uint64(r.resultNum)), inner...)
			return out, r.pos, err
		}
		if r.fileToVerify != nil { // The file may have changed while it was being read.
			if err := r.sumAndFraming.verifyFile(r.fileToVerify); err != nil {
				return stream.Out{}, nil, err
			}
		}
		r.advance()
	}
}

// advance closes the current result, and moves on to the next one.
func (r *resultReader) advance() {
	_ = r.Close() // The file was only read.
	r.resultNum++
	r.role.setReadingResult(r.resultNum)
}

func (r *resultReader) Done(stream.Position, error) {}

func (r *resultReader) Close() (err error) {
	if r.fileReader != nil {
		err = r.fileReader.Close()
	}
	if r.fileToVerify != nil {
		err = errors.Join(err, r.fileToVerify.Close())
	}
	r.fileReader, r.fileToVerify = nil, nil
	return err
}

// produceAndOpen waits until the current input is sealed, runs the program if the result does not exist yet, and opens
// the result.
func (r *resultReader) produceAndOpen(ctx context.Context) error {
	role, n := r.role, r.resultNum
	if err := role.awaitSealed(ctx, n); err != nil {
		return err
	}
	found, err := role.backend.ensureResultFile(ctx, n)
	if err != nil {
		return err
	}
	if !found {
		if err := role.runWithRetries(ctx, n); err != nil {
			return err
		}
	}
	if err := r.openCurrent(ctx, nil, role.cfg.Tap); err != nil {
		return err
	}
	role.backend.releaseInput(n) // The input is no longer needed, since its result exists.
	return nil
}

// awaitSealed waits until input n is sealed, and seals it itself when that is due. It returns io.EOF if the input has
// ended and there will be no input n.
func (r *wholeRole) awaitSealed(ctx context.Context, n int) error {
	// Starved marks the reader as waiting for input, which counts as idle time in the role's statistics.
	defer stream.Starved(ctx)()
	for {
		r.mu.Lock()
		now := time.Now()
		var err error
		if n == r.activeInput { // An earlier input is already sealed, whatever happens to the active one.
			err = r.sealIfDueLocked(now)
		} else if n > r.activeInput {
			err = damagedError(r.journalPath(n), fs.ErrNotExist) // journalPath is the file that stores input n
		}
		// lastWriteAt is zero if the active input is empty. Once no more records will arrive, such an input yields no result,
		// unless the program has never run and is not periodic.
		if ended := r.inputEnded && n == r.activeInput; ended && r.lastWriteAt.IsZero() && (n > 0 || r.hasEarlierResults || r.cfg.Every > 0) {
			err = io.EOF
		} else if ended && err == nil { // A program that runs only once also runs over an empty input.
			err = r.sealLocked()
		}
		sealed, wake := n < r.activeInput, r.readerWakeup
		r.mu.Unlock()
		r.setProgramStatus(false, err) // false: the program is not running
		var recheck <-chan time.Time
		switch _, retry := stream.RetryAfter(err); {
		case sealed || err != nil && !retry:
			return err
		case retry: // Sealing has failed temporarily, as on a full disk.
			wake, recheck = nil, time.After(fullDiskPollInterval)
		case r.cfg.Every > 0:
			recheck = time.After(time.Until(r.periodEnd(now)))
		}
		select {
		case <-recheck:
		case <-wake:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}
