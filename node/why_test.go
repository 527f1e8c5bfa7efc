package node

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/internal/base/wait"
	"weir/internal/tier"
	"weir/node/api"
	"weir/stream"
)

// pacedTap is an unbounded Tap that takes perRecord to read each record.
type pacedTap struct {
	numberedTap
	numberedReader
	perRecord time.Duration
}

func (t *pacedTap) Open(context.Context, string, stream.Position) (stream.Reader, error) {
	return t, nil
}

func (t *pacedTap) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	if err := wait.Sleep(ctx, t.perRecord); err != nil {
		return stream.Out{}, nil, err
	}
	return t.numberedReader.Next(ctx)
}

// timedSink takes a fixed time for each write, and some more for each record.
type timedSink struct {
	countingSink
	perWrite, perRecord time.Duration
}

func (s *timedSink) Write(ctx context.Context, rs []stream.Record, _ stream.Seen) error {
	return wait.Sleep(ctx, s.perWrite+time.Duration(len(rs))*s.perRecord)
}

// randomTree returns a graph in which a tap feeds a tree of handlers, whose leaves are sinks.
func randomTree(rng *rand.Rand) string {
	senders, hasEdge := []string{"tap"}, make(map[string]bool)
	var edges []string
	for i := range 1 + rng.IntN(4) {
		from, to := senders[len(senders)-1-rng.IntN(min(len(senders), 2))], fmt.Sprint("work", i)
		edges, senders, hasEdge[from] = append(edges, from+" -> "+to), append(senders, to), true
	}
	for i, from := range senders {
		if !hasEdge[from] || rng.IntN(4) == 0 {
			edges = append(edges, fmt.Sprintf("%s -> sink%d", from, i))
		}
	}
	return strings.Join(edges, "\n")
}

// TestWhyNamesTheSlowRole limits one role of a random graph to 50 records per second, and checks that Why reports it as
// the bottleneck. All other sinks write in batches, so they are never idle either.
func TestWhyNamesTheSlowRole(t *testing.T) {
	tier.Slow(t)
	const slowPerRecord, handlers = 20 * time.Millisecond, 4
	for seed := range tier.Size[uint64](8, 200) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 0))
			graph := randomTree(rng)
			withCluster(t, graph, func(t *testing.T, c *testCluster) {
				kind, byRate := []string{"tap", "work", "sink", "work"}[seed%4], seed%4 == 3
				candidates := slices.DeleteFunc(c.def.Graph.Roles(), func(name string) bool { return !strings.HasPrefix(name, kind) })
				slow := candidates[rng.IntN(len(candidates))]
				var roles []Role
				for _, r := range c.def.Roles {
					role, perRecord := Role{Name: r.Name}, time.Duration(0)
					if r.Name == slow && byRate {
						role.Rate.PerSecond = 1 / slowPerRecord.Seconds()
					} else if r.Name == slow {
						perRecord = slowPerRecord
					}
					switch {
					case r.Name == "tap":
						role.Tap = &pacedTap{numberedReader: numberedReader{n: -1}, perRecord: perRecord}
					case strings.HasPrefix(r.Name, "sink"):
						role.Sink = &timedSink{perWrite: time.Duration(30+rng.IntN(700)) * time.Millisecond, perRecord: perRecord}
					default:
						role.Capacity = handlers
						role.Handler = stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
							_ = wait.Sleep(ctx, handlers*perRecord) // if this fails, so does Emit
							return e.Emit(ctx, r.Out)
						})
					}
					roles = append(roles, role)
				}
				n, _ := c.addNode(roles[0], func(cfg *Config) { cfg.Roles = roles })
				c.waitFor("all sinks have written", func(st api.Status) bool { return len(st.Pipelines) == 1 && st.Pipelines[0].RecordsOut > 0 })
				time.Sleep(10 * time.Second) // virtual time, in which the queues fill
				for range 5 {
					why, err := n.Why(c.ctx, "p")
					if err != nil || why.Limits[0].Role != slow {
						t.Fatalf("%s is slow in\n%s\nbut why says %+v, %v", slow, graph, why, err)
					}
				}
			})
		})
	}
}
