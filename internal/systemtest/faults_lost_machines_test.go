package systemtest

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/internal/run/runmonitor"
	"weir/internal/tier"
	"weir/node/api"
)

var visitsRate = flag.Int("visits-rate", tier.Size(1000, 50_000), "how many lines a second TestMachinesLostForGood feeds")

// visitsPipeline is a format string that takes further keys for the tap, and the name of the output file.
const visitsPipeline = `
pipeline: visits
graph: log -> fresh -> named -> perurl -> report; perurl.late -> stragglers
roles:
  log:   {tap: {file: log.jsonl%s}}
  fresh: {dedupe: {key: .id, within: 1h, time: .time}}
  named: {lookup: {file: users.csv, csv: true, key: .id, match: .user, into: account}}
  perurl:
    aggregate:
      by:     {url: .url, plan: .account.plan}
      window: {size: 1m, time: .time, late: 30s}
      into:
        hits:    count
        users:   distinct(.user)
        p95:     quantile(0.95; .ms)
        slowest: top(3; .ms; {id, ms})
  report:     {sink: {file: %s}}
  stragglers: {sink: {file: late-%[2]s}}
`

// visitTick is how often the log grows. Each tick adds 20 s of event time, so a window closes at every third tick.
const visitTick = 100 * time.Millisecond

// appendVisits appends the lines of one tick to b. Every tenth line repeats an ID from up to 150 ticks earlier, and the
// timestamps are slightly out of order.
func appendVisits(b []byte, tick, lines int) []byte {
	for n := tick * lines; n < (tick+1)*lines; n++ {
		id := n
		if n%10 == 9 {
			id = max(n-1-n%151*lines, 0)
		}
		b = fmt.Appendf(b, `{"id":%d,"time":%d,"url":"/page/%d","user":%d,"ms":%d}`+"\n", id, 1_700_000_000+20*tick+n%23, n%19, n%997, n%1009)
	}
	return b
}

// feedVisits appends perSecond lines per second to the log until ctx is done. It then writes a sentinel line that
// closes all earlier windows. It returns the longest time for which out.txt did not grow, counted from its first row.
func (tc *testCluster) feedVisits(ctx context.Context, perSecond int) (pause time.Duration, err error) {
	log, err := os.OpenFile(tc.path("log.jsonl"), os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return 0, err
	}
	defer log.Close()
	var lines []byte
	var size int64
	var grewAt time.Time
	tick := 0
	for began := time.Now(); ctx.Err() == nil; tick++ {
		time.Sleep(time.Until(began.Add(time.Duration(tick) * visitTick))) // Pace the input.
		lines = appendVisits(lines[:0], tick, perSecond/int(time.Second/visitTick))
		if _, err := log.Write(lines); err != nil {
			return 0, err
		}
		if size > 0 {
			pause = max(pause, time.Since(grewAt))
		}
		if info, err := os.Stat(tc.path("out.txt")); err == nil && info.Size() > size {
			size = info.Size()
			grewAt = time.Now()
		}
	}
	_, err = fmt.Fprintf(log, `{"id":-1,"time":%d,"url":"/last","user":0,"ms":0}`+"\n", 1_700_000_000+20*tick+180)
	return pause, err
}

// visitRows returns the complete rows of a file in sorted order, without the row for the sentinel of feedVisits.
func (tc *testCluster) visitRows(name string) []string {
	text, err := os.ReadFile(tc.path(name))
	if err != nil {
		tc.t.Fatal(err)
	}
	return slices.DeleteFunc(slices.Sorted(strings.Lines(string(text))), func(row string) bool {
		return strings.Contains(row, "/last") || !strings.HasSuffix(row, "\n")
	})
}

