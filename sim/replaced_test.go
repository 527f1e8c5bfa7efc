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

	"weir/consensus"
	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
	"weir/node/sink"
	"weir/node/tap"
	"weir/stream"
)

// mute is the sink of a file. It acks nothing before heard is closed.
type mute struct {
	fileSink
	heard chan struct{}
}

func (s mute) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	if err := s.fileSink.Write(ctx, rs, seen); err != nil {
		return err
	}
	select {
	case <-s.heard:
	case <-ctx.Done():
	}
	return nil
}

// table returns a header and n lines. Every second line is the same in all tables; the others contain other.
func table(other string, n int) (lines []string) {
	lines = append(lines, "id,what")
	for i := range n {
		if i%2 == 0 {
			lines = append(lines, fmt.Sprintf("%d,same", i))
		} else {
			lines = append(lines, fmt.Sprintf("%d,%s", i, other))
		}
	}
	return lines
}

// All nodes die before the first checkpoint, and the sink has lines on its disk. Meanwhile the input file is replaced. All
// lines of another file must arrive, also if it begins with the same line. Of the same file only the missing lines must.
func TestFileReplacedBeforeTheFirstCheckpoint(t *testing.T) {
	tier.In(t, tier.E2E)
	old := table("old", 20000)
	for _, tc := range []struct {
		name       string
		leaderless bool // most lines are acked, but no leader has put that into the log
		now        []string
		another    bool
	}{
		{"the same", false, old, false},
		{"it grew", false, append(slices.Clone(old), "more", "andmore"), false},
		{"another", false, table("new", 20000), true},
		{"a shorter one", false, table("new", 50), true},
		{"the same, no leader", true, old, false},
		{"it grew, no leader", true, append(slices.Clone(old), "more", "andmore"), false},
		{"another, no leader", true, table("new", 20000), true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			inLab(t, "tap -> sink", func(l *lab) {
				l.disks = t.TempDir()
				in, out := filepath.Join(l.disks, "in.csv"), filepath.Join(l.disks, "out.csv")
				put := func(lines []string) {
					if err := os.WriteFile(in, []byte(strings.Join(lines, "\n")+"\n"), 0o600); err != nil {
						t.Fatal(err)
					}
				}
				written := func() []string {
					b, _ := os.ReadFile(out) // it may not exist yet
					return strings.Fields(string(b))
				}
				start := func() mute {
					s, err := sink.OpenFile(sink.FileConfig{Path: out})
					if err != nil {
						t.Fatal(err)
					}
					file, err := tap.File(in, tap.Config{})
					if err != nil {
						t.Fatal(err)
					}
					m := mute{s.(fileSink), make(chan struct{})}
					l.start("s1", node.Role{Name: "sink", Sink: m})
					l.start("t1", node.Role{Name: "tap", Tap: file})
					return m
				}
				others := []string{"n1"}
				if tc.leaderless {
					others = []string{"n1", "n2", "n3"}
				}
				for _, id := range others {
					l.start(id)
				}
				put(old)
				m := start()
				l.until("n1", "a line", func(api.Status) bool { return len(written()) > 0 })
				if tc.leaderless {
					for _, id := range others {
						l.kill(id)
					}
					time.Sleep(time.Second)
					close(m.heard)
					time.Sleep(time.Second)
				}
				l.kill("t1")
				l.kill("s1")
				had := written()
				put(tc.now)
				if tc.leaderless {
					for _, id := range others {
						l.start(id)
					}
				}
				close(start().heard)
				l.until("n1", "finished", finished)
				want := tc.now
				if !tc.another {
					want = tc.now[len(had):]
				}
				came := written()[len(had):]
				if !slices.Equal(slices.Sorted(slices.Values(came)), slices.Sorted(slices.Values(want))) {
					t.Errorf("%d lines arrived after %d, want %d others", len(came), len(had), len(want))
				}
			})
		})
	}
}

// resetOnce is a tap whose input has begun anew when it is first read.
type resetOnce struct {
	stream.Tap
	stream.Reader
}

func (t *resetOnce) Open(ctx context.Context, partition string, at stream.Position) (stream.Reader, error) {
	r, err := t.Tap.Open(ctx, partition, at)
	if t.Reader != nil {
		return r, err
	}
	t.Reader = r
	return t, err
}

func (*resetOnce) Next(context.Context) (stream.Out, stream.Position, error) {
	return stream.Out{}, nil, stream.ErrReset
}

// The log has another new generation than the tap proposes, as if an earlier start of its node had been first. The tap reads that one.
func TestAnotherResetComesFirst(t *testing.T) {
	inLab(t, "tap -> sink", func(l *lab) {
		l.disks = t.TempDir()
		l.wraps.Propose = func(ctx context.Context, c consensus.Command, next func(context.Context, consensus.Command) error) error {
			if c.Gen != 0 {
				c.Gen++
				time.Sleep(time.Second)
			}
			return next(ctx, c)
		}
		sink, role := newArrivals(), onePartition(100).tap("n1")
		role.Tap = &resetOnce{Tap: role.Tap}
		l.start("n1", role, node.Role{Name: "sink", Sink: sink})
		l.until("n1", "the end", finished)
		sink.check(t, 100, false)
	})
}
