package node

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/tier"
	"weir/node/api"
	"weir/node/internal/runner"
	"weir/stream"
	"weir/topology"
)

// blackholeConn is the network of an isolated node: nothing arrives, and everything sent is discarded.
type blackholeConn struct{ net.Conn }

func newBlackholeConn() blackholeConn {
	c, _ := net.Pipe()
	return blackholeConn{c}
}

func (c blackholeConn) ReadFrom(b []byte) (int, net.Addr, error) {
	_, err := c.Read(b)
	return 0, nil, err
}
func (c blackholeConn) WriteTo(b []byte, _ net.Addr) (int, error) { return len(b), nil }
func (c blackholeConn) SetReadBuffer(int) error                   { return nil } // called by quic-go
func (c blackholeConn) SetWriteBuffer(int) error                  { return nil }
func (c blackholeConn) LocalAddr() net.Addr {
	return &net.UDPAddr{IP: net.IPv4(10, 0, 0, 1), Port: 7411}
}

// nonReplayableTap is a tap that cannot reread its input.
type nonReplayableTap struct{ numberedTap }

func (nonReplayableTap) Replayable() bool { return false }

// A node that is told to leave always stops, however long its work takes. It stops either when the work is done, or
// when no record has been finished for the drain timeout.
func TestDrainIsBounded(t *testing.T) {
	tier.Slow(t)
	for _, c := range []struct {
		name     string
		tap      stream.Tap
		work     time.Duration // time to handle one record
		deadline time.Duration
		minTime  time.Duration // bounds on the time until the node has left
		maxTime  time.Duration
		finished bool // whether all started records are finished
	}{
		{"work that goes on", numberedTap{1 << 20}, 25 * time.Second, 0, 0, 5 * time.Minute, true},
		{"work that hangs", numberedTap{1 << 20}, 1000 * time.Hour, 0, runner.DrainIdle, runner.DrainIdle + 5*time.Second, false},
		{"work with a long deadline", numberedTap{1 << 20}, 2 * time.Minute, 3 * time.Minute, time.Minute, 20 * time.Minute, true},
		{"lines that cannot be read again", nonReplayableTap{numberedTap{1 << 20}}, 1000 * time.Hour, 0, runner.DrainLost, runner.DrainLost + 5*time.Second, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var started, ended atomic.Int64
				work := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
					started.Add(1)
					select {
					case <-time.After(c.work):
					case <-ctx.Done():
						return ctx.Err()
					}
					ended.Add(1)
					return e.Emit(ctx, stream.Out{Body: r.Body})
				})
				sink := newCountingSink()
				_, stop := runSingleNode(t, "tap -> map -> sink", []Role{
					{Name: "tap", Tap: c.tap, DrainTimeout: c.deadline}, {Name: "map", Capacity: 2, Handler: work, DrainTimeout: c.deadline}, {Name: "sink", Sink: sink},
				})
				time.Sleep(10 * time.Second)
				took := stop()
				if took < c.minTime || took > c.maxTime {
					t.Errorf("it left after %v, want %v to %v", took, c.minTime, c.maxTime)
				}
				if started.Load() == 0 || c.finished != (ended.Load() == started.Load() && int64(len(sink.bodies)) == started.Load()) {
					t.Errorf("%d begun, %d ended, %d at the sink", started.Load(), ended.Load(), len(sink.bodies))
				}
			})
		})
	}
}

// stuckSink blocks in every write.
type stuckSink struct{ *countingSink }

func (stuckSink) Write(ctx context.Context, _ []stream.Record, _ stream.Seen) error {
	<-ctx.Done()
	return ctx.Err()
}

// A leaving node waits no longer for records from weir put than for those of its taps. The client is told how many
// arrived.
func TestDrainOfAPutIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, stop := runSingleNode(t, "tap -> sink", []Role{{Name: "sink", Sink: stuckSink{newCountingSink()}}})
		time.Sleep(10 * time.Second)
		ctx, cancel := context.WithCancel(t.Context())
		put := make(chan error, 1)
		go func() { // stopped by cancel
			put <- n.Put(ctx, &api.PutTo{Pipeline: "p", Feed: api.Feed{Reader: strings.NewReader("a line\n")}}, func(...api.Put) error { return nil })
		}()
		time.Sleep(time.Second)
		if took := stop(); took < runner.DrainIdle || took > runner.DrainIdle+5*time.Second {
			t.Errorf("it left after %v, want %v", took, runner.DrainIdle)
		}
		cancel()
		if err := <-put; !errors.Is(err, api.ErrLeft) {
			t.Errorf("the put ended with %v", err)
		}
	})
}

// runSingleNode runs a single-node cluster. stop makes the node leave, and returns how long that took.
func runSingleNode(t *testing.T, graph string, roles []Role) (n *Node, stop func() time.Duration) {
	t.Helper()
	p := newTestPipeline(t, graph)
	for i, r := range p.Roles {
		p.Roles[i].Put = r.Name == "tap" && roles[0].Tap == nil
	}
	n, err := New(Config{Roles: roles, Pipelines: []topology.Pipeline{p}, Conn: newBlackholeConn()})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }() // stopped by stop
	return n, func() time.Duration {
		start := time.Now()
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		return time.Since(start)
	}
}