// TestMachinesLostForGood runs dedupe, lookup and a live window on three nodes, while a fourth has the files. It kills
// the owner of a shard, deletes its data directory and adds a new node, and then does the same to the orchestrator. The
// output must equal that of a run without faults.
func TestMachinesLostForGood(t *testing.T) {
	tier.In(t, tier.E2E, tier.Figures)
	const roles = "=fresh named perurl"
	tc := newTestCluster(t, fmt.Sprintf(visitsPipeline, ", follow: true", "out.txt"), "a"+roles, "b"+roles, "c"+roles, "files=log report stragglers", "d"+roles, "e"+roles)
	users := "id,plan\n"
	for id := range 900 {
		users += fmt.Sprintf("%d,plan%d\n", id, id%3)
	}
	tc.writeFile("users.csv", users)
	tc.writeFile("log.jsonl", "")
	tc.node("files").flags = []string{"--ephemeral"} // It never votes, so it cannot be the leader that is killed.
	for _, n := range tc.nodes[:4] {
		n.start()
	}
	fullyReplicated := func(st api.Status) bool {
		lost := func(name string) bool { return tc.node(name).cmd == nil }
		return hasExpendableVoters(st) && !slices.ContainsFunc(st.Voters, lost) && tc.shardsReplicated(st, 2)
	}
	tc.awaitStatus("two copies", fullyReplicated)
	feeding, stop := context.WithCancel(t.Context())
	defer stop()
	var pause time.Duration
	fed := make(chan error, 1)
	go func() { // exits when stop is called
		var err error
		pause, err = tc.feedVisits(feeding, *visitsRate)
		fed <- err
	}()
	flow := func() {
		for range 3 + *visitsRate/2000 {
			tc.awaitOutput()
		}
	}
	for round, fresh := range tc.nodes[4:] {
		flow()
		st := tc.awaitStatus("two copies", fullyReplicated)
		victim := st.Leader
		for _, sh := range st.Pipelines[0].Shards {
			if round == 0 && sh.Owner != st.Leader {
				victim = sh.Owner
			}
		}
		t.Logf("%s is lost; %s leads; %+v", victim, st.Leader, st.Pipelines[0].Shards)
		tc.kill(tc.node(victim))
		if err := os.RemoveAll(tc.path(victim)); err != nil {
			t.Fatal(err)
		}
		fresh.seeds = []*testNode{tc.node("files")}
		fresh.start()
		tc.awaitStatus("new copies", func(st api.Status) bool { return tc.shardsReplicated(st, 2) })
	}
	flow()
	stop()
	if err := <-fed; err != nil {
		t.Fatal(err)
	}
	tc.writeFile("calm.yaml", fmt.Sprintf(visitsPipeline, "", "calm.txt"))
	reference := exec.Command("weir", "run", "calm.yaml")
	reference.Dir = tc.dir
	if out, err := reference.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	want := tc.visitRows("calm.txt")
	tc.waitFor("all rows", func() bool { return len(tc.visitRows("out.txt")) >= len(want) })
	if got := tc.visitRows("out.txt"); !slices.Equal(got, want) {
		t.Errorf("the %d rows differ from the %d of an undisturbed run", len(got), len(want))
	}
	if late := tc.visitRows("late-out.txt"); len(late) > 0 {
		t.Errorf("%d lines are late, such as %s", len(late), late[0])
	}
	tier.AtMost(t, fmt.Sprintf("the longest pause of rows at %d lines/s, when machines are lost", *visitsRate), pause, 10*time.Second)
}

// shardsReplicated reports whether there are exactly shards shards, each with a running owner and a running backup.
func (tc *testCluster) shardsReplicated(st api.Status, shards int) bool {
	isRunning := func(name string) bool { return name != "" && tc.node(name).cmd != nil }
	return len(st.Pipelines) == 1 && len(st.Pipelines[0].Shards) == shards &&
		!slices.ContainsFunc(st.Pipelines[0].Shards, func(sh api.Shard) bool { return !isRunning(sh.Owner) || !isRunning(sh.Backup) })
}

// TestCostOfACopy times a file through a stateful role on two nodes, with one copy of its state and with two. All nodes
// share this machine.
func TestCostOfACopy(t *testing.T) {
	tier.In(t, tier.Figures)
	const file = `
pipeline: cost
graph: log -> step -> out
roles:
  log:  {tap: {file: log.jsonl}}
  step: {%s, nodes: 2, copies: %d}
  out:  {sink: {file: out.txt}}
`
	var lines []byte
	for tick := range 40 {
		lines = appendVisits(lines, tick, 50_000)
	}
	for name, step := range map[string]string{
		"an aggregate": "aggregate: {by: {user: .user}, into: {hits: count, ms: sum(.ms)}}",
		"a window":     "aggregate: {by: {url: .url}, window: {size: 1m, time: .time}, into: {hits: count}}",
		"dedupe":       "dedupe: {key: .id}",
	} {
		var took [3][]time.Duration // indexed by the number of copies
		t.Run(name, func(t *testing.T) {
			for _, copies := range []int{1, 2, 1, 2, 1, 2} {
				t.Run(fmt.Sprint(copies), func(t *testing.T) {
					tc := newTestCluster(t, fmt.Sprintf(file, step, copies), "a=step", "b=step", "files=log out")
					tc.writeFile("log.jsonl", string(lines))
					tc.node("a").start()
					tc.node("b").start()
					tc.awaitStatus("all copies", func(st api.Status) bool {
						shards := runmonitor.PipelineOf(st, "cost").Shards
						return len(shards) > 0 && !slices.ContainsFunc(shards, func(sh api.Shard) bool { return sh.Copies != copies })
					})
					startedAt := time.Now()
					tc.node("files").start()
					tc.awaitStatus("the end of the run", isFinished)
					took[copies] = append(took[copies], time.Since(startedAt))
				})
			}
		})
		if len(took[1]) > 0 && len(took[2]) > 0 {
			one, two := slices.Min(took[1]), slices.Min(took[2])
			tier.AtMost(t, fmt.Sprintf("%s with two copies (%v) beside one (%v)", name, two, one), two.Seconds()/one.Seconds(), 1.3)
		}
	}
}
