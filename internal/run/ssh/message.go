package ssh

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net/netip"
	"time"

	"weir/topology"
)

// Both ends are the same program, so the messages have no version.

// marker begins each message of a host. A kind, a blank and a text follow, up to the end of the line.
const marker = "weir-on: "

// The kinds of messages.
const (
	kindNeed  = "need"  // the host lacks the program
	kindPort  = "port"  // a portMessage
	kindHeard = "heard" // a heardMessage
	kindLog   = "log"   // a line of the node's log
	kindFail  = "fail"  // why the session ends
)

const (
	// beatEvery is how often the caller sends a newline, and silenceMax how long a node lives without one.
	beatEvery  = 2 * time.Second
	silenceMax = 20 * time.Second
	// endWait is how long a node may take to end its programs. Then they are killed.
	endWait = time.Second
)

// message is a line from a host.
type message struct{ kind, text string }

// decode reads the JSON of a message that must be of that kind.
func (m message) decode(kind string, into any) error {
	if m.kind != kind || json.Unmarshal([]byte(m.text), into) != nil {
		return fmt.Errorf("it answers %.80q, which is no message of the kind %s", m.kind+" "+m.text, kind)
	}
	return nil
}

// portMessage says where a host waits for probes.
type portMessage struct {
	Addr  netip.Addr // that ssh came to; zero: unknown
	Port  uint16
	Token string // begins a probe; the address that it was sent to follows
}

// heardMessage tells of the first probe that arrived.
type heardMessage struct{ From, To netip.AddrPort }

// setup is the first line that the program reads on a host.
type setup struct {
	ID       topology.NodeID
	Secret   []byte
	Addr     netip.AddrPort // of this node, for the others
	Hub      netip.AddrPort // as the cluster knows it
	Via      netip.AddrPort // as this host sees it
	Memory   int64
	LogLevel slog.Level
}
