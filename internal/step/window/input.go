package window

import (
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"math/bits"
	"strconv"
	"strings"

	"weir/internal/record/brokermsg"
	"weir/stream"
)

// Kind describes how event time advances in a partition of a windowed role's input. A line is late if its window has
// already been closed.
type Kind int

// The kinds of partitions.
const (
	KindStream     Kind = iota // one unbounded sequence of lines
	KindBounded                // finite input; it holds all windows open until it ends, so none of its lines is late
	KindFollowed               // files that grow concurrently, each of which is like a KindStream
	KindWatched                // files that appear complete in a watched directory; those that one generation reads may overlap in event time
	KindWindowRows             // the rows of an upstream window, which passes on its watermark
)

// Feed describes a tap or a stateful role that feeds a windowed role, as derived from the pipeline file. Its JSON is
// stored in the cluster's Raft log.
//
// A tap with "until: end" stops at the current end of an unbounded input, and the next run continues from there. Such
// an input is said to suspend, rather than to end.
type Feed struct {
	Kind      Kind `json:",omitempty"`
	Unclaimed bool `json:",omitempty"` // the tap cannot read its input again, as with stdin, so it takes no claims and the Raft log lists no partitions for it
	Dedupes   bool `json:",omitempty"` // the upstream role is a dedupe step, whose output lines still count towards the partitions that they came from
	Suspends  bool `json:",omitempty"` // the input suspends: it is a tap with "until: end", or downstream of one
	// MayRunOn is set if this node's pipeline file and the Raft log disagree about Suspends. The tap may then run without
	// "until: end", and never stop.
	MayRunOn bool `json:"-"`
}

// Inputs describes the input of a windowed role, according to the cluster's Raft log. The watermark can pass a time only
// when all partitions have, so the role must know about every partition, including those that have sent nothing yet.
type Inputs struct {
	Partitions []Partition
	Unclaimed  []string // names of the taps that take no claims, such as stdin; their partitions are not in the log
	Paused     bool     // the user has paused the input, so a partition that sends nothing must not be taken for idle
	Ends       bool     // the input is certain to end, because stdin is a regular file, or a topic is read only once
	Suspends   bool     // the input only suspends at its end, and a later run continues from there; see Feed
	MayRunOn   bool     // the input may never stop, although Suspends is set; see Feed

	// UnclaimedLegs is the route that the lines of the Unclaimed taps take through the graph. A route is divided into legs,
	// each of which ends at the next stateful role.
	UnclaimedLegs []Leg

	FeedsWindow bool // there may be other windows downstream
}

// arrivesInRuns reports whether the input arrives in separate runs, each of which is certain to end.
func (in *Inputs) arrivesInRuns() bool { return in.Suspends && !in.MayRunOn }

func (in *Inputs) kindOf(source uint64) (_ Kind, known bool) {
	for i := range in.Partitions {
		if p := &in.Partitions[i]; p.Source == source {
			return p.Kind, true
		}
	}
	return KindStream, false
}

// Partition is a partition of a tap, or of a stateful role, that is upstream of the windows.
type Partition struct {
	Source  uint64 // the source ID of its records; see SourceViaDedupe
	Name    string // for display
	Kind    Kind
	Gen     uint64 // the generation, within which its records are numbered
	Done    bool   // all its records are acked, and no later run will have more
	Awaited bool   // this entry only stands for partitions that are expected, but not in the log yet
	Retired bool   // this entry only stands for a tap whose partitions no longer exist, as after a topic was deleted

	// Formers lists the source IDs that the partition had formerly, before the tap was moved or edited. They stand for the
	// same files, so the partition continues from the event time that they had reached.
	Formers []uint64

	Legs []Leg // the route of its lines through the graph; see Inputs.UnclaimedLegs

	// Stamp is set for KindWindowRows. The upstream role stamps each position of its output with its watermark, as an
	// encoded watermarkUpdate. Stamp comes from the last such position in the Raft log.
	Stamp []byte

	Files       []string // for KindFollowed: the files being followed
	FileVersion uint64   // the version of Files; 0 if there is no list
}

// SourceViaDedupe returns the Partition.Source for the records of source after they have passed through a dedupe step.
// The step emits the records of all its upstream partitions under one source ID, dedupeSource. Combining the two IDs
// keeps those partitions apart.
func SourceViaDedupe(dedupeSource, source uint64) uint64 {
	return bits.RotateLeft64(dedupeSource, 1) ^ source
}

// SourceHeader returns the value of the header brokermsg.HeaderSource that a dedupe step sets on its outputs for r. Those
// outputs have new IDs, so the header tells a window which partition and generation they came from.
func SourceHeader(r *stream.Record) string {
	source, gen := sourceOf(r)
	return formatPair(int64(source), int64(gen))
}

// OriginID returns a number that identifies the partition of a record, and also its file if the record names one.
func OriginID(r *stream.Record) uint64 {
	source, _ := sourceOf(r)
	name := fnv.New64a()
	name.Write([]byte(r.Header[brokermsg.HeaderFile]))
	return source ^ name.Sum64()
}

// sourceOf returns the Source and Gen of a record's Partition.
func sourceOf(r *stream.Record) (source, gen uint64) {
	if source, gen, ok := parsePair(r.Header[brokermsg.HeaderSource]); ok {
		return SourceViaDedupe(r.ID.Source, uint64(source)), uint64(gen)
	}
	return r.ID.Source, r.ID.Gen
}

func formatPair(a, b int64) string { return fmt.Sprintf("%d %d", a, b) }

func parsePair(header string) (a, b int64, ok bool) {
	first, second, ok := strings.Cut(header, " ")
	if !ok {
		return 0, 0, false
	}
	a, errA := strconv.ParseInt(first, 10, 64)
	b, errB := strconv.ParseInt(second, 10, 64)
	return a, b, errA == nil && errB == nil
}

// watermarkUpdate is the watermark that a windowed role sends to downstream windows. The role's output is a partition
// with positions, like a tap's, and the encoded update is attached to those positions.
type watermarkUpdate struct {
	Start, End int64 // lower bounds for the window_start and window_end of all later rows
	Idle       bool  // all input of the role is idle
}

func (u watermarkUpdate) encode() []byte {
	encoded, _ := binary.Append(nil, binary.BigEndian, u) // cannot fail: the struct has a fixed size
	return encoded
}

func decodeWatermarkUpdate(encoded []byte) (u watermarkUpdate, ok bool) {
	n, err := binary.Decode(encoded, binary.BigEndian, &u)
	return u, err == nil && n == len(encoded)
}
