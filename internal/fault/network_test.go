package fault

import (
	"context"
	"fmt"
	"math"
	"net"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// testNetwork is a network with two ports, which runs in virtual time.
type testNetwork struct {
	t    *testing.T
	net  *Network
	a, b *Port
}

// withNetwork runs f with a new testNetwork on which the given faults are imposed.
func withNetwork(t *testing.T, seed uint64, f func(w *testNetwork), faults ...Fault) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &testNetwork{t: t, net: NewNetwork(seed)}
		w.a = w.net.Listen("a", netip.MustParseAddrPort("10.0.0.1:7411"))
		w.b = w.net.Listen("b", netip.MustParseAddrPort("10.0.0.2:7411"))
		for _, x := range faults {
			w.net.Impose(x, Scope{})
		}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error)
		go func() { done <- w.net.Run(ctx) }()
		f(w)
		cancel()
		<-done
	})
}

// arrival is the number that a packet carries, and the time when the packet arrived.
type arrival struct {
	number int
	at     time.Duration
}

// send sends n numbered packets of size bytes from a to b. It returns those that arrive within a second after the last.
func (w *testNetwork) send(n, size int, interval time.Duration) (arrived []arrival) {
	w.t.Helper()
	done := make(chan struct{})
	_ = w.b.SetReadDeadline(time.Now().Add(time.Duration(n)*interval + time.Second))
	go func() {
		defer close(done)
		buf := make([]byte, 2000)
		for {
			got, _, err := w.b.ReadFrom(buf)
			if err != nil {
				return
			}
			var number int
			fmt.Sscanf(string(buf[:min(got, 8)]), "%08d", &number)
			arrived = append(arrived, arrival{number, w.net.Now()})
		}
	}()
	for i := range n {
		packet := append(fmt.Appendf(nil, "%08d", i), make([]byte, size-8)...)
		if _, err := w.a.WriteTo(packet, w.b.LocalAddr()); err != nil {
			w.t.Error(err)
		}
		time.Sleep(interval)
	}
	<-done
	return arrived
}

// packetNumbers returns the numbers of the arrivals, in order.
func packetNumbers(arrived []arrival) (ns []int) {
	for _, a := range arrived {
		ns = append(ns, a.number)
	}
	return ns
}

func TestNetworkDelivers(t *testing.T) {
	withNetwork(t, 1, func(w *testNetwork) {
		arrived := w.send(100, 1000, time.Millisecond)
		if len(arrived) != 100 || !slices.IsSorted(packetNumbers(arrived)) {
			t.Fatalf("%d packets arrived, in order: %v", len(arrived), slices.IsSorted(packetNumbers(arrived)))
		}
		for i, a := range arrived {
			delay := a.at - time.Duration(i)*time.Millisecond
			if delay < 5*time.Millisecond || delay > 7*time.Millisecond+tickInterval {
				t.Fatalf("packet %d took %v, want 5 to 7 ms", i, delay)
			}
		}
	}, Delay{5 * time.Millisecond, 2 * time.Millisecond})
}

