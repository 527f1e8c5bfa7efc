package perinput

// This file has the tap's side of the log.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"weir/internal/base/wait"
	"weir/internal/connector"
	"weir/internal/connector/filetable"
	"weir/internal/connector/text"
	"weir/internal/failure/exitcode"
	"weir/stream"
)

// Tap is a tap whose rows reach sinks with {input}. It holds no resources.
type Tap struct {
	Table *filetable.Table
	Role  string
	Sinks *text.PerInputSinks
}

// Abandon retires the log of an unfinished generation, once the sinks have published its acked files. It returns the paths of
// the files that had begun and are not finished, or nil if there is no such log.
func (t Tap) Abandon(ctx context.Context) (begun map[string]bool, _ error) {
	log, err := openLog(t.Table, t.Role)
	if log == nil {
		return nil, err
	}
	defer log.close()                                 // retire has synced the log.
	if log.SettingsDigest == t.Sinks.SettingsDigest { // Edited sinks ignore the log.
		if err := t.waitForSinks(ctx, log); err != nil {
			return nil, err
		}
	}
	begun = make(map[string]bool)
	for _, in := range log.inputs {
		if !log.isFinished(in) || in.isLost {
			begun[in.Path] = true
		}
	}
	return begun, log.retire()
}

// waitForSinks returns once all sinks have finished the acked files of a log.
func (t Tap) waitForSinks(ctx context.Context, log *inputLog) error {
	self := join(logPath(t.Table, t.Role), t.Role)
	defer self.leave()
	err := log.refresh() // A sink may have called before the join.
	for _, in := range log.acked {
		for err == nil && !log.isFinished(in) {
			if self.isCalledBy(log.Sinks...) {
				err = wait.For(ctx, self.called)
			} else {
				err = wait.Sleep(ctx, pollInterval)
			}
			if err == nil {
				err = log.refresh()
			}
		}
	}
	return err
}

// A Generation logs one pass of a tap. For each file in turn, the reader calls BeginFile, AddRecord for each record, and EndFile.
// Only Ack and Close may run concurrently with those.
type Generation struct {
	tap       Tap
	log       *inputLog // never refreshed, so its inputs are those of earlier readers
	self      *participant
	isResumed bool

	nextSeq        uint64
	nextIndex      int           // in the log, of the next file to begin
	current        *fileInFlight // nil between files
	previousSchema []byte        // of the last file that has begun

	mu       sync.Mutex
	inFlight map[string]*fileInFlight // by path
	ackErr   error                    // the first failure to log an ack
}

// fileInFlight is a file that has begun, and is not acked.
type fileInFlight struct {
	path     string
	index    int  // in the log
	wasAcked bool // an earlier reader has got all acks
	// pending counts the unacked records, plus one until the file has ended. Protected by Generation.mu.
	pending int
}

// Start begins a generation whose first record will have the given ID. Abandon must precede it.
func (t Tap) Start(first stream.ID) (*Generation, error) {
	log, err := createLog(t.Table, t.Role, logHeader{Gen: first.Gen, Sinks: t.Sinks.Roles, SettingsDigest: t.Sinks.SettingsDigest})
	if err != nil {
		return nil, fmt.Errorf("start the log of input files: %w", err)
	}
	return t.newGeneration(log, first, false)
}

// Resume continues the generation of the given ID, which its next record will have. The error is a stream.ErrReset if the log
// of that generation is retired, or is for other settings.
func (t Tap) Resume(next stream.ID) (*Generation, error) {
	log, err := openLog(t.Table, t.Role)
	if err != nil {
		return nil, fmt.Errorf("open the log of input files: %w", err)
	}
	if log == nil || log.Gen != next.Gen || log.SettingsDigest != t.Sinks.SettingsDigest {
		return nil, errors.Join(connector.RoutineReset("its unfinished files start over"), log.close())
	}
	return t.newGeneration(log, next, true)
}

// newGeneration takes over log.
func (t Tap) newGeneration(log *inputLog, next stream.ID, isResumed bool) (*Generation, error) {
	if !slices.Contains(log.sources, next.Source) {
		if err := log.append(logEntry{Kind: kindSource, Source: next.Source}); err != nil {
			return nil, errors.Join(err, log.close())
		}
	}
	return &Generation{tap: t, log: log, self: join(logPath(t.Table, t.Role), t.Role), isResumed: isResumed, nextSeq: next.Seq,
		inFlight: make(map[string]*fileInFlight)}, nil
}

