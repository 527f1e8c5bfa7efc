package sim

import (
	"net"
	"sync"
	"testing"
	"time"

	"weir/internal/fault"
	"weir/internal/tier"
	"weir/node"
	"weir/sim/internal/check"
)

// blockedConnSocket drops all packets of the first QUIC connection that sends a full packet after startAt. Heartbeats
// still pass, as when a NAT has given up the address of a data connection.
type blockedConnSocket struct {
	*fault.Port
	startAt time.Time

	mu        sync.Mutex
	blockedID string
}

func (s *blockedConnSocket) WriteTo(packet []byte, to net.Addr) (int, error) {
	id, hasShortHeader := string(packet[1:5]), packet[0]&0xc0 == 0x40
	s.mu.Lock()
	if s.blockedID == "" && hasShortHeader && len(packet) > 1100 && time.Now().After(s.startAt) {
		s.blockedID = id
	}
	isBlocked := id == s.blockedID
	s.mu.Unlock()
	if isBlocked {
		return len(packet), nil
	}
	return s.Port.WriteTo(packet, to)
}

func TestStalledLinkMovesToANewConnection(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	plant := func(m *member, cfg *node.Config) {
		if m.name == "source-1" {
			cfg.Conn = &blockedConnSocket{Port: cfg.Conn.(*fault.Port), startAt: time.Now().Add(5 * time.Second)}
		}
	}
	// The brief loss tells the checkers that there is a fault.
	const text = "nodes 6\nrole work nodes 1\nrate 500\nlength 12s\nat 5s loss 11% for 1ms"
	r := Run(Config{Scenario: mustParse(t, "stall", text, Shape{}), Seed: 1, injectBug: plant})
	checkAllAcked(t, r)
	sunkBySecond := make(map[int]int)
	for _, e := range r.History.All {
		if e.Kind == check.EventSunk {
			sunkBySecond[int(e.At.Seconds())]++
		}
	}
	if sunkBySecond[6] > 0 || sunkBySecond[10] == 0 {
		t.Errorf("the sinks got %v records by second, want none in second 6 and some in second 10", sunkBySecond)
	}
}
