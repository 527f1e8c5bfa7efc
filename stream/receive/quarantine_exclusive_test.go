package receive

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/send"
	"weir/stream/wire"
	"weir/topology"
)

// Two senders have one record each, and only one of these crashes the role's only node. Each is its sender's only suspect in
// every crash, whichever starts first.
func TestPoisonRecordOfOtherSenderSparesGoodRecord(t *testing.T) {
	for _, attempts := range []int{1, 2, 3} {
		for _, senders := range [][]string{{"good", "fatal"}, {"fatal", "good"}, {"fatal", "good", "fatal too"}} {
			synctest.Test(t, func(t *testing.T) {
				got := deadLettersOfCrashingNode(t, attempts, senders)
				want := slices.DeleteFunc(slices.Clone(senders), func(body string) bool { return body == "good" })
				if slices.Sort(got); !slices.Equal(got, want) {
					t.Errorf("senders %q, %d attempts: dead letters %q, want %q", senders, attempts, got, want)
				}
			})
		}
	}
}

// deadLettersOfCrashingNode sends one record from each of the named roles to a node that restarts after each crash. Only the
// record of the role "good" is harmless. It returns the roles whose records became dead letters.
func deadLettersOfCrashingNode(t *testing.T, attempts int, senders []string) (roles []string) {
	r, budget := newTestRig(t), datapath.NewBudget(0)
	defer r.stop()
	var taps []*send.Outlet
	for _, role := range senders {
		taps = append(taps, r.outlet(role, budget, "", "map"))
		r.source(taps[len(taps)-1], budget, &numberedReader{n: 1})
	}
	var deadLetters deadLetterStore
	for range len(senders) * (attempts + 2) {
		ctx, stop := context.WithCancel(r.ctx)
		crashed := make(chan struct{}, len(senders))
		handler := stream.Each(func(ctx context.Context, rec stream.Record, _ stream.Emitter) error {
			if rec.From == "good" {
				time.Sleep(time.Second) // virtual time: the good call outlasts the fatal one
				return ctx.Err()
			}
			time.Sleep(100 * time.Millisecond) // virtual time: all senders connect before the crash
			crashed <- struct{}{}
			<-ctx.Done()
			return ctx.Err()
		})
		in := NewInlet(InletConfig{Role: "map", Handler: handler, Budget: budget, Attempts: attempts, Dead: deadLetters.Dead})
		r.group.Go(func() { _ = in.Run(ctx) })
		var links []*testLink
		for i, role := range senders {
			links = append(links, r.linkFrom(topology.NodeID(role), taps[i], role, "map", in, "n9"))
			time.Sleep(10 * time.Millisecond) // virtual time: fixes the order of arrival
		}
		select {
		case <-crashed:
		case <-time.After(time.Minute):
		}
		for _, l := range links {
			l.sever()
			<-l.drained
		}
		stop()
	}
	for i, tap := range taps {
		if st := tap.Stats()[0]; st.Acked != 1 {
			t.Errorf("sender %q has %d acks, want 1", senders[i], st.Acked)
		}
	}
	for _, l := range deadLetters.stored {
		roles = append(roles, l.Record.From)
	}
	return roles
}

// An exclusive run waits for earlier calls without being reported as taken. Later records wait until its sender knows the
// result, or can no longer learn it.
func TestExclusiveRunSharesNodeWithNoRecord(t *testing.T) {
	for name, end := range map[string]func(*scriptedSender){
		"confirmed": func(s *scriptedSender) { s.sendFrame(wire.Trial{Over: true}.Append(nil)) },
		"closed":    (*scriptedSender).close,
		"silent":    func(*scriptedSender) { time.Sleep(takenAckTimeout); synctest.Wait() }, // virtual time: the timeout expires
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r, h, release := newTestRig(t), &recordingHandler{t: t}, make(chan struct{})
				in := r.inlet(InletConfig{Role: "map", Handler: handlerFunc(func(ctx context.Context, b *stream.Batch) error {
					defer hang(ctx, release)
					return h.Handle(ctx, b)
				})})
				one, two := newScriptedSender(t, r, in, "n1", 1), newScriptedSender(t, r, in, "n2", 1)
				two.sendRecords("a")
				one.sendFrame(wire.Trial{}.Append(nil))
				one.sendRecords("B")
				two.sendRecords("c")
				time.Sleep(time.Second) // virtual time: any allowed call would start
				synctest.Wait()
				if h.want("an earlier call is running", "a"); one.ack.Taken != 0 {
					t.Errorf("%d records are reported as taken, want none", one.ack.Taken)
				}
				close(release)
				synctest.Wait()
				one.sendTakenAck(1)
				h.want("the sender may not know of the start", "a")
				one.sendFrame(wire.Trial{}.Append(nil))
				time.Sleep(time.Second) // virtual time: less than takenAckTimeout
				h.want("the sender may not know the result", "a B")
				end(one)
				h.want("the run has ended", "a B c")
				r.stop()
			})
		})
	}
}

// The sender confirms the end of an exclusive run, so the records that follow it do not wait for a timeout.
func TestExclusiveRunIsConfirmedAfterUnreadBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, budget := newTestRig(t), datapath.NewBudget(0)
		defer r.stop()
		tap := r.outlet("tap", budget, "", "map")
		// Each call takes virtual time, so that unread batches accumulate.
		slow := stream.Each(func(context.Context, stream.Record, stream.Emitter) error { time.Sleep(time.Millisecond); return nil })
		in := r.inlet(InletConfig{Role: "map", Handler: slow, Budget: budget})
		r.link(tap, "tap", "map", in, "n1")
		synctest.Wait()
		for _, receiver := range in.links { // as if the sender had requested an exclusive run
			if err := receiver.suspects.handleTrialFrame(wire.Trial{Seq: 500}.Append(nil)[wire.HeaderBytes:]); err != nil {
				t.Fatal(err)
			}
		}
		start := time.Now()
		_, done := r.source(tap, budget, &numberedReader{n: 1000})
		if err := <-done; err != nil || time.Since(start) >= takenAckTimeout {
			t.Errorf("got error %v after %v of virtual time, want none within %v", err, time.Since(start), takenAckTimeout)
		}
	})
}
