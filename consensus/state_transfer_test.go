package consensus

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"weir/consensus/internal/logstore"
	"weir/consensus/internal/wire"
	"weir/consensus/state"
	"weir/internal/tier"
	"weir/topology"
)

// enqueueMiB returns commands that add slightly more than mib MiB to the job backlog of jobsPipeline.
func enqueueMiB(prefix string, mib int) (cmds []state.Command) {
	doc := bytes.Repeat([]byte("1"), state.JobBytesMax)
	for i := range 2 * mib {
		jobs := make([]state.Job, 8)
		for j := range jobs {
			jobs[j] = state.Job{ID: fmt.Sprint(prefix, i, "-", j), Doc: doc, AcceptedMS: 1}
		}
		cmds = append(cmds, state.Enqueue("p", jobs...))
	}
	return cmds
}

// startWithBacklog starts a single-node cluster with a job backlog of slightly more than mib MiB.
func (f *testNetwork) startWithBacklog(mib int) *testMember {
	m := f.startCluster(1, 1)[0]
	mustPropose(f.t, m, state.Create(jobsPipeline()))
	mustPropose(f.t, m, enqueueMiB("a", mib)...)
	return m
}

// compactAll compacts a voter's log down to a snapshot and one entry.
func compactAll(t *testing.T, m *testMember) {
	t.Helper()
	v := m.currentVoter()
	if err := errors.Join(v.Snapshot(), m.store.DeleteRange(0, v.AppliedIndex()-1)); err != nil {
		t.Fatal(err)
	}
}

func backlogFiles(store string) []string {
	files, _ := filepath.Glob(store + ".backlog-*")
	return files
}

// A single cluster exercises every path by which a State is stored or sent, because the backlog is slow to build.
func TestBacklogLargerThanAFrame(t *testing.T) {
	tier.Slow(t)
	var backup []byte
	var size int64
	whole := func(s *state.State) bool { return s.BacklogBytes() == size }
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		net.addStores(4)
		lead := net.startWithBacklog(wire.MaxFrameBytes >> 20)
		if size = lead.State().BacklogBytes(); size <= wire.MaxFrameBytes {
			t.Fatalf("the backlog has only %d bytes", size)
		}
		compactAll(t, lead)
		ms := []*testMember{lead, net.start(2), net.start(3), net.start(4)}
		mustPropose(t, lead, state.Admit(testNode(2), testNode(3), testNode(4)))
		awaitState(t, ms[3], 5*time.Second, "watching", whole)
		for _, m := range ms[1:3] {
			awaitState(t, m, 5*time.Second, "watching", whole)
			watched := m.State().Pipelines[0].Jobs.Backlog
			awaitState(t, lead, 5*time.Second, "with another voter", func(s *state.State) bool {
				lags, err := lead.AddVoters(lead.ctx, []topology.NodeID{m.node.ID}, s.ConfigIndex)
				if lags != "" {
					t.Fatal(err)
				}
				return err == nil
			})
			if m.State().Pipelines[0].Jobs.Backlog != watched {
				t.Error("a new voter holds the backlog twice")
			}
		}

		divergeState(t, ms[3], func(s *state.State) { s.Pipelines = nil })
		awaitState(t, ms[3], time.Minute, "healed", matchesStateOf(lead))

		var stale bool
		var err error
		if backup, stale, err = ms[3].Backup(ms[3].ctx); stale || err != nil {
			t.Fatalf("backup: stale %v, %v", stale, err)
		}

		time.Sleep(5 * time.Second) // Let all nodes save their States.
		net.crash(ms...)
		for i := range ms {
			if ms[i] = net.restart(i + 1); !whole(ms[i].State()) {
				t.Errorf("node %d starts without the backlog", i+1)
			}
		}
		if !whole(awaitLeader(t, 5*time.Second, ms...).State()) {
			t.Error("the restart has lost jobs")
		}

		net.crash(ms[:2]...)
		awaitState(t, ms[3], time.Minute, "without a quorum", func(*state.State) bool { return !ms[3].Quorum() })
		newest, err := ms[3].NewestOf(ms[3].ctx, "n3")
		if err == nil {
			err = ms[3].Recover(ms[3].ctx, newest)
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range []*testMember{ms[2], net.restart(1), net.restart(2)} {
			awaitState(t, m, time.Minute, "recovered", func(s *state.State) bool { return s.Began > 0 && whole(s) })
		}
	})
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		net.addStores(1)
		if err := os.WriteFile(net.stores["n1"]+StagedSuffix, backup, 0o600); err != nil {
			t.Fatal(err)
		}
		awaitState(t, net.start(1), 5*time.Second, "restored", whole)
	})
}

