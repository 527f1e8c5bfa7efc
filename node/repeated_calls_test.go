package node

import (
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"weir/internal/base/wait"
	"weir/internal/responsecache"
	"weir/internal/tier"
	"weir/node/api"
	"weir/stream"
	"weir/topology"
)

// callTally counts the calls that were really made for each record body, across all nodes.
type callTally struct {
	mu    sync.Mutex
	calls map[string]int
}

func (c *callTally) add(body []byte) (calls int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.calls[string(body)]++
	return c.calls[string(body)]
}

func (c *callTally) repeated() (n uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, calls := range c.calls {
		n += uint64(calls - 1)
	}
	return n
}

// callCountingHandler reports its number of calls, like the handlers that run programs.
type callCountingHandler struct {
	stream.Handler
	mu   sync.Mutex
	made uint64
}

func (h *callCountingHandler) Calls() responsecache.Calls {
	h.mu.Lock()
	defer h.mu.Unlock()
	return responsecache.Calls{Made: h.made}
}

// newCallingRole returns a role whose calls take 100 ms and are counted in tally. If firstErr is not nil, the first
// call for every tenth record fails with it.
func newCallingRole(tally *callTally, firstErr error) Role {
	h := new(callCountingHandler)
	h.Handler = stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
		h.mu.Lock()
		h.made++
		h.mu.Unlock()
		r.Calls.Add(1)
		first := tally.add(r.Body) == 1
		if err := wait.Sleep(ctx, 100*time.Millisecond); err != nil {
			return err
		}
		if first && r.ID.Seq%10 == 0 && firstErr != nil {
			return firstErr
		}
		return e.Emit(ctx, r.Out)
	})
	return Role{Name: "call", Handler: h, Capacity: 2, Version: func() [16]byte { return [16]byte{} }}
}

// resumableTap is a shared Tap of 100 records that resumes at a position.
type resumableTap struct{ numberedTap }

func (resumableTap) Shared() bool { return true }

func (resumableTap) Open(_ context.Context, _ string, pos stream.Position) (stream.Reader, error) {
	read, _ := strconv.Atoi(string(pos)) // a nil position yields 0
	return &numberedReader{n: 100, next: read}, nil
}

// gatedSink writes nothing until open is closed.
type gatedSink struct {
	countingSink
	open chan struct{}
}

func (s *gatedSink) Write(ctx context.Context, _ []stream.Record, _ stream.Seen) error {
	return wait.For(ctx, s.open)
}

// TestRepeatedCalls compares the reported number of repeated calls with the true number. The sink withholds its acks,
// so that a lost node has records that are finished but unacked.
func TestRepeatedCalls(t *testing.T) {
	tier.Slow(t)
	for name, tc := range map[string]struct {
		firstErr    error
		kill, drain string // the roles that lose a node in this way
		partial     bool   // the upstream role fails once, after it has sent one of its outputs
		rejects     bool   // the calls are for the dead letters of the upstream role
		oneWorker   bool
	}{
		"no fault":       {},
		"failed calls":   {firstErr: errors.New("failed")},
		"deferred calls": {firstErr: stream.Retry(0, io.ErrUnexpectedEOF)},
		"drained worker": {drain: "call"},
		"drained tap":    {drain: "tap"},
		"lost worker":    {kill: "call"},
		"lost upstream":  {kill: "pass"},
		"lost tap":       {kill: "tap"},
		"partial output": {partial: true},
		"lost sink":      {kill: "sink"},

		"lost upstream of dead letters": {kill: "pass", rejects: true},
		"all nodes lost":                {kill: "tap pass call sink", oneWorker: true},
		"all nodes drained":             {drain: "tap pass call sink", oneWorker: true},
	} {
		t.Run(name, func(t *testing.T) {
			graph, roles := "tap -> pass -> call -> sink", []string{"sink", "call", "call", "pass", "tap"}
			if tc.rejects {
				graph = "tap -> pass -> sink\npass.dead -> call -> sink"
			}
			if tc.oneWorker {
				roles = slices.Compact(roles)
			}
			withCluster(t, graph, func(t *testing.T, c *testCluster) {
				for i, r := range c.def.Roles {
					c.def.Roles[i].Shared = r.Name == "tap"
					if r.Name == "call" {
						c.def.Roles[i].Kind = topology.KindFrame
					}
				}
				calls, open := &callTally{calls: make(map[string]int)}, make(chan struct{})
				pass := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
					if tc.rejects {
						return stream.Poison(io.ErrUnexpectedEOF)
					}
					if tc.partial && r.ID.Seq == 5 {
						_ = e.Emit(ctx, stream.Out{Body: []byte("extra")}) // if this fails, so does the next Emit
						if r.Attempt == 1 {
							return cmp.Or(e.Emit(ctx, r.Out), io.ErrUnexpectedEOF)
						}
					}
					return e.Emit(ctx, r.Out)
				})
				roleOf := map[string]func() Role{
					"tap":  func() Role { return Role{Name: "tap", Tap: resumableTap{}} },
					"pass": func() Role { return Role{Name: "pass", Handler: pass} },
					"call": func() Role { return newCallingRole(calls, tc.firstErr) },
					"sink": func() Role { return Role{Name: "sink", Sink: &gatedSink{open: open}} },
				}
				oneVoter := func(cfg *Config) { cfg.Voters = 1 }
				c.addNode(Role{}, oneVoter, func(cfg *Config) { cfg.Roles = nil })
				stop := make(map[string]context.CancelCauseFunc)
				for _, role := range roles {
					cfg := c.newConfig(roleOf[role]())
					oneVoter(&cfg)
					n, err := New(cfg)
					if err != nil {
						t.Fatal(err)
					}
					var ctx context.Context
					ctx, stop[role] = context.WithCancelCause(c.ctx)
					c.group.Go(func() { _ = n.Run(ctx) }) // A killed node returns an error.
				}
				c.waitFor("calls are made", func(st api.Status) bool {
					return len(st.Pipelines) == 1 && len(st.Pipelines[0].Calls) == 1 && st.Pipelines[0].Calls[0].Made >= 40
				})
				openSink := sync.OnceFunc(func() { close(open) })
				for _, role := range strings.Fields(tc.kill) {
					stop[role](ErrKilled)
				}
				for _, role := range strings.Fields(tc.drain) {
					stop[role](nil)
					if tc.oneWorker { // No node takes over, so each must finish its work.
						openSink()
						time.Sleep(20 * time.Second) // virtual time, longer than this role needs to drain
					}
				}
				for _, role := range strings.Fields(tc.kill + tc.drain) {
					c.addNode(roleOf[role](), oneVoter)
				}
				if tc.kill != "" || tc.oneWorker {
					time.Sleep(20 * time.Second) // virtual time, in which another node takes over
				}
				openSink()
				reported := c.waitFor("the end", isFinished).Pipelines[0].Calls[0]
				got, want := reported.Repeated, calls.repeated()
				t.Logf("%d calls were repeated, and %d reported", want, got)
				if exact := tc.kill == "" || tc.kill == "sink"; got < want || exact && got != want {
					t.Fail()
				}
				if got != want && !reported.RepeatedAtMost {
					t.Error("the count is an upper bound, but is not marked as one")
				}
				if tc.kill+tc.drain == "" && !tc.partial && reported.RepeatedAtMost {
					t.Error("the count is marked as an upper bound, although no record was delivered again")
				}
			})
		})
	}
}
