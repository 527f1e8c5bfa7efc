package wire

import (
	"encoding/binary"
	"time"
)

// TypeShare is the frame type for work stealing, which lets an idle node of a role, the helper, take over work from a
// backlogged one. The nodes of a role have no links to each other, so their common upstream sender coordinates them and
// relays the work. These frames therefore flow in both directions of a link.
//
// Work-stealing messages have the type Share. All kinds of message use the same fields: ID, Count, Width, Mean, Least and
// Data. What the fields mean depends on the kind, and is described at each ShareKind constant.
const TypeShare Type = 0x88

// ShareKind is the type of a Share message, and determines which of its fields are set. A reader ignores unknown
// kinds.
type ShareKind uint8

// The kinds that a receiver sends.
const (
	// ShareBehind reports that the receiver is backlogged and has work to offload. Width is the number of the receiver's
	// handlers. Count is a bit mask of the types of work available: queued records, unstarted lines of a block, or work that
	// is already running, but which a helper may run a second time in case it finishes sooner.
	ShareBehind ShareKind = 1
	// ShareIdle reports that Count handlers are idle. It is the response to ShareAsk.
	ShareIdle ShareKind = 2
	// ShareSpeed reports the receiver's processing time for a record of Count bytes: Mean on average, and Least at the
	// minimum. Width is the number of its handlers. A message with a Width of 0 has no measurement. It follows a recall, and
	// only tells the sender that a handler has finished its call, so the receiver is making progress.
	ShareSpeed ShareKind = 3
	// ShareReturned is the response to ShareRecall. It gives Count consecutive records back to the sender, unprocessed. ID
	// is the sequence number of the first one on this link.
	ShareReturned ShareKind = 4
	// ShareBatchSize reports that Count records fill one call of the receiver's program. Until it is sent, that is one.
	ShareBatchSize ShareKind = 11
	// ShareBatchDemand reports that Count lines must be in flight to fill the batches of the receiver's role or of a later one.
	// Width is 1 if the receiver's role has batches itself.
	ShareBatchDemand ShareKind = 13
	// SharePrefersFileRefs reports that the receiver would rather get references to output files than their content.
	SharePrefersFileRefs ShareKind = 14
)

// The kinds that a sender sends.
const (
	// ShareAsk requests one ShareIdle, as soon as the receiver has idle handlers.
	ShareAsk ShareKind = 5
	// ShareRecall requests the return of Count queued records that no handler has started, or of all if Count is 0.
	ShareRecall ShareKind = 6
	// ShareBorrow is a steal request: it asks the backlogged receiver for a task, and assigns that task an ID. Count is a
	// bit mask of the acceptable types of work, and Mean is the time per record of the helper that will run the task.
	ShareBorrow ShareKind = 7
	// ShareInputStarted reports that a tap upstream has read a record, so that the receiver's role will probably have work.
	ShareInputStarted ShareKind = 12
)

// The kinds that a sender relays from one receiver to another.
const (
	// ShareLoan delivers a stolen task to the helper. ID identifies the task, and Data holds its Count input records.
	ShareLoan ShareKind = 8
	// ShareResult returns the result of the stolen task with that ID. Data holds its Count outputs, and Width is the number
	// of calls to a program or an endpoint that they took.
	ShareResult ShareKind = 9
	// ShareOver ends the stolen task with that ID without a result. If the task had a result that was discarded, Width is
	// the number of calls that were wasted on it. Count is 1 if the task ended because the link to the other receiver has
	// closed, and otherwise 0.
	ShareOver ShareKind = 10
)

const (
	// ShareBytesMax is the maximum size of Share.Data. It is twice the size of the largest block of lines.
	ShareBytesMax = 8 << 20
	// maxShareChunkBytes is the most Data that one frame carries. It leaves 64 bytes of the largest allowed frame body for
	// the other fields.
	maxShareChunkBytes = ControlBytesMax - 64
)

// Share is a work-stealing message. Its fields are generic operands, and each ShareKind documents how it uses them.
type Share struct {
	Kind             ShareKind
	ID, Count, Width uint64        // Width is a number of handlers or of calls
	Mean, Least      time.Duration // the mean and the minimum time per record
	Data             []byte
}

// Append encodes s as one or more frames, depending on the size of Data, and appends them to b. Each frame repeats
// the other fields, and states how many bytes of Data follow in later frames.
func (s Share) Append(b []byte) []byte {
	for rest := s.Data; ; {
		chunk := rest[:min(len(rest), maxShareChunkBytes)]
		rest = rest[len(chunk):]
		b = appendFrame(b, TypeShare, func(b []byte) []byte {
			b = append(b, byte(s.Kind))
			for _, n := range [...]uint64{s.ID, s.Count, s.Width, uint64(s.Mean), uint64(s.Least), uint64(len(rest))} {
				b = binary.AppendUvarint(b, n)
			}
			return append(b, chunk...)
		})
		if len(rest) == 0 {
			return b
		}
	}
}

// ShareReader reassembles a Share from its frames. The zero value is ready to use.
type ShareReader struct{ data []byte }

// Read decodes the body of one frame, and copies its data. The returned Kind is 0 until the last frame of the
// message has been read.
func (r *ShareReader) Read(body []byte) (Share, error) {
	const maxDuration = uint64(24 * time.Hour)
	d := decoder{buf: body}
	s := Share{Kind: ShareKind(d.readByte()), ID: d.readUvarint(), Count: d.readUvarint(), Width: d.readUvarint()}
	s.Mean = time.Duration(min(d.readUvarint(), maxDuration))
	s.Least = time.Duration(min(d.readUvarint(), maxDuration))
	hasMoreFrames := d.readUvarint() > 0
	if len(r.data)+len(d.buf) > ShareBytesMax {
		d.fail(ErrLarge)
	}
	r.data = append(r.data, d.buf...)
	if hasMoreFrames || d.err != nil {
		return Share{}, d.err
	}
	s.Data = r.data
	r.data = nil
	return s, nil
}

// The kinds of work that a node can offer to others, as bit flags in the Count of a ShareBehind.
const (
	OfferQueued      = 1 << iota // records that no handler has taken
	OfferLines                   // lines of a block that the handler has not started
	OfferSpeculative             // running work that may be repeated speculatively
)

// TaskEndPeerLost is the Count of a ShareOver that ends a stolen task because the link to the other node has closed.
const TaskEndPeerLost = 1