func TestBacklogFileLifecycle(t *testing.T) {
	var first, second *state.State
	withTestNetwork(t, func(t *testing.T, net *testNetwork) {
		m := net.startWithBacklog(1)
		first = m.State()
		mustPropose(t, m, enqueueMiB("b", 1)[0])
		second = m.State()
	})
	path := filepath.Join(t.TempDir(), "log")
	s := openTestStore(t, path, nil).file
	defer s.Close()
	wantFiles := func(after string, err error, want int) {
		t.Helper()
		if files := backlogFiles(path); err != nil || len(files) != want {
			t.Fatalf("after %s there are %v, want %d files (%v)", after, files, want, err)
		}
	}
	wantFiles("a save", s.SaveState(first), 1)
	wantFiles("a snapshot of the same jobs", s.SaveSnapshot(&logstore.Snapshot{Meta: raft.SnapshotMeta{Index: first.Index}, State: first}), 1)
	wantFiles("a save of others", s.SaveState(second), 2)
	wantFiles("the end of the vote", s.DeleteRaftState(), 1)
	wantFiles("a crash during a write", os.WriteFile(path+".backlog-0.new", nil, 0o600), 2)
	loaded, err := s.LoadState()
	wantFiles("a start", err, 1)
	if state.JobsHash(loaded) != state.JobsHash(second) {
		t.Error("the node starts with other jobs")
	}

	file := backlogFiles(path)[0]
	content, _ := os.ReadFile(file)
	flipped := slices.Clone(content)
	flipped[len(flipped)/2] ^= 1
	for name, damaged := range map[string][]byte{"empty": nil, "short": content[:len(content)-1], "long": append(content, 0), "flipped": flipped} {
		wantFiles(name, os.WriteFile(file, damaged, 0o600), 1)
		if _, err := s.LoadState(); !errors.Is(err, ErrDamaged) {
			t.Errorf("%s file: %v, want damage", name, err)
		}
	}
	wantFiles("a save without jobs", s.SaveState(&state.State{Version: state.VersionNow}), 0)
}

// An observer takes longer than any fixed timeout to read a State, while more entries are committed than the entry
// history normally retains.
func TestSlowObserverReceivesStateOnce(t *testing.T) {
	withTestNetwork(t, func(t *testing.T, cluster *testNetwork) {
		lead := cluster.startWithBacklog(2)
		ours, theirs := net.Pipe()
		defer ours.Close()
		cluster.handlers.Go(func() { lead.HandleWatch(lead.ctx, "n2", theirs) })
		var f watchFrame
		if err := errors.Join(wire.WriteFrame(ours, newWatchRequest(new(state.State))), wire.ReadFrame(ours, wire.MaxFrameBytes, &f)); err != nil {
			t.Fatal(err)
		}
		const entries = maxHistoryEntries + 200
		for range entries {
			mustPropose(t, lead, state.Admit(testNode(1)))
		}
		slowly := func() error { time.Sleep(wire.StallTimeout / 10); return nil }
		if _, err := lead.receiveState(wire.TransferConn{Conn: ours, CheckAbort: slowly}, f.StateBytes); err != nil {
			t.Fatal(err)
		}
		for got := 0; got < entries; got += len(f.Entries) {
			f = watchFrame{}
			if err := wire.ReadFrame(ours, wire.MaxFrameBytes, &f); err != nil || len(f.Entries) == 0 {
				t.Fatalf("after %d entries comes a State of %d bytes (%v)", got, f.StateBytes, err)
			}
		}
	})
}
