package cli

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

	"weir/internal/tier"
	"weir/node/api"
)

var visitsRate = flag.Int("visits-rate", tier.Size(1000, 50_000), "how many lines a second TestMachinesLostForGood feeds")

// visits takes the further keys of its tap, and the name of its output.
const visits = `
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

// visitTick is how often the log grows, by 20 s of its own time. So a window closes at every third tick.
const visitTick = 100 * time.Millisecond

// appendVisits appends the lines of a tick. Each tenth repeats an ID from up to 150 ticks before, and all are a little out of order.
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

// feedVisits appends to the log at a rate until ctx is done, and then closes all its windows but that of one last line. It returns the
// longest time in which out.txt did not grow, from its first row on.
func (h *hand) feedVisits(ctx context.Context, perSecond int) (pause time.Duration, err error) {
	log, err := os.OpenFile(h.path("log.jsonl"), os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return 0, err
	}
	defer log.Close()
	var lines []byte
	var size int64
	var grew time.Time
	tick := 0
	for began := time.Now(); ctx.Err() == nil; tick++ {
		time.Sleep(time.Until(began.Add(time.Duration(tick) * visitTick))) // This is the rate of the input.
		lines = appendVisits(lines[:0], tick, perSecond/int(time.Second/visitTick))
		if _, err := log.Write(lines); err != nil {
			return 0, err
		}
		if size > 0 {
			pause = max(pause, time.Since(grew))
		}
		if info, err := os.Stat(h.path("out.txt")); err == nil && info.Size() > size {
			size = info.Size()
			grew = time.Now()
		}
	}
	_, err = fmt.Fprintf(log, `{"id":-1,"time":%d,"url":"/last","user":0,"ms":0}`+"\n", 1_700_000_000+20*tick+180)
	return pause, err
}

// visitRows returns the lines of a file, without the row of feedVisits' last line.
func (h *hand) visitRows(name string) []string {
	text, err := os.ReadFile(h.path(name))
	if err != nil {
		h.t.Fatal(err)
	}
	return slices.DeleteFunc(slices.Sorted(strings.Lines(string(text))), func(row string) bool {
		return strings.Contains(row, "/last") || !strings.HasSuffix(row, "\n")
	})
}

// TestMachinesLostForGood runs dedupe, lookup and a live window on three nodes, and a fourth has the files. An owner of state is killed
// and loses its data directory, a new node joins, and then the same happens to the orchestrator.
func TestMachinesLostForGood(t *testing.T) {
	tier.In(t, tier.E2E, tier.Figures)
	const roles = "=fresh named perurl"
	h := newHand(t, fmt.Sprintf(visits, ", follow: true", "out.txt"), "a"+roles, "b"+roles, "c"+roles, "files=log report stragglers", "d"+roles, "e"+roles)
	users := "id,plan\n"
	for id := range 900 {
		users += fmt.Sprintf("%d,plan%d\n", id, id%3)
	}
	h.writeFile("users.csv", users)
	h.writeFile("log.jsonl", "")
	h.place("files").flags = []string{"--ephemeral"} // So it gets no vote, and is never the leader that is lost.
	for _, n := range h.nodes[:4] {
		n.start()
	}
	whole := func(st api.Status) bool {
		lost := func(name string) bool { return h.place(name).cmd == nil }
		return spareVoters(st) && !slices.ContainsFunc(st.Voters, lost) && h.copied(st, 2)
	}
	h.until("two copies", whole)
	feeding, stop := context.WithCancel(t.Context())
	defer stop()
	var pause time.Duration
	fed := make(chan error, 1)
	go func() { // ended by stop
		var err error
		pause, err = h.feedVisits(feeding, *visitsRate)
		fed <- err
	}()
	flow := func() {
		for range 3 + *visitsRate/2000 {
			h.flowing()
		}
	}
	for round, fresh := range h.nodes[4:] {
		flow()
		st := h.until("two copies", whole)
		victim := st.Leader
		for _, sh := range st.Pipelines[0].Shards {
			if round == 0 && sh.Owner != st.Leader {
				victim = sh.Owner
			}
		}
		t.Logf("%s is lost; %s leads; %+v", victim, st.Leader, st.Pipelines[0].Shards)
		h.kill(h.place(victim))
		if err := os.RemoveAll(h.path(victim)); err != nil {
			t.Fatal(err)
		}
		fresh.seeds = []*started{h.place("files")}
		fresh.start()
		h.until("new copies", func(st api.Status) bool { return h.copied(st, 2) })
	}
	flow()
	stop()
	if err := <-fed; err != nil {
		t.Fatal(err)
	}
	h.writeFile("calm.yaml", fmt.Sprintf(visits, "", "calm.txt"))
	calm := exec.Command("weir", "run", "calm.yaml")
	calm.Dir = h.dir
	if out, err := calm.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	want := h.visitRows("calm.txt")
	h.waitFor("all rows", func() bool { return len(h.visitRows("out.txt")) >= len(want) })
	if got := h.visitRows("out.txt"); !slices.Equal(got, want) {
		t.Errorf("the %d rows differ from the %d of an undisturbed run", len(got), len(want))
	}
	if late := h.visitRows("late-out.txt"); len(late) > 0 {
		t.Errorf("%d lines are late, such as %s", len(late), late[0])
	}
	tier.AtMost(t, fmt.Sprintf("the longest pause of rows at %d lines/s, when machines are lost", *visitsRate), pause, 10*time.Second)
}

// copied reports whether there are so many shards, and each has an owner and a backup that run.
func (h *hand) copied(st api.Status, shards int) bool {
	runs := func(name string) bool { return name != "" && h.place(name).cmd != nil }
	return len(st.Pipelines) == 1 && len(st.Pipelines[0].Shards) == shards &&
		!slices.ContainsFunc(st.Pipelines[0].Shards, func(sh api.Shard) bool { return !runs(sh.Owner) || !runs(sh.Backup) })
}

// TestCostOfACopy times a file through a role on two nodes, with one copy of its state and with two. All nodes share this machine.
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
		var took [3][]time.Duration // The index is the number of copies.
		t.Run(name, func(t *testing.T) {
			for _, copies := range []int{1, 2, 1, 2, 1, 2} {
				t.Run(fmt.Sprint(copies), func(t *testing.T) {
					h := newHand(t, fmt.Sprintf(file, step, copies), "a=step", "b=step", "files=log out")
					h.writeFile("log.jsonl", string(lines))
					h.place("a").start()
					h.place("b").start()
					h.until("all copies", func(st api.Status) bool {
						shards := pipelineOf(st, "cost").Shards
						return len(shards) > 0 && !slices.ContainsFunc(shards, func(sh api.Shard) bool { return sh.Copies != copies })
					})
					began := time.Now()
					h.place("files").start()
					h.until("the end of the run", runEnded)
					took[copies] = append(took[copies], time.Since(began))
				})
			}
		})
		if len(took[1]) > 0 && len(took[2]) > 0 {
			one, two := slices.Min(took[1]), slices.Min(took[2])
			tier.AtMost(t, fmt.Sprintf("%s with two copies (%v) beside one (%v)", name, two, one), two.Seconds()/one.Seconds(), 1.3)
		}
	}
}
