package ship

import (
	"context"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"testing"

	"weir/internal/base/platform"
	"weir/internal/tier"
	"weir/stream/mux"
	"weir/topology"
)

// newStoreOnMux creates a Store with a UDP port on loopback. Its only peer is the node "caller" at the given
// address.
func newStoreOnMux(t *testing.T, id topology.NodeID, dir, caller string) (s *Store, m *mux.Mux, addr string) {
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	must(t, err)
	m, err = mux.New(mux.Config{Conn: conn, Secret: make([]byte, 32), ID: id, Boot: 1})
	must(t, err)
	s = New(Config{
		Dir:   dir,
		Peers: func() []topology.NodeID { return []topology.NodeID{"caller"} },
		Open: func(ctx context.Context, id topology.NodeID) (net.Conn, error) {
			return m.Open(ctx, id, caller, mux.KindShip)
		},
	})
	m.Handle(mux.KindShip, func(ctx context.Context, _ mux.Peer, c net.Conn) { s.Handle(ctx, c) })
	done := make(chan error)
	go func() { done <- m.Run(t.Context()) }() // exits when the test ends
	t.Cleanup(func() { must(t, <-done) })
	return s, m, conn.LocalAddr().String()
}

// TestALargeFileIsSentOnce starts a new node for each run, and changes the script before the third.
func TestALargeFileIsSentOnce(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak, tier.Figures)
	bytes := tier.Size[int64](8e6, 500e6)
	dir, cached := t.TempDir(), t.TempDir()
	f, err := os.Create(filepath.Join(dir, "model"))
	must(t, err)
	want, _, err := hashReader(io.TeeReader(io.LimitReader(rand.NewChaCha8([32]byte{}), bytes), f))
	must(t, err)
	must(t, f.Close())
	caller, m, addr := newStoreOnMux(t, "caller", t.TempDir(), "")
	for i, script := range []string{"#!1", "#!1", "#!2"} {
		must(t, os.WriteFile(filepath.Join(dir, "run"), []byte(script), 0o755))
		b, err := PackWithNames(dir, []string{"run", "model"}, nil, nil)
		must(t, err)
		withdraw, id := caller.Offer(b), topology.NodeID(rune('a'+i))
		s, _, _ := newStoreOnMux(t, id, cached, addr)
		copied, release, err := s.Fetch(t.Context(), b.Hash)
		must(t, err)
		f, err := os.Open(filepath.Join(copied, "model"))
		must(t, err)
		if got, _, err := hashReader(f); err != nil || got != want {
			t.Errorf("run %d: the model has hash %s, want %s: %v", i+1, got, want, err)
		}
		must(t, f.Close())
		release()
		withdraw()
		packets := m.Paths()[id].Sent // on the data connection
		if t.Logf("run %d: %d packets", i+1, packets); (packets > 1000) != (i == 0) {
			t.Errorf("run %d: %d packets were sent, and only the first run needs the model", i+1, packets)
		}
	}
	tier.AtMost(t, "peak MiB of sender and receiver", platform.PeakResidentBytes()>>20, 128)
}
