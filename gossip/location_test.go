package gossip

import (
	"fmt"
	"strings"
	"testing"

	"weir/topology"
)

func TestPlaces(t *testing.T) {
	for _, c := range []struct {
		name, members, want string
		simulated           bool
	}{
		{"clones", "a@10.0.0.1 a@10.0.0.2", "a/10.0.0.1 a/10.0.0.2", false},
		{"containers at one address", "a@203.0.113.1 b@203.0.113.1", "a/203.0.113.1 a/203.0.113.1", false},
		{"containers at one private address", "@10.0.0.1 @10.0.0.1", "10.0.0.1 10.0.0.1", false},
		{"two homes", "a@192.168.1.2 b@192.168.1.2", "a/192.168.1.2 b/192.168.1.2", false},
		{"joined over loopback", "a@127.0.0.1 a@10.0.0.1", "a/10.0.0.1 a/10.0.0.1", false},
		{"only loopback", "a@127.0.0.1 a@127.0.0.2 b@127.0.0.1", "a a b", false},
		{"older releases", "@10.0.0.1 a@10.0.0.1 @10.0.0.2", "a/10.0.0.1 a/10.0.0.1 10.0.0.2", false},
		{"an older release on loopback", "@127.0.0.1 a@127.0.0.1", "a a", false},
		{"simulated", "a@10.0.0.1 a@10.0.0.2 b@10.0.0.3", "a a b", true},
	} {
		var members []Member
		for i, text := range strings.Fields(c.members) {
			host, ip, _ := strings.Cut(text, "@")
			members = append(members, Member{ID: topology.NodeID(fmt.Sprint(i)), Host: host, Addr: ip + ":1", State: StateAlive})
		}
		places := Places(members, c.simulated)
		for i, want := range strings.Fields(c.want) {
			if got := places[members[i].ID].Machine; got != want {
				t.Errorf("%s: member %d is on %q, want %q", c.name, i, got, want)
			}
		}
	}
}

// The zone and the host name are always transmitted.
func TestLocationInMetadata(t *testing.T) {
	for _, c := range []struct {
		roleBytes  int
		zone, host string
		apart      bool
	}{{1, "", "my host", false}, {1, "z", "my host", false}, {490, "", "my host", true}, {490, "z", "my host", true}, {600, "", "my host", true}} {
		b, err := memberMeta{Member: Member{Version: "0.4.0", Zone: c.zone, Host: "my host", Roles: []string{strings.Repeat("r", c.roleBytes)}}}.encode()
		if err != nil {
			t.Fatal(err)
		}
		if m, err := decodeMeta(b); err != nil || m.Version != "0.4.0" || m.Zone != c.zone || m.Host != c.host || m.rolesPending != c.apart {
			t.Errorf("%+v: decoded %+v, %v", c, m, err)
		}
	}
}
