package sim

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
	"weir/stream"
)

// mergeVersions are graphs with one merge. A change to another one adds a branch, takes one away, or puts a role in between.
var mergeVersions = []string{
	"tap -> a, b -> join -> sink",
	"tap -> a, b, c -> join -> sink",
	"tap -> a, c -> join -> sink",
	"tap -> a -> b -> join; tap -> c -> join -> sink",
}

// mergeRows are the rows that these make of a record. The branches are those of the version by which it left the tap, but role a sends
// by the edges that it has by then.
var mergeRows = []string{"a+b", "ab+b", "a+b+c", "ab+b+c", "a+c", "ab+c"}

// Each record is merged once, and with the branches of one version of the graph, while these change and nodes die.
func TestMergeChanges(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	for seed := range tier.Size[uint64](1, 2) {
		if wrong := changeMerge(t, seed); wrong != nil {
			t.Errorf("seed %d: %d are wrong; %s", seed, len(wrong), wrong[0])
		}
	}
}

// changeMerge changes the graph of a merge ten times, and returns what is wrong with the rows.
func changeMerge(t *testing.T, seed uint64) (wrong []string) {
	inLab(t, mergeVersions[0], func(l *lab) {
		const n = 20_000
		r := rand.New(rand.NewPCG(seed, 1))
		l.disks = t.TempDir()
		sink := newArrivals()
		l.start("n1")
		l.start("s1", node.Role{Name: "sink", Sink: sink})
		worker := func(name string) node.Role {
			if name == "join" {
				return node.Role{Name: name, Handler: join, Gather: &stream.Gather{}}
			}
			return node.Role{Name: name, Handler: via(name)}
		}
		roles := []string{"a", "b", "c", "join"}
		for _, name := range roles {
			l.start(name+"1", worker(name))
			l.start(name+"2", worker(name))
		}
		l.start("t1", onePartition(n).tap("t1"))
		now := 0
		for range 10 {
			time.Sleep(time.Duration(100+r.IntN(1000)) * time.Millisecond)
			now = (now + 1 + r.IntN(len(mergeVersions)-1)) % len(mergeVersions)
			l.apply("n1", mergeVersions[now])
			if name := roles[r.IntN(len(roles))]; r.IntN(2) == 0 {
				l.kill(name + "1")
				l.restart(name+"1", worker(name))
			}
		}
		l.until("n1", "the end", finished)
		wrong = wrongRows(sink, n)
	})
	return wrong
}

// join puts the marks of the branches together.
var join = stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
	marks := make([]string, len(r.Parts))
	number := ""
	for i, p := range r.Parts {
		marks[i] = strings.TrimLeft(string(p.Body), "0123456789")
		number = strings.TrimSuffix(string(p.Body), marks[i])
	}
	return e.Emit(ctx, stream.Out{Body: []byte(number + strings.Join(marks, "+"))})
})

// wrongRows returns a sentence for each record that has not one row of one version.
func wrongRows(s *arrivals, n int) (wrong []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range n {
		var rows []string
		for row, times := range s.paths[fmt.Sprint(i)] {
			rows = append(rows, slices.Repeat([]string{row}, times)...)
		}
		if len(rows) != 1 || !slices.Contains(mergeRows, rows[0]) {
			wrong = append(wrong, fmt.Sprintf("record %d has the rows %q", i, rows))
		}
	}
	return wrong
}

// A node that has not heard of a change refuses the links of the new graph as stale. It takes them when it has caught up.
func TestLinkToANodeThatIsBehind(t *testing.T) {
	tier.In(t, tier.E2E)
	const text = "graph source -> extra, left, right -> join -> sink\nrole join merges any\nrate 50\nlength 20s\nbare 3\n" +
		"at 6s omit extra for 3s\nat 8s cut voter <-> extra for 6s"
	r := Run(Config{Scenario: parsed(t, "stale", text, Shape{Nodes: 10}), Seed: 1})
	allAcked(t, r)
	if r.History.Reached()["a link is refused because our state is behind"] == 0 {
		t.Error("no link was refused")
	}
}

// inMergeLab runs f while a put brings n records to a merge, of which branch b takes 100 ms for each. It checks that all arrive once.
func inMergeLab(t *testing.T, f func(l *lab, merge node.Role)) {
	inLab(t, mergeVersions[0], func(l *lab) {
		const n = 3000
		l.put = true
		l.first = l.pipeline(mergeVersions[0])
		sink, merge := newArrivals(), node.Role{Name: "join", Handler: join, Gather: &stream.Gather{}}
		slow := stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error {
			return cmp.Or(pause(ctx, 100*time.Millisecond), e.Emit(ctx, r.Out))
		})
		first := l.start("n1", node.Role{Name: "sink", Sink: sink})
		l.start("a1", node.Role{Name: "a", Handler: via("a")}, node.Role{Name: "c", Handler: via("c")})
		l.start("b1", node.Role{Name: "b", Handler: slow})
		l.start("join1", merge)
		l.until("n1", "four nodes", func(api.Status) bool { return len(first.View().Roster) == 4 })
		var lines bytes.Buffer
		for i := range n {
			fmt.Fprintln(&lines, i)
		}
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		put := make(chan error, 1)
		go func() {
			put <- first.Put(ctx, &api.PutTo{Pipeline: "p", Feed: api.Feed{Reader: &lines}}, func(...api.Put) error { return nil })
		}()
		time.Sleep(2 * time.Second)
		f(l, merge)
		if err := <-put; err != nil {
			t.Error(err)
		}
		sink.check(t, n, false)
	})
}

// The links of a put stay until the merge that goes has all its parts.
func TestMergeGoesDuringAPut(t *testing.T) {
	inMergeLab(t, func(l *lab, _ node.Role) { l.apply("n1", "tap -> c -> sink") })
}

// The only node of a merge leaves. It does not wait for parts that can no longer come.
func TestOnlyMergeLeaves(t *testing.T) {
	inMergeLab(t, func(l *lab, merge node.Role) {
		began := time.Now()
		l.nodes["join1"].stop(context.Canceled)
		<-l.nodes["join1"].done
		if took := time.Since(began); took > 6*time.Second {
			l.t.Errorf("it took %v to leave", took)
		}
		l.start("join2", merge)
	})
}

func TestOmitIsRefused(t *testing.T) {
	const graph = "graph source -> left, right -> join -> sink\nrole join merges any\nrole right drops 1%\n"
	for step, want := range map[string]string{
		"omit":       "want: omit ROLE",
		"omit lft":   "did you mean left?",
		"omit join":  "want a role in a branch of a merge",
		"omit right": "the role must give one record for each",
		"omit left":  "a merge must keep two branches",
	} {
		if _, err := ParseScenario("omit", graph+step, Shape{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", step, err, want)
		}
	}
}
