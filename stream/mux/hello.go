package mux

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"weir/topology"
)

// After the TLS handshake, two nodes exchange HELLO messages to confirm that they are compatible and belong to the
// same cluster. They use the connection's first QUIC stream. Like every stream, it begins with one byte that says what the
// stream is for, and then continues as follows:
//
//	dialer ── HELLO ─────────────> acceptor
//	       <─ HELLO ──────────────  accepted: the acceptor's own HELLO
//	       <─ close code, text ───  rejected: the connection is closed, and the code identifies the error
//
// A HELLO is a 2-byte length followed by a body, which has the fields of helloMsg in order. The last field, the node ID,
// is preceded by its length. Any bytes after it are reserved for later versions, and are skipped.

// The range of protocol versions that this release supports.
const (
	minProtocolVersion = 1
	maxProtocolVersion = 1
)

// maxHelloBytes bounds the body of a HELLO. The current format needs about 120 bytes, and the rest is for later
// versions.
const maxHelloBytes = 4096

// helloTimeout bounds the wait for a HELLO, for its response, and for the first byte of any stream. All three are
// sent immediately, so the timeout only has to cover round trips and a heavily loaded machine.
const helloTimeout = 3 * time.Second

// helloFixedBytes is the size of the body without the node ID: the fields of helloMsg in order, and the ID's length.
const helloFixedBytes = 2 + 2 + clusterIDBytes + 8 + 8 + 8 + 4 + 8 + 2

// helloMsg is the message with which each end of a connection identifies itself.
type helloMsg struct {
	minVersion, maxVersion uint16
	clusterID              [clusterIDBytes]byte // derived from the secret that authenticated the connection
	logID                  uint64               // ID of the node's Raft log, or 0 if it has none yet
	boot                   uint64               // the node's incarnation number
	epoch                  uint64               // epoch of the node's copy of the cluster state
	connIndex              uint32               // numbers the parallel connections between two nodes; repeated in the response
	dialSeq                uint64               // counts the dialer's dials; if it has dialed the same connection twice, the later one is kept
	nodeID                 topology.NodeID
}

// appendTo appends the encoded length and body to b.
func (h helloMsg) appendTo(b []byte) []byte {
	b = binary.BigEndian.AppendUint16(b, uint16(helloFixedBytes+len(h.nodeID)))
	b = binary.BigEndian.AppendUint16(b, h.minVersion)
	b = binary.BigEndian.AppendUint16(b, h.maxVersion)
	b = append(b, h.clusterID[:]...)
	b = binary.BigEndian.AppendUint64(b, h.logID)
	b = binary.BigEndian.AppendUint64(b, h.boot)
	b = binary.BigEndian.AppendUint64(b, h.epoch)
	b = binary.BigEndian.AppendUint32(b, h.connIndex)
	b = binary.BigEndian.AppendUint64(b, h.dialSeq)
	b = binary.BigEndian.AppendUint16(b, uint16(len(h.nodeID)))
	return append(b, h.nodeID...)
}

// readHello reads and parses a length-prefixed HELLO.
func readHello(r io.Reader) (helloMsg, error) {
	var size [2]byte
	if _, err := io.ReadFull(r, size[:]); err != nil {
		return helloMsg{}, fmt.Errorf("read HELLO: %w", err)
	}
	n := int(binary.BigEndian.Uint16(size[:]))
	if n > maxHelloBytes {
		return helloMsg{}, fmt.Errorf("%w: a HELLO of %d bytes, at most %d are allowed", ErrProtocol, n, maxHelloBytes)
	}
	body := make([]byte, n)
	if _, err := io.ReadFull(r, body); err != nil {
		return helloMsg{}, fmt.Errorf("read HELLO of %d bytes: %w", n, err)
	}
	return parseHello(body)
}

