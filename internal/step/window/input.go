package window

import (
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"math/bits"
	"strconv"
	"strings"

	"weir/internal/brokermsg"
	"weir/stream"
)

// Kind says how time advances in a partition.
type Kind int

// The kinds of partitions.
const (
	KindStream     Kind = iota // It is one endless sequence of lines.
	KindBounded                // It ends. None of its lines is late, so it holds all windows until then.
	KindFollowed               // Its files grow side by side, and each is a Stream.
	KindWatched                // Its files come complete. Those of one generation may overlap in time.
	KindWindowRows             // It has the rows of other windows, whose watermark it passes on.
)

// Feed is what the pipeline file says about a tap, or a role with state, that leads to the windows. Its JSON is in the cluster's log.
type Feed struct {
	Kind      Kind `json:",omitempty"`
	Unclaimed bool `json:",omitempty"` // The log never has its partitions.
	Dedupes   bool `json:",omitempty"` // Its lines keep the origins that they had upstream.
	Suspends  bool `json:",omitempty"` // It is a tap with until: end, or downstream of one. So its end is only a pause.
	MayRunOn  bool `json:"-"`          // Only one of the node's file and the log says that it Suspends.
}

// Inputs is what the cluster's log says about the input of a role.
type Inputs struct {
	Partitions []Partition
	Unclaimed  []string // names the taps whose partitions the log never has, such as stdin
	Paused     bool     // Silence does not count towards idle.
	Ends       bool     // All input is Bounded after all, since stdin is a file.
	Suspends   bool     // The end of the input is only a pause, after which a later run reads on.
	MayRunOn   bool     // That pause may never come.

	UnclaimedLegs []Leg // of the lines of those taps

	FeedsWindow bool // Other windows may be downstream.
}

// inRuns reports whether the input comes in runs, each of which is sure to end.
func (in *Inputs) inRuns() bool { return in.Suspends && !in.MayRunOn }

func (in *Inputs) kindOf(source uint64) (_ Kind, known bool) {
	for i := range in.Partitions {
		if p := &in.Partitions[i]; p.Source == source {
			return p.Kind, true
		}
	}
	return KindStream, false
}

// Partition is a partition of a tap, or of a role with state, that leads to the windows.
type Partition struct {
	Source  uint64 // of its records; see Through
	Name    string // for the user
	Kind    Kind
	Gen     uint64
	Done    bool // All its records are acked, and no later run has more.
	Awaited bool // It stands for partitions that the log does not have yet.
	Retired bool // It is Awaited because all partitions of its tap are retired.

	Formers []uint64 // These sources had its files before a move or an edit, so it continues their time.

	Legs []Leg // by which its lines come

	Stamp []byte // Of Rows: that of its last position in the log.

	Files       []string // of Followed
	FileVersion uint64   // of that list; 0: there is none
}

// SourceViaDedupe returns the Source of a partition whose records pass a dedupe with the given source.
func SourceViaDedupe(dedupe, source uint64) uint64 { return bits.RotateLeft64(dedupe, 1) ^ source }

// SourceHeader returns brokermsg.HeaderSource for what a dedupe makes of a record.
func SourceHeader(r *stream.Record) string {
	source, gen := sourceOf(r)
	return formatPair(int64(source), int64(gen))
}

// OriginID returns a number for the partition of a record, and for its file if it names one.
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

// promise is what a role tells the windows downstream, in the stamp of its positions.
type promise struct {
	Start, End int64 // No later row has an earlier window_start, or window_end.
	Idle       bool  // All its input is idle.
}

func (p promise) stamp() []byte {
	stamp, _ := binary.Append(nil, binary.BigEndian, p) // Its size is fixed.
	return stamp
}

func parsePromise(stamp []byte) (p promise, ok bool) {
	n, err := binary.Decode(stamp, binary.BigEndian, &p)
	return p, err == nil && n == len(stamp)
}