// Each fault affects the configured fraction of packets, within three standard deviations.
func TestFaultsAffectConfiguredFraction(t *testing.T) {
	const n = 4000
	slack := func(share float64) float64 { return 3 * math.Sqrt(share*(1-share)/n) }
	withNetwork(t, 1, func(w *testNetwork) {
		if lost := 1 - float64(len(w.send(n, 100, time.Millisecond)))/n; math.Abs(lost-0.05) > slack(0.05) {
			t.Errorf("%.3f lost, want 0.05", lost)
		}
	}, Loss{0.05})
	withNetwork(t, 1, func(w *testNetwork) {
		arrived := packetNumbers(w.send(n, 100, time.Millisecond))
		runs := 0
		for i := 1; i < len(arrived); i++ {
			if arrived[i] != arrived[i-1]+1 {
				runs++
			}
		}
		lost := float64(n - len(arrived))
		if share := lost / n; share < 0.05 || share > 0.2 {
			t.Errorf("bursts: %.3f lost, want about 0.1", share)
		}
		if mean := lost / float64(runs); mean < 12 || mean > 32 {
			t.Errorf("bursts of %.1f in the mean, want about 20", mean)
		}
	}, NewBurst(0.1, 20))
	withNetwork(t, 1, func(w *testNetwork) {
		arrived := packetNumbers(w.send(n, 100, time.Millisecond))
		if twice := float64(len(arrived)-n) / n; math.Abs(twice-0.2) > slack(0.2) {
			t.Errorf("%.3f twice, want 0.2", twice)
		}
	}, Duplicate{0.2})
	withNetwork(t, 1, func(w *testNetwork) {
		arrived := packetNumbers(w.send(n, 100, time.Millisecond))
		overtaken := 0
		for i := 1; i < len(arrived); i++ {
			if arrived[i] < arrived[i-1] {
				overtaken++
			}
		}
		if len(arrived) != n || overtaken < n/10 || overtaken > n/4 {
			t.Errorf("%d arrived, %d of them after later ones, want up to a quarter", len(arrived), overtaken)
		}
	}, Delay{time.Millisecond, 0}, Reorder{0.25, 10 * time.Millisecond})
}

func TestBandwidthLimitQueuesAndDrops(t *testing.T) {
	// 100 packets of 1 KiB a second need 100 KiB a second.
	withNetwork(t, 1, func(w *testNetwork) {
		if arrived := w.send(100, 1024-headerBytes, 10*time.Millisecond); len(arrived) != 100 {
			t.Errorf("%d of 100 packets arrived", len(arrived))
		}
	}, NewBandwidth(100<<10, 10<<10))
	// Of 100 packets sent in a burst, those that fit in the queue arrive, one every 10 ms.
	withNetwork(t, 1, func(w *testNetwork) {
		arrived := w.send(100, 1024-headerBytes, 0)
		if len(arrived) != 10 {
			t.Fatalf("%d packets of a burst arrived, want the 10 of the queue", len(arrived))
		}
		if took := arrived[9].at; took != 100*time.Millisecond {
			t.Errorf("the burst took %v, want 100 ms", took)
		}
	}, NewBandwidth(100<<10, 10<<10))
}

func TestMTU(t *testing.T) {
	withNetwork(t, 1, func(w *testNetwork) {
		if arrived := w.send(1, 1280, 0); len(arrived) != 1 {
			t.Error("a packet of 1308 bytes did not arrive")
		}
		if arrived := w.send(1, 1281, 0); len(arrived) != 0 {
			t.Error("a packet of 1309 bytes arrived")
		}
	}, MTU{1308})
}

func TestCutsAndPartitions(t *testing.T) {
	withNetwork(t, 1, func(w *testNetwork) {
		for _, c := range []struct {
			name string
			f    Fault
			s    Scope
			want int
		}{
			{"this way", Cut{}, Scope{From: []string{"a"}, To: []string{"b"}}, 0},
			{"other way", Cut{}, Scope{From: []string{"b"}, To: []string{"a"}}, 1},
			{"both ways", Cut{}, Scope{From: []string{"b"}, To: []string{"a"}, Both: true}, 0},
			{"to nobody", Cut{}, Scope{From: []string{"a"}, To: []string{}}, 1},
			{"apart", NewPartition([][]string{{"a"}, {"b"}}), Scope{}, 0},
			{"together", NewPartition([][]string{{"a", "b"}, {"c"}}), Scope{}, 1},
			{"one in none", NewPartition([][]string{{"a"}, {"c"}}), Scope{}, 1},
		} {
			lift := w.net.Impose(c.f, c.s)
			if arrived := w.send(1, 100, 0); len(arrived) != c.want {
				t.Errorf("%s: %d packets arrived, want %d", c.name, len(arrived), c.want)
			}
			lift()
			if arrived := w.send(1, 100, 0); len(arrived) != 1 {
				t.Errorf("%s: nothing arrived after it was lifted", c.name)
			}
		}
	})
}

