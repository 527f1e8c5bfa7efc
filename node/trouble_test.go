package node

import (
	"context"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"weir/node/api"
	"weir/stream"
	"weir/topology"
)

// holed is a socket on whose way packets above a size are lost, without a word.
type holed struct {
	*net.UDPConn
	bytes *atomic.Int64 // 0: none is lost
}

func (h *holed) WriteMsgUDP(b, oob []byte, to *net.UDPAddr) (int, int, error) {
	if max := h.bytes.Load(); max > 0 && int64(len(b)) > max {
		return len(b), len(oob), nil
	}
	return h.UDPConn.WriteMsgUDP(b, oob, to)
}

// A link whose full packets are lost, while heartbeats pass, is named in status. A busy node rightly waits longer, so only
// make figures asks for 5 s.
func TestSilentLinkIsNamed(t *testing.T) {
	t.Setenv("QUIC_GO_DISABLE_GSO", "true") // so that a write is a packet
	c := newCluster(t, "source -> sink", map[string]topology.Kind{"source": topology.KindTap, "sink": topology.KindSink})
	var hole atomic.Int64
	through := throughHole(t, &hole)
	end := make(chan struct{})
	c.add(Role{Name: "source", Tap: steady{end: end}}, through)
	sink := &collect{bodies: make(map[string]int)}
	c.add(Role{Name: "sink", Sink: sink}, through)
	c.until(20*time.Second, "records flow", func(st api.Status) bool {
		return len(st.Pipelines) == 1 && st.Pipelines[0].RecordsOut > 0
	})
	hole.Store(600)
	fell := time.Now()
	st := c.until(20*time.Second, "the link is named", func(st api.Status) bool {
		return strings.Contains(st.Pipelines[0].Reason, "link source -> sink to "+string(c.nodes[1].ID())+" carries nothing")
	})
	if took := time.Since(fell); took > 5*time.Second && os.Getenv("WEIR_FIGURES") != "" {
		t.Errorf("it is named after %s", took)
	}
	if p := st.Pipelines[0]; p.State != "waiting" || !strings.Contains(p.Reason, "1228 bytes") {
		t.Errorf("%s: %s", p.State, p.Reason)
	}
	hole.Store(0)
	close(end)
	c.until(20*time.Second, "all records are there", finished)
}

// A silent link into a lossy branch is named too, but nothing waits for it.
func TestSilentLossyLink(t *testing.T) {
	t.Setenv("QUIC_GO_DISABLE_GSO", "true")
	kinds := map[string]topology.Kind{"source": topology.KindTap, "sink": topology.KindSink, "side": topology.KindSink}
	c := newCluster(t, "source -> sink, side", kinds)
	c.graph.Lossy = []topology.EdgeLossy{{Edge: topology.Edge{From: "source", To: "side"}, Drops: topology.LossyNewest}}
	var hole atomic.Int64
	c.add(Role{Name: "source", Tap: steady{}}, func(cfg *Config) {
		cfg.Roles = append(cfg.Roles, Role{Name: "sink", Sink: &collect{bodies: make(map[string]int)}})
		cfg.Voters = 1
	}, throughHole(t, &hole))
	c.add(Role{Name: "side", Sink: &collect{bodies: make(map[string]int)}})
	c.until(20*time.Second, "records reach the branch", func(st api.Status) bool {
		return slices.ContainsFunc(st.Roles, func(r api.Role) bool { return r.Role == "side" && r.RecordsTotal > 0 })
	})
	hole.Store(600)
	st := c.until(20*time.Second, "the link is named", func(st api.Status) bool {
		return strings.Contains(st.Pipelines[0].Reason, "link source -> side to "+string(c.nodes[1].ID())+" carries nothing")
	})
	hole.Store(0)
	if p := st.Pipelines[0]; p.State != "running" {
		t.Errorf("%s: %s", p.State, p.Reason)
	}
}

// throughHole gives a node a holed socket.
func throughHole(t *testing.T, hole *atomic.Int64) func(*Config) {
	return func(cfg *Config) {
		udp, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
		if err != nil {
			t.Fatal(err)
		}
		cfg.Conn = &holed{udp, hole}
	}
}

// steady is a tap of a record each millisecond, until end is closed.
type steady struct {
	numbered
	end <-chan struct{}
}

func (s steady) Open(context.Context, string, stream.Position) (stream.Reader, error) {
	return &steadyReader{numberedReader{n: 1 << 40}, s.end}, nil
}

type steadyReader struct {
	numberedReader
	end <-chan struct{}
}

func (r *steadyReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	select {
	case <-r.end:
		return stream.Out{}, nil, io.EOF
	case <-time.After(time.Millisecond):
	case <-ctx.Done():
		return stream.Out{}, nil, ctx.Err()
	}
	out, mark, err := r.numberedReader.Next(ctx)
	out.Body = append(out.Body, make([]byte, 800)...) // a packet that the hole takes
	return out, mark, err
}

// lateTap opens its partition when begin is closed.
type lateTap struct {
	numbered
	begin <-chan struct{}
}

func (t lateTap) Open(ctx context.Context, partition string, at stream.Position) (stream.Reader, error) {
	select {
	case <-t.begin:
	case <-ctx.Done():
	}
	return t.numbered.Open(ctx, partition, at)
}
