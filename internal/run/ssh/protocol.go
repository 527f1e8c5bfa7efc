package ssh

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net/netip"
	"time"

	"weir/topology"
)

// With the flag --on, weir starts temporary nodes on other hosts through ssh. This file defines the line protocol between
// the local process and such a host, which runs over the stdin and stdout of ssh. Both ends are the same release, so the
// protocol has no version.
//
// Nodes prefer UDP, so a session first tests whether UDP packets reach the host:
//
//  1. The host announces a port, in a portMessage.
//  2. The local process sends test packets, called probes, to that port.
//  3. The host reports the first probe that arrives, in a probeAckMessage.
//  4. The local process sends a nodeSetup, and the host starts its node. It does so even if no probe has arrived.
//
// From then on, the session also carries a tunnel for packets (stream.go).

// messagePrefix starts each message from a host, and distinguishes it from the output of the login shell. The rest of
// the line is the message kind, a space, and the text.
const messagePrefix = "weir-on: "

// The kinds of messages that a host sends.
const (
	kindNeedBinary = "need"     // the host has no cached copy of the weir binary
	kindPlatform   = "platform" // the binary cannot run there; the text is the output of uname -sm
	kindPort       = "port"     // the text is a portMessage
	kindProbeAck   = "heard"    // the text is a probeAckMessage
	kindLog        = "log"      // the text is a line of the node's log
	kindFail       = "fail"     // the text says why the host is ending the session
)

const (
	// The local process sends a newline every heartbeatInterval. A node exits after heartbeatTimeout without one.
	heartbeatInterval = 2 * time.Second
	heartbeatTimeout  = 20 * time.Second
	// nodeStopTimeout is how long a node may take to stop its programs before they are killed.
	nodeStopTimeout = time.Second
)

// hostMessage is one protocol line from a host.
type hostMessage struct{ kind, text string }

// decode checks that m has the given kind, and unmarshals its text as JSON.
func (m hostMessage) decode(kind string, into any) error {
	if m.kind != kind || json.Unmarshal([]byte(m.text), into) != nil {
		return fmt.Errorf("it sent %.80q, which is not a message of type %s", m.kind+" "+m.text, kind)
	}
	return nil
}

// portMessage announces where a host listens for UDP probes, which test whether packets reach it.
type portMessage struct {
	Addr  netip.Addr // the address at which the host accepted the ssh connection; zero if unknown
	Port  uint16
	Token string // a probe consists of this token and the address that it was sent to
}

// probeAckMessage reports the source and destination address of the first probe that arrived.
type probeAckMessage struct{ From, To netip.AddrPort }

// nodeSetup configures the node on a host. The local process sends it as one line. The new node joins the cluster through
// the hub, which is the node in the local process and a Raft voter.
type nodeSetup struct {
	ID       topology.NodeID
	Secret   []byte
	Addr     netip.AddrPort // the address that the new node advertises
	Hub      netip.AddrPort // the address at which the host reaches the hub, if UDP works
	Memory   int64          // memory budget of the node, in bytes
	CPUs     int            // how many cores the node may use; 0 means all
	LogLevel slog.Level
}
