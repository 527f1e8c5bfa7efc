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
	"weir/node/runner"
	"weir/stream"
	"weir/topology"
)

// deaf is the network of a node that is alone: nothing comes, and what it sends goes nowhere.
type deaf struct{ net.Conn }

func newDeaf() deaf {
	c, _ := net.Pipe()
	return deaf{c}
}

func (d deaf) ReadFrom(b []byte) (int, net.Addr, error) {
	_, err := d.Read(b)
	return 0, nil, err
}
func (d deaf) WriteTo(b []byte, _ net.Addr) (int, error) { return len(b), nil }
func (d deaf) SetReadBuffer(int) error                   { return nil } // quic-go asks
func (d deaf) SetWriteBuffer(int) error                  { return nil }
func (d deaf) LocalAddr() net.Addr                       { return &net.UDPAddr{IP: net.IPv4(10, 0, 0, 1), Port: 7411} }

// once is a tap that cannot read again.
type once struct{ numbered }

func (once) Replayable() bool { return false }

// However long its work takes, a node that is told to leave ends: after the work that goes on, or when no record was
// finished for as long as it waits.
func TestDrainIsBounded(t *testing.T) {
	tier.Slow(t)
	for _, c := range []struct {
		name     string
		tap      stream.Tap
		work     time.Duration // for a record
		patience time.Duration
		least    time.Duration // until it has left
		most     time.Duration
		finished bool // what was begun
	}{
		{"work that goes on", numbered{1 << 20}, 25 * time.Second, 0, 0, 5 * time.Minute, true},
		{"work that hangs", numbered{1 << 20}, 1000 * time.Hour, 0, runner.DrainIdle, runner.DrainIdle + 5*time.Second, false},
		{"work with a long deadline", numbered{1 << 20}, 2 * time.Minute, 3 * time.Minute, time.Minute, 20 * time.Minute, true},
		{"lines that cannot be read again", once{numbered{1 << 20}}, 1000 * time.Hour, 0, runner.DrainLost, runner.DrainLost + 5*time.Second, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var begun, ended atomic.Int64
				work := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
					begun.Add(1)
					select {
					case <-time.After(c.work):
					case <-ctx.Done():
						return ctx.Err()
					}
					ended.Add(1)
					return e.Emit(ctx, stream.Out{Body: r.Body})
				})
				sink := newCollect()
				_, stop := runAlone(t, "tap -> map -> sink", []Role{
					{Name: "tap", Tap: c.tap, Patience: c.patience}, {Name: "map", Capacity: 2, Handler: work, Patience: c.patience}, {Name: "sink", Sink: sink},
				})
				time.Sleep(10 * time.Second)
				took := stop()
				if took < c.least || took > c.most {
					t.Errorf("it left after %v, want %v to %v", took, c.least, c.most)
				}
				if begun.Load() == 0 || c.finished != (ended.Load() == begun.Load() && int64(len(sink.bodies)) == begun.Load()) {
					t.Errorf("%d begun, %d ended, %d at the sink", begun.Load(), ended.Load(), len(sink.bodies))
				}
			})
		})
	}
}

// stuckSink takes nothing.
type stuckSink struct{ *collect }

func (stuckSink) Write(ctx context.Context, _ []stream.Record, _ stream.Seen) error {
	<-ctx.Done()
	return ctx.Err()
}

// A node that leaves waits for what is put no longer than for what it read: who puts it is told how much has arrived.
func TestDrainOfAPutIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, stop := runAlone(t, "tap -> sink", []Role{{Name: "sink", Sink: stuckSink{newCollect()}}})
		time.Sleep(10 * time.Second)
		ctx, cancel := context.WithCancel(t.Context())
		put := make(chan error, 1)
		go func() { // ended by cancel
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

// runAlone runs a node that is a cluster; stop has it leave, and returns how long that took.
func runAlone(t *testing.T, graph string, roles []Role) (n *Node, stop func() time.Duration) {
	t.Helper()
	p := pipelineOf(t, graph)
	for i, r := range p.Roles {
		p.Roles[i].Put = r.Name == "tap" && roles[0].Tap == nil
	}
	n, err := New(Config{Roles: roles, Pipelines: []topology.Pipeline{p}, Conn: newDeaf()})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }() // ended by stop
	return n, func() time.Duration {
		start := time.Now()
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
		return time.Since(start)
	}
}