// A frozen node receives and sends nothing. After Thaw it gets the packets that arrived meanwhile, and sends its own.
func TestFreeze(t *testing.T) {
	withNetwork(t, 1, func(w *testNetwork) {
		w.b.Freeze()
		if arrived := w.send(3, 100, 0); len(arrived) != 0 {
			t.Errorf("%d packets were read by a frozen node", len(arrived))
		}
		w.b.Thaw()
		if arrived := w.send(1, 100, 0); len(arrived) != 4 {
			t.Errorf("%d packets were read after that, want 4", len(arrived))
		}
		w.a.Freeze()
		if arrived := w.send(2, 100, 0); len(arrived) != 0 {
			t.Errorf("%d packets of a frozen node arrived", len(arrived))
		}
		w.a.Thaw()
		if arrived := w.send(1, 100, 0); len(arrived) != 3 {
			t.Errorf("%d packets arrived after that, want 3", len(arrived))
		}
	})
}

// A crashed port gets no packets, not even those in transit. A new port can bind its address.
func TestCrashAndRestart(t *testing.T) {
	withNetwork(t, 1, func(w *testNetwork) {
		old := w.b
		old.Crash()
		if arrived := w.send(2, 100, 0); len(arrived) != 0 {
			t.Errorf("%d packets arrived to a crashed port", len(arrived))
		}
		w.b = w.net.Listen("b", old.addrPort)
		if arrived := w.send(2, 100, 0); len(arrived) != 2 {
			t.Errorf("%d packets arrived after the restart, want 2", len(arrived))
		}
		if _, err := old.WriteTo([]byte("old"), w.a.LocalAddr()); err != nil {
			t.Errorf("write to a crashed port: %v", err)
		}
		if err := old.Close(); err != nil {
			t.Error(err)
		}
		if _, err := old.WriteTo([]byte("old"), w.a.LocalAddr()); err != net.ErrClosed {
			t.Errorf("write after close: %v", err)
		}
		if _, _, err := old.ReadFrom(make([]byte, 10)); err != net.ErrClosed {
			t.Errorf("read after close: %v", err)
		}
	}, Delay{time.Millisecond, 0})
}

// What happens to a packet depends on the seed, the pair of ports and the packet's number, but not on other traffic.
func TestPacketDecisionsDependOnlyOnSeedAndPath(t *testing.T) {
	deliveries := func(seed uint64, others bool) (arrived []int) {
		withNetwork(t, seed, func(w *testNetwork) {
			if others {
				c := w.net.Listen("c", netip.MustParseAddrPort("10.0.0.3:7411"))
				for range 57 {
					_, _ = c.WriteTo(make([]byte, 100), w.a.LocalAddr())
					_, _ = w.b.WriteTo(make([]byte, 100), c.LocalAddr())
				}
			}
			arrived = packetNumbers(w.send(300, 100, time.Millisecond))
		}, Loss{0.3}, Reorder{0.2, 5 * time.Millisecond})
		return arrived
	}
	if a, b := deliveries(1, false), deliveries(1, true); !slices.Equal(a, b) {
		t.Error("packets of other pairs changed the fate")
	}
	if a, b := deliveries(1, false), deliveries(2, false); slices.Equal(a, b) {
		t.Error("another seed gave the same fates")
	}
}

// A port may be closed while another sends to it and a goroutine reads from it.
func TestCloseWhileSending(t *testing.T) {
	for range 50 {
		withNetwork(t, 1, func(w *testNetwork) {
			stopped := make(chan struct{}, 2)
			go func() {
				for i := range 100 {
					_, _ = w.a.WriteTo(fmt.Appendf(nil, "%d", i), w.b.LocalAddr())
				}
				stopped <- struct{}{}
			}()
			go func() {
				for {
					if _, _, err := w.b.ReadFrom(make([]byte, 100)); err != nil {
						stopped <- struct{}{}
						return
					}
				}
			}()
			_ = w.b.Close()
			<-stopped
			<-stopped
		})
	}
}
