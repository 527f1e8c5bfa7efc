package gossip

import (
	"net"
	"testing"

	"github.com/hashicorp/memberlist"
)

func TestAllHaveFollowsARollingUpgrade(t *testing.T) {
	g, err := New(Config{Self: Member{ID: "n1", Addr: testAddr(1), Boot: 1}, Net: new(countingNet), Secret: make([]byte, secretBytes)})
	if err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct {
		event  string
		boot   uint64
		newest Capability
		state  State
		want   bool
	}{
		{"an older node joins", 1, NewestCapability - 1, StateAlive, false},
		{"it fails", 1, NewestCapability - 1, StateDead, false},
		{"it returns upgraded", 2, NewestCapability, StateAlive, true},
		{"it is rolled back", 3, NewestCapability - 1, StateAlive, false},
		{"it leaves", 3, NewestCapability - 1, StateLeft, true},
		{"it returns with a later release", 4, NewestCapability + 1, StateAlive, true},
	} {
		meta, _ := memberMeta{Member: Member{Boot: step.boot, NewestCapability: step.newest}}.encode()
		n2 := &memberlist.Node{Name: memberlistName("n2", step.boot), Addr: net.IPv4(127, 0, 0, 1), Meta: meta}
		(&memberlistDelegate{g}).recordMember(n2, step.state)
		if got := g.AllHave(NewestCapability); got != step.want {
			t.Errorf("%s: all have the newest capability: %t, want %t", step.event, got, step.want)
		}
	}
}

// Release 0.13.0 rejects any other layout of the metadata, and sets the upper five bits of the flags to 6.
func TestCapabilityOfThePreviousRelease(t *testing.T) {
	m, err := decodeMeta([]byte("\x02\x34\x00\x00\x00\x00\x00\x00\x00\x00\x01\x060.13.0\x00\x00"))
	if err != nil || m.NewestCapability != HistoryPatches {
		t.Errorf("got capability %d and error %v, want %d", m.NewestCapability, err, HistoryPatches)
	}
}