// parseHello decodes the body of a HELLO. It leaves the version check to validateHello.
func parseHello(b []byte) (helloMsg, error) {
	if len(b) < helloFixedBytes {
		return helloMsg{}, fmt.Errorf("%w: a HELLO of %d bytes, at least %d are needed", ErrProtocol, len(b), helloFixedBytes)
	}
	var h helloMsg
	h.minVersion = binary.BigEndian.Uint16(b)
	h.maxVersion = binary.BigEndian.Uint16(b[2:])
	b = b[4:]
	b = b[copy(h.clusterID[:], b):]
	h.logID = binary.BigEndian.Uint64(b)
	h.boot = binary.BigEndian.Uint64(b[8:])
	h.epoch = binary.BigEndian.Uint64(b[16:])
	h.connIndex = binary.BigEndian.Uint32(b[24:])
	h.dialSeq = binary.BigEndian.Uint64(b[28:])
	n := int(binary.BigEndian.Uint16(b[36:]))
	b = b[38:]
	if n == 0 || n > maxNodeIDBytes || n > len(b) {
		return helloMsg{}, fmt.Errorf("%w: a node id of %d bytes in a HELLO", ErrProtocol, n)
	}
	h.nodeID = topology.NodeID(b[:n])
	// Boot numbers start at 1, and two nodes have at most maxDataConns parallel connections.
	if h.boot == 0 || h.connIndex >= maxDataConns {
		return helloMsg{}, fmt.Errorf("%w: boot id %d, connection %d in a HELLO", ErrProtocol, h.boot, h.connIndex)
	}
	return h, nil
}

// localHello returns this node's HELLO for a connection that was authenticated with the secret of clusterID.
func (m *Mux) localHello(clusterID [clusterIDBytes]byte, connIndex uint32, dialSeq uint64) helloMsg {
	return helloMsg{
		minVersion: minProtocolVersion,
		maxVersion: maxProtocolVersion,
		clusterID:  clusterID,
		logID:      m.cfg.LogID(),
		boot:       m.cfg.Boot,
		epoch:      m.cfg.Epoch(),
		connIndex:  connIndex,
		dialSeq:    dialSeq,
		nodeID:     m.cfg.ID,
	}
}

// validateHello checks the peer's HELLO against our own, and against certID, the node ID in the peer's certificate.
func validateHello(local, remote helloMsg, certID topology.NodeID) error {
	switch {
	case remote.clusterID != local.clusterID:
		return fmt.Errorf("%w: %x here, %x there", ErrOtherCluster, local.clusterID, remote.clusterID)
	case remote.minVersion > local.maxVersion || remote.maxVersion < local.minVersion:
		return fmt.Errorf("%w: protocol versions %d to %d here, %d to %d there: upgrade the older one", ErrVersion,
			local.minVersion, local.maxVersion, remote.minVersion, remote.maxVersion)
	case local.logID != 0 && remote.logID != 0 && remote.logID != local.logID:
		return fmt.Errorf("%w: log %016x here, %016x there", ErrOtherLog, local.logID, remote.logID)
	case remote.nodeID != certID: // the HELLO must name the node that the certificate names
		return fmt.Errorf("%w: it says %q, its certificate %q", ErrNotPeer, remote.nodeID, certID)
	case remote.nodeID == local.nodeID:
		return fmt.Errorf("%w: %q", ErrSameID, local.nodeID)
	case remote.connIndex != local.connIndex:
		return fmt.Errorf("%w: connection %d was answered as %d", ErrProtocol, local.connIndex, remote.connIndex)
	}
	return nil
}

// checkRelease returns an ErrVersion if Config.CheckRelease rejects the peer.
func (m *Mux) checkRelease(p Peer) error {
	if m.cfg.CheckRelease == nil {
		return nil
	}
	if err := m.cfg.CheckRelease(p.ID, p.Boot); err != nil {
		return fmt.Errorf("%w: %w", ErrVersion, err)
	}
	return nil
}

// DisconnectOldReleases closes the connections to the peers that Config.CheckRelease has come to reject since their
// handshakes.
func (m *Mux) DisconnectOldReleases() {
	for _, c := range m.conns.allConns() {
		if err := m.checkRelease(c.peer); err != nil {
			m.logRejection(c.peer.Addr, err)
			c.close(rejectionCode(err), err.Error())
		}
	}
}

// translateHelloError turns a timeout or an early EOF while reading a HELLO into an ErrProtocol.
func translateHelloError(err error) error {
	if isPeerTimeout(err) {
		return fmt.Errorf("%w: no HELLO within %s", ErrProtocol, helloTimeout)
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("%w: the HELLO ends too early", ErrProtocol)
	}
	return err
}
