package tunnel

import (
	"encoding/binary"
	"errors"

	"weir/topology"
)

// A tunnel carries a sequence of frames:
//
//	kind (1 byte) | source length (1) | destination length (1) | payload length (2) | source | destination | payload
//
// The source and the destination are node IDs. A node ignores a frame of an unknown kind, so later releases can add kinds.
const (
	frameHeaderBytes = 5
	maxNodeIDBytes   = 64
	// maxPacketBytes is the largest payload of a frame, and the largest packet that quic-go sends or receives.
	maxPacketBytes = 1452
	// numberBytes is the size of the payload of a ping, a pong or an ack.
	numberBytes = 8
)

type frameKind byte

const (
	kindControl frameKind = 1 // a QUIC packet of a control connection
	kindData    frameKind = 2 // a QUIC packet of a data connection; every other kind overtakes it
	kindRaw     frameKind = 3 // a gossip packet
	kindPing    frameKind = 4 // tests a route; the payload is a time by the sender's clock
	kindPong    frameKind = 5 // returns the payload of a ping, by the same route
	kindAck     frameKind = 6 // the total size of the data frames that have arrived on this tunnel; never forwarded
)

func (k frameKind) carriesPacket() bool { return k == kindControl || k == kindData || k == kindRaw }
func (k frameKind) carriesNumber() bool { return k == kindPing || k == kindPong || k == kindAck }

var (
	errIncompleteFrame = errors.New("incomplete tunnel frame")
	errInvalidFrame    = errors.New("invalid tunnel frame")
)

type frame struct {
	kind     frameKind
	from, to topology.NodeID
	payload  []byte
}

func numberPayload(n uint64) []byte { return binary.BigEndian.AppendUint64(nil, n) }

func (f *frame) number() uint64 { return binary.BigEndian.Uint64(f.payload) }

// size returns the length of the frame's encoding.
func (f *frame) size() int { return frameHeaderBytes + len(f.from) + len(f.to) + len(f.payload) }

func (f *frame) appendTo(b []byte) []byte {
	b = append(b, byte(f.kind), byte(len(f.from)), byte(len(f.to)))
	b = binary.BigEndian.AppendUint16(b, uint16(len(f.payload)))
	return append(append(append(b, f.from...), f.to...), f.payload...)
}

// parse replaces f with the first frame in b. The payload aliases b. Consecutive frames usually have the same IDs, so a
// caller that reuses f avoids allocations.
func (f *frame) parse(b []byte) error {
	if len(b) < frameHeaderBytes {
		return errIncompleteFrame
	}
	kind, fromLen, toLen, payloadLen := frameKind(b[0]), int(b[1]), int(b[2]), int(binary.BigEndian.Uint16(b[3:]))
	b = b[frameHeaderBytes:]
	switch {
	case max(fromLen, toLen) > maxNodeIDBytes, payloadLen > maxPacketBytes:
		return errInvalidFrame
	case kind.carriesNumber() && payloadLen != numberBytes, kind != kindAck && min(fromLen, toLen) == 0:
		return errInvalidFrame
	case len(b) < fromLen+toLen+payloadLen:
		return errIncompleteFrame
	}
	if from := b[:fromLen]; string(from) != string(f.from) {
		f.from = topology.NodeID(from)
	}
	if to := b[fromLen:][:toLen]; string(to) != string(f.to) {
		f.to = topology.NodeID(to)
	}
	f.kind, f.payload = kind, b[fromLen+toLen:][:payloadLen]
	return nil
}
