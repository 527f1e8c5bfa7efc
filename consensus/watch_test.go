package consensus

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"

	"weir/consensus/internal/raftnode"
	"weir/consensus/internal/wire"
	"weir/consensus/state"
	"weir/internal/tier"
	"weir/topology"
)

// Checkpoints signal no change, and observers do not receive them. The next holder of a claim still gets the
// checkpoint.
func TestCheckpointsDoNotNotify(t *testing.T) {
	tier.Slow(t)
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		ms := net.startCluster(5, 3)
		ctx, voter, watcher := ms[0].ctx, ms[1], ms[4]
		for _, c := range []state.Command{state.Apply(tapAndSink, 0), state.Claims("p", state.Claim{Role: "a", Partition: "x", Holder: "n9", Gen: 7})} {
			if err := watcher.Propose(ctx, c); err != nil {
				t.Fatal(err)
			}
		}
		held := func(by topology.NodeID) func(*state.State) bool {
			return func(s *state.State) bool {
				p, _ := s.Pipeline("p")
				c, _ := p.Claim("a", "x")
				return c.Holder == by
			}
		}
		at := func(m *testMember) state.Claim { return m.State().Pipelines[0].Claims[0] }
		awaitState(t, watcher, time.Second, "told of the claim", held("n9"))
		awaitState(t, voter, time.Second, "told of the claim", held("n9"))
		number := at(watcher).Number

		changed, watched := voter.Changed(), watcher.State().Index
		for next := range uint64(2000) { // more than the entry history retains
			if err := watcher.Propose(ctx, state.Checkpoints(testCheckpoint(number, 7, next+1, "there"))); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(time.Second)
		synctest.Wait()
		select {
		case <-changed:
			t.Error("a checkpoint closed Changed")
		default:
		}
		if c := at(voter); c.Next != 2000 || string(c.Position) != "there" {
			t.Errorf("a voter has the checkpoint %d %q, want 2000 there", c.Next, c.Position)
		}
		if s := watcher.State(); s.Index != watched || at(watcher).Next != 0 {
			t.Errorf("a watcher got checkpoints: index %d, then %d, next %d", watched, s.Index, at(watcher).Next)
		}

		if err := watcher.Propose(ctx, state.Claims("p", state.Claim{Role: "a", Partition: "x", Number: number, Holder: "n5"})); err != nil {
			t.Fatal(err)
		}
		awaitState(t, watcher, time.Second, "told of the next claim", held("n5"))
		if c := at(watcher); c.Next != 2000 || string(c.Position) != "there" || c.PreviousNumber != number {
			t.Errorf("the watcher got %+v, want it with the checkpoint", c)
		}
		done := testCheckpoint(at(watcher).Number, 7, 0, "")
		done.Done = true
		if err := watcher.Propose(ctx, state.Checkpoints(done)); err != nil {
			t.Fatal(err)
		}
		awaitState(t, watcher, time.Second, "told of the end", func(s *state.State) bool { return s.Pipelines[0].Claims[0].Done })
	})
}

func TestNewClusterHasBaselineFeatureVersion(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		for _, m := range net.startCluster(2, 1) {
			s := m.State()
			if s.FeatureVersion != state.BaselineFeatureVersion {
				t.Errorf("%s has rules %d", m.node.ID, s.FeatureVersion)
			}
		}
	})
}

// A node that replayed all past States could start a role with settings that the pipeline no longer has.
func TestNewObserverReceivesCurrentState(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		m := net.startCluster(1, 1)[0]
		if f := m.nextWatchFrame(watchRequest{Version: watchVersion}, 0); f.State == nil || len(f.Entries) > 0 {
			t.Errorf("it gets %d entries, and the State %v", len(f.Entries), f.State)
		}
	})
}

// scriptedPeer sends a heartbeat for each of its indexes, and then closes the stream.
type scriptedPeer struct {
	logID   uint64
	indexes []uint64
}

func (p scriptedPeer) Open(context.Context, topology.NodeID, string, Stream) (net.Conn, error) {
	ours, theirs := net.Pipe()
	go func() {
		defer theirs.Close()
		err := wire.ReadFrame(theirs, maxWatchRequestBytes, new(watchRequest))
		for i := 0; err == nil && i < len(p.indexes); i++ {
			err = wire.WriteFrame(theirs, watchFrame{LogID: p.logID, Index: p.indexes[i]})
			time.Sleep(watchHeartbeatInterval) // virtual time
		}
	}()
	return ours, nil
}

