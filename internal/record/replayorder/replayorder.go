// Package replayorder has what the replay of dead letters and an upsert sink exchange, so that a replayed line does not
// overwrite the row of a later one. internal/connector/table/DESIGN.md describes the mechanism.
package replayorder

import (
	"cmp"
	"context"
	"fmt"
	"strconv"

	"weir/internal/record/brokermsg"
)

const (
	// HeaderPosition holds the Position that a replayed record had before it first became a dead letter.
	HeaderPosition = "weir-dead-position"
	// HeaderOverwrite is set on a replayed record that may overwrite a row of unknown age.
	HeaderOverwrite = "weir-dead-overwrite"
)

// NeedsHeader reports whether the named header of a record must reach an upsert sink.
func NeedsHeader(header map[string]string, name string) bool {
	return header[HeaderPosition] != "" && (name == HeaderPosition || name == HeaderOverwrite || name == brokermsg.HeaderDeadLetterID)
}

// Position locates a line in its input. Source, Gen and Seq are those of its record's ID. The lines of one source record
// share these, so Block identifies the record in which a line has reached the sink, and Line is its index there. Block is 0
// for a line that has failed before the sink, and Line is then its number in the input file, or 0 if that is unknown.
type Position struct{ Source, Gen, Seq, Block, Line uint64 }

func (p Position) String() string { return string(p.Append(nil)) }

// Append appends the result of String to b.
func (p Position) Append(b []byte) []byte {
	b = append(strconv.AppendUint(b, p.Source, 16), '-')
	b = append(strconv.AppendUint(b, p.Gen, 16), '-')
	b = append(strconv.AppendUint(b, p.Seq, 10), '-')
	b = append(strconv.AppendUint(b, p.Block, 16), '-')
	return strconv.AppendUint(b, p.Line, 10)
}

// PositionOf returns the original position of a replayed record, given its header. isReplay is false for any other record.
func PositionOf(header map[string]string) (p Position, isReplay bool) {
	if header[brokermsg.HeaderDeadLetterID] == "" {
		return p, false
	}
	return Parse(header[HeaderPosition])
}

// IsForced reports whether a replayed record may overwrite a row of unknown age.
func IsForced(header map[string]string) bool { return header[HeaderOverwrite] != "" }

// IsUnforcedReplay reports whether a record is replayed, and must not overwrite a row of unknown age.
func IsUnforcedReplay(header map[string]string) bool {
	_, isReplay := PositionOf(header)
	return isReplay && !IsForced(header)
}

// Parse is the inverse of Position.String.
func Parse(text string) (p Position, ok bool) {
	if _, err := fmt.Sscanf(text, "%x-%x-%d-%x-%d", &p.Source, &p.Gen, &p.Seq, &p.Block, &p.Line); err != nil {
		return Position{}, false
	}
	return p, true
}

// Compare returns a positive number if p comes after other in their input. isKnown is false if they have no known order.
//
// The result is not symmetric for two lines that have failed in one block. The later one is known to follow the earlier, which lets a
// sink skip that. The earlier is not known to precede the later, which would let a sink overwrite it, although a line of the block
// that has not failed may be later than both.
func (p Position) Compare(other Position) (order int, isKnown bool) {
	switch {
	case p.Source != other.Source || p.Gen != other.Gen:
		return 0, false
	case p.Seq != other.Seq:
		return cmp.Compare(p.Seq, other.Seq), true
	case p.Block == 0 && other.Block == 0 && p.Line > other.Line && other.Line != 0:
		return 1, true
	}
	return cmp.Compare(p.Line, other.Line), p.Block != 0 && p.Block == other.Block
}

// DeadLetters is a sink's view of the dead letters of its pipeline. Its methods may be called concurrently.
type DeadLetters interface {
	// MayExist reports whether some node stores a dead letter, or is about to.
	MayExist() bool
	// AddSkipped counts lines that the sink has skipped in the replay whose records have the given source.
	AddSkipped(source uint64, lines int)
}

type contextKey struct{}

// WithDeadLetters returns the context for a sink's writes. Sinks are built before their node, and so cannot get d earlier.
func WithDeadLetters(ctx context.Context, d DeadLetters) context.Context {
	return context.WithValue(ctx, contextKey{}, d)
}

// DeadLettersOf returns the argument of WithDeadLetters, or nil.
func DeadLettersOf(ctx context.Context) DeadLetters {
	d, _ := ctx.Value(contextKey{}).(DeadLetters)
	return d
}
