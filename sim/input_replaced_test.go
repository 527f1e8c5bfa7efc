package sim

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/consensus/state"
	"weir/internal/connector/file/read"
	"weir/internal/connector/file/write"
	"weir/internal/connector/text"
	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
	"weir/stream"
)

// heldAckSink is a file sink that writes records, but acks none until release is closed.
type heldAckSink struct {
	fileSink
	release chan struct{}
}

func (s heldAckSink) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	if err := s.fileSink.Write(ctx, rs, seen); err != nil {
		return err
	}
	select {
	case <-s.release:
	case <-ctx.Done():
	}
	return nil
}

// csvLines returns a header and n lines. Every second line is the same for all variants, and the others contain
// variant.
func csvLines(variant string, n int) (lines []string) {
	lines = append(lines, "id,what")
	for i := range n {
		if i%2 == 0 {
			lines = append(lines, fmt.Sprintf("%d,same", i))
		} else {
			lines = append(lines, fmt.Sprintf("%d,%s", i, variant))
		}
	}
	return lines
}

// All nodes die before the first checkpoint, when the sink has already written some lines. The input file is then
// replaced. If it is a different file, all its lines must arrive, even if it starts with the same line. If it is the
// same file, only the missing lines may arrive.
func TestFileReplacedBeforeTheFirstCheckpoint(t *testing.T) {
	tier.In(t, tier.E2E)
	old := csvLines("old", 20000)
	for _, tt := range []struct {
		name        string
		leaderless  bool // most lines are acked, but no leader has recorded that in the Raft log
		next        []string
		isDifferent bool
	}{
		{"the same", false, old, false},
		{"it grew", false, append(slices.Clone(old), "more", "andmore"), false},
		{"another", false, csvLines("new", 20000), true},
		{"a shorter one", false, csvLines("new", 50), true},
		{"the same, no leader", true, old, false},
		{"it grew, no leader", true, append(slices.Clone(old), "more", "andmore"), false},
		{"another, no leader", true, csvLines("new", 20000), true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			withCluster(t, "tap -> sink", func(tc *testCluster) {
				tc.dataRoot = t.TempDir()
				in, out := filepath.Join(tc.dataRoot, "in.csv"), filepath.Join(tc.dataRoot, "out.csv")
				put := func(lines []string) {
					if err := os.WriteFile(in, []byte(strings.Join(lines, "\n")+"\n"), 0o600); err != nil {
						t.Fatal(err)
					}
				}
				written := func() []string {
					b, _ := os.ReadFile(out) // it may not exist yet
					return strings.Fields(string(b))
				}
				start := func() heldAckSink {
					s, err := write.OpenFile(write.FileConfig{Path: out})
					if err != nil {
						t.Fatal(err)
					}
					file, err := read.NewFileTap(in, text.Config{})
					if err != nil {
						t.Fatal(err)
					}
					m := heldAckSink{s.(fileSink), make(chan struct{})}
					tc.start("s1", node.Role{Name: "sink", Sink: m})
					tc.start("t1", node.Role{Name: "tap", Tap: file})
					return m
				}
				others := []string{"n1"}
				if tt.leaderless {
					others = []string{"n1", "n2", "n3"}
				}
				for _, id := range others {
					tc.start(id)
				}
				put(old)
				m := start()
				tc.waitFor("n1", "a line", func(api.Status) bool { return len(written()) > 0 })
				if tt.leaderless {
					for _, id := range others {
						tc.kill(id)
					}
					time.Sleep(time.Second)
					close(m.release)
					time.Sleep(time.Second)
				}
				tc.kill("t1")
				tc.kill("s1")
				before := written()
				put(tt.next)
				if tt.leaderless {
					for _, id := range others {
						tc.start(id)
					}
				}
				close(start().release)
				tc.waitFor("n1", "finished", isFinished)
				want := tt.next
				if !tt.isDifferent {
					want = tt.next[len(before):]
				}
				arrived := written()[len(before):]
				if !slices.Equal(slices.Sorted(slices.Values(arrived)), slices.Sorted(slices.Values(want))) {
					t.Errorf("%d lines arrived after %d, want %d others", len(arrived), len(before), len(want))
				}
			})
		})
	}
}

// resetOnceTap is a tap whose first reader reports that the input has been replaced.
type resetOnceTap struct {
	stream.Tap
	stream.Reader
}

func (t *resetOnceTap) Open(ctx context.Context, partition string, at stream.Position) (stream.Reader, error) {
	r, err := t.Tap.Open(ctx, partition, at)
	if t.Reader != nil {
		return r, err
	}
	t.Reader = r
	return t, err
}

func (*resetOnceTap) Next(context.Context) (stream.Out, stream.Position, error) {
	return stream.Out{}, nil, stream.ErrReset
}

// The Raft log commits a different new generation than the tap has proposed, as if an earlier incarnation of its node
// had proposed first. The tap must read under the committed generation.
func TestTapAdoptsCompetingReset(t *testing.T) {
	withCluster(t, "tap -> sink", func(tc *testCluster) {
		tc.dataRoot = t.TempDir()
		tc.wraps.Propose = func(ctx context.Context, c state.Command, next func(context.Context, state.Command) error) error {
			if c.Gen != 0 {
				c.Gen++
				time.Sleep(time.Second)
			}
			return next(ctx, c)
		}
		sink, role := newCountingSink(), onePartition(100).tap("n1")
		role.Tap = &resetOnceTap{Tap: role.Tap}
		tc.start("n1", role, node.Role{Name: "sink", Sink: sink})
		tc.waitFor("n1", "the end", isFinished)
		sink.checkAllArrived(t, 100, false)
	})
}