func TestObserverWaitsBrieflyForLaggingPeer(t *testing.T) {
	for _, tc := range []struct {
		indexes []uint64 // The observer has applied 9.
		want    error
	}{
		{[]uint64{8, 8, 8, 9, 8, 8, 8, 9}, io.EOF},
		{[]uint64{8, 8, 8, 8, 8, 8, 8, 9}, errPeerLagging},
	} {
		synctest.Test(t, func(t *testing.T) {
			peer := scriptedPeer{logID: 1, indexes: tc.indexes}
			c, err := New(Config{ID: "observer", Net: peer, Seeds: []string{"voter:7411"}, Log: slog.New(slog.DiscardHandler)})
			if err != nil {
				t.Fatal(err)
			}
			if err := c.applyFrame(&watchFrame{LogID: 1, Index: 9, State: &state.State{LogID: 1, Index: 9}}, time.Now()); err != nil {
				t.Fatal(err)
			}
			if err := c.runWatch(t.Context(), watchTarget{id: "voter"}); !errors.Is(err, tc.want) {
				t.Errorf("the watch of a peer at %v ended with %v, want %v", tc.indexes, err, tc.want)
			}
			time.Sleep(time.Second) // lets the peer notice the end
		})
	}
}

func TestEntryHistory(t *testing.T) {
	tier.In(t, tier.Default, tier.Soak)
	rapid.Check(t, func(rt *rapid.T) {
		var h entryHistory
		var all []uint64
		index := uint64(rapid.IntRange(0, 5).Draw(rt, "start"))
		start := index
		h.reset(index)
		for range rapid.IntRange(0, 2*maxHistoryEntries).Draw(rt, "entries") {
			index += uint64(rapid.IntRange(1, 3).Draw(rt, "gap"))
			h.add(&state.Entry{Index: index})
			all = append(all, index)
		}
		at := uint64(rapid.IntRange(0, int(index)).Draw(rt, "at"))
		got, ok := h.entriesAfter(at)
		if oldest := max(0, len(all)-maxHistoryEntries); oldest > 0 && ok != (at >= all[oldest-1]) || oldest == 0 && ok != (at >= start) {
			rt.Fatalf("after %d of %d..%d: %v", at, start, index, ok)
		}
		if !ok {
			return
		}
		want := slices.DeleteFunc(slices.Clone(all), func(i uint64) bool { return i <= at })
		if len(got) != len(want) || len(got) > 0 && got[0].Index != want[0] {
			rt.Fatalf("after %d: %d entries, want %d", at, len(got), len(want))
		}
	})
	var h entryHistory
	for i := range uint64(10) {
		h.add(&state.Entry{Index: i + 1, Command: make([]byte, state.EntryBytesMax)})
	}
	if h.bytes > maxHistoryBytes || len(h.entries) != maxHistoryBytes/state.EntryBytesMax || h.baseIndex != 6 {
		t.Errorf("%d bytes in %d entries after %d", h.bytes, len(h.entries), h.baseIndex)
	}
}

func TestReadFrame(t *testing.T) {
	var good bytes.Buffer
	if err := wire.WriteFrame(&good, proposeRequest{Command: json.RawMessage(`{"a":1}`)}); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name, in, want string
	}{
		{"good", good.String(), ""},
		{"nothing", "", "EOF"},
		{"cut head", "\x00\x00", "unexpected EOF"},
		{"cut body", good.String()[:10], "unexpected EOF"},
		{"too long", "\xff\xff\xff\xff", "announces 4294967295 bytes; the limit is 100"},
		{"no JSON", "\x00\x00\x00\x01{", "decode *consensus.proposeRequest"},
	} {
		err := wire.ReadFrame(strings.NewReader(tt.in), 100, new(proposeRequest))
		if got := fmt.Sprint(err); err == nil && tt.want != "" || err != nil && (tt.want == "" || !strings.Contains(got, tt.want)) {
			t.Errorf("%s: %v, want %q", tt.name, err, tt.want)
		}
	}
	if err := wire.WriteFrame(io.Discard, strings.Repeat("x", wire.MaxFrameBytes)); err == nil {
		t.Error("a frame of more than the most is written")
	}
}

func FuzzReadFrame(f *testing.F) {
	f.Add([]byte("\x00\x00\x00\x02{}"))
	f.Add([]byte(`....{"append":{"Entries":[null]}}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		var in raftnode.Request
		if wire.ReadFrame(bytes.NewReader(b), 1<<16, &in) == nil {
			_ = in.Check("")
		}
		var w watchFrame
		if wire.ReadFrame(bytes.NewReader(b), 1<<16, &w) == nil {
			for _, e := range w.Entries {
				if e != nil {
					_, _, _ = state.Next(new(state.State), e)
				}
			}
		}
	})
}
