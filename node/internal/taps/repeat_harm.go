package taps

// weir run checks its input before it starts. A schedule, a watched folder and a node that restarts have no such moment,
// so a tap also consults Role.HarmOfRepeats whenever it is about to repeat input, before it sends the first record.

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"weir/consensus/state"
	"weir/internal/connector"
	"weir/internal/dead"
	"weir/stream"
	"weir/stream/send"
	"weir/topology"
)

// harmOfRepeats returns what happens in the pipeline's current version if the role's tap delivers lines again.
func (t *Reader) harmOfRepeats() connector.RepeatHarm {
	if t.Role.HarmOfRepeats == nil {
		return connector.RepeatHarm{}
	}
	p := t.pipeline()
	return t.Role.HarmOfRepeats(p.Pipeline)
}

// rejectionError converts a message of connector.RepeatHarm to an error, which is nil for "".
func rejectionError(message string) error {
	if message == "" {
		return nil
	}
	return &stream.ConfigError{Err: errors.New(message)}
}

// openUnlessHarmful is openReader, but fails if the reader would repeat side effects, or double rows on a schedule. If the
// reader brings a new version of a file to an upsert table, it first marks the dead letters of the earlier versions.
func (t *Reader) openUnlessHarmful(run *partitionRun, tap stream.Tap, cfg *send.SourceConfig, harm connector.RepeatHarm) error {
	partition := run.part.localName
	p := t.pipeline()
	mayDouble := p.Schedule.Reads() && harm.Doubled != ""
	if t.caps.Replaced == nil || harm.SideEffect == "" && len(harm.BeforeUpsert) == 0 && !mayDouble {
		return t.openReader(run, tap, cfg)
	}
	replacedBefore := t.caps.Replaced(partition)
	if err := t.openReader(run, tap, cfg); err != nil {
		// After a reset, the records that a failed run has left in flight get IDs that no output journal knows.
		isInputChanged := errors.Is(err, stream.ErrReset) && !connector.IsRoutineReset(err)
		rejection := harm.RejectRepeat(partition + " has changed since the unfinished run")
		if isInputChanged && p.Schedule.Reads() && rejection != "" {
			return rejectionError(rejection)
		}
		return err
	}
	replaced := dead.Replacement{Pipeline: p.Name, Roles: harm.BeforeUpsert, Input: partition}
	if list := connector.ReaderCapabilitiesOf(cfg.Reader).RereadFiles; list != nil {
		replaced.Files = list()
		replaced.Input = connector.FormatNames(replaced.Files)
	}
	if len(replaced.Files) == 0 && t.caps.Replaced(partition) == replacedBefore {
		return nil
	}
	// A watched file that is one record makes a different call for each version.
	r, _ := p.Role(t.Key.Role)
	isNewCall := r.Records == "file" && t.inputStats(run.part).Watched
	if rejection := harm.RejectRepeat("it would read the replaced " + replaced.Input + " again"); rejection != "" && !isNewCall {
		return errors.Join(rejectionError(rejection), cfg.Reader.Close())
	}
	if mayDouble {
		if err := rejectionError(checkScheduledReread(replaced.Input, harm)); err != nil {
			return errors.Join(err, cfg.Reader.Close())
		}
	}
	if len(replaced.Roles) > 0 {
		replaced.ExceptRecords = currentRecordPrefixes(p, t.Key.Role)
		if err := t.MarkReplaced(run.ctx, replaced); err != nil {
			return errors.Join(err, cfg.Reader.Close())
		}
	}
	return nil
}

// checkScheduledReread rejects a scheduled run that would add the rows of changed files to their earlier ones, unless the tap has
// `changed: add`. Such a run cannot replace them, because it never starts over.
func checkScheduledReread(files string, harm connector.RepeatHarm) string {
	rejection := harm.RejectDoubling("lines of " + files + " have changed since they were read")
	switch {
	case harm.Changed == connector.AddChanged:
		return ""
	case harm.Changed == "" && rejection != "":
		return rejection + "; if they are new input, give the tap changed: add"
	}
	return rejection
}

// currentRecordPrefixes returns the prefixes of the record IDs that no earlier version of a tap's files can have: those of
// the tap's unfinished generations, and those of other taps.
func currentRecordPrefixes(p state.Pipeline, tap string) (prefixes []string) {
	for _, c := range p.Claims {
		source := stream.SourceID(p.Name, c.Role, c.Partition)
		switch r, _ := p.Role(c.Role); {
		case c.Role == tap && !c.Done:
			prefixes = append(prefixes, fmt.Sprintf("%016x-%016x-", source, c.Gen))
		case c.Role != tap && r.Kind == topology.KindTap:
			prefixes = append(prefixes, fmt.Sprintf("%016x-", source))
		}
	}
	return prefixes
}

// guardResentTotals returns a reader that fails at its first record if that would make a total repeat side effects.
func (t *Reader) guardResentTotals(reader stream.Reader, harm connector.RepeatHarm) stream.Reader {
	p := t.pipeline()
	hasEmitted := slices.ContainsFunc(p.Claims, func(c state.Claim) bool { return c.Role == harm.ResentTotal && c.Next > 0 })
	if err := rejectionError(harm.RejectResentTotals()); err != nil && hasEmitted {
		return rejectingReader{reader, err}
	}
	return reader
}

// guardSplitTotals returns a reader that fails at its first record if a scheduled run would give that a total of its own. A
// generation that has begun may merely resend records that the total already has.
func (t *Reader) guardSplitTotals(reader stream.Reader, harm connector.RepeatHarm, hasBegun bool) stream.Reader {
	p := t.pipeline()
	// A role stores its position before its first total leaves.
	hasEmitted := slices.ContainsFunc(p.Claims, func(c state.Claim) bool { return c.Role == harm.SplitTotal && len(c.Position) > 0 })
	if t.IsScheduled && hasEmitted && !hasBegun {
		return rejectingReader{reader, rejectionError(harm.RejectSplitTotal())}
	}
	return reader
}

// A rejectingReader returns err in place of any record, even of a skipped one.
type rejectingReader struct {
	stream.Reader
	err error
}

func (r rejectingReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if out, position, err := r.Reader.Next(ctx); err != nil && !errors.Is(err, stream.ErrGone) {
		return out, position, err
	}
	return stream.Out{}, nil, r.err
}