// SkipTo moves a resumed generation to its checkpoint, which is within the file at path, or with isAtEnd, just after it. It logs
// the acks that the checkpoint implies.
func (g *Generation) SkipTo(path string, isAtEnd bool) error {
	first := slices.IndexFunc(g.log.inputs, func(in *loggedInput) bool { return in.Path == path })
	if first >= 0 && isAtEnd {
		first++
	}
	if first < 0 || slices.ContainsFunc(g.log.inputs[:first], func(in *loggedInput) bool { return !in.isRead }) {
		return connector.RoutineReset("the log of its files ends before its checkpoint")
	}
	for _, in := range g.log.inputs[:first] {
		if !in.isAcked {
			if err := g.logAck(in.index); err != nil {
				return err
			}
		}
	}
	g.nextIndex = first
	return nil
}

// Remaining returns the files that a resumed generation must read, in this order. Any others wait for the next generation.
func (g *Generation) Remaining() (files []File) {
	for _, in := range g.log.inputs[g.nextIndex:] {
		files = append(files, in.File)
	}
	return files
}

// BeginFile assigns the next records to a file. isFromStart is false if the checkpoint is within it. loadSchema returns the
// columns of a Parquet file, if a sink needs them.
func (g *Generation) BeginFile(f File, isFromStart bool, loadSchema func() ([]byte, error)) error {
	file := &fileInFlight{path: f.Path, index: g.nextIndex, pending: 1}
	if g.nextIndex < len(g.log.inputs) {
		logged := g.log.inputs[g.nextIndex]
		if logged.Path != f.Path || isFromStart && logged.firstSeq != g.nextSeq {
			return connector.RoutineReset(logged.Path + " has other records than before, so the unfinished files start over")
		}
		file.wasAcked = logged.isAcked
	} else {
		schema, err := loadSchema()
		if err == nil {
			err = g.log.appendBegin(loggedInput{File: f, index: g.nextIndex, firstSeq: g.nextSeq, schema: schema}, g.previousSchema)
		}
		if err != nil {
			return fmt.Errorf("begin to read %s: %w", f.Path, err)
		}
		g.previousSchema = schema
	}
	g.current, g.nextIndex = file, g.nextIndex+1
	g.mu.Lock()
	defer g.mu.Unlock()
	g.inFlight[f.Path] = file
	return nil
}

// HasOpenFile reports whether a file has begun and not ended.
func (g *Generation) HasOpenFile() bool { return g.current != nil }

// AddRecord counts a record of the open file. If an earlier reader has got all acks for that file, the record must become a gap.
func (g *Generation) AddRecord() (isGap bool) {
	g.nextSeq++
	g.mu.Lock()
	defer g.mu.Unlock()
	g.current.pending++
	return g.current.wasAcked
}

// EndFile follows the last record of the open file. size and crc describe the file's text.
func (g *Generation) EndFile(size int64, crc uint32) error {
	if err := g.log.append(logEntry{Kind: kindEnd, Index: g.current.index, Size: size, CRC: crc}); err != nil {
		return fmt.Errorf("log the end of %s: %w", g.current.path, err)
	}
	g.Ack(g.current.path)
	g.current = nil
	return nil
}

// DropFile gives up the open file, if there is one. That file is never acked, so it gets no output in this generation.
func (g *Generation) DropFile() { g.current = nil }

// Ack reports that a record of a file is acked, or was a gap. With the last one of a file that has ended, the sinks publish it.
func (g *Generation) Ack(path string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	file := g.inFlight[path]
	if file.pending--; file.pending == 0 {
		delete(g.inFlight, path)
		err := g.logAck(file.index)
		g.ackErr = cmp.Or(g.ackErr, err) // The lock keeps Close from missing the error.
	}
}

func (g *Generation) logAck(index int) error {
	defer g.self.wakeOthers()
	return g.log.append(logEntry{Kind: kindAck, Index: index})
}

// Close leaves the generation resumable.
func (g *Generation) Close() error {
	g.self.leave()
	g.mu.Lock()
	defer g.mu.Unlock()
	return errors.Join(g.ackErr, g.log.close())
}

// Finish waits until the sinks have published all files, and retires the log. All records must be acked. Finish may follow Close.
func (g *Generation) Finish(ctx context.Context) error {
	log, err := openLog(g.tap.Table, g.tap.Role)
	if log == nil {
		return cmp.Or(err, exitcode.Errorf(exitcode.Disk, "the log of input files was removed during the run: run again"))
	}
	defer log.close() // retire has synced the log.
	if err := g.tap.waitForSinks(ctx, log); err != nil {
		return err
	}
	if err := log.retire(); err != nil {
		return err
	}
	// A resumed generation is followed by another, which reads those files again.
	if i := slices.IndexFunc(log.inputs, func(in *loggedInput) bool { return in.isLost }); i >= 0 && !g.isResumed {
		if cause := log.inputs[i].dataError; cause != "" {
			return exitcode.Errorf(exitcode.Data, "%s", cause)
		}
		return exitcode.Errorf(exitcode.Disk, "the unfinished output of %s was removed during the run: run again", log.inputs[i].Path)
	}
	return nil
}
