package systemtest

import (
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"weir/internal/servertest"
	"weir/internal/servertest/redistest"
	"weir/internal/tier"
	"weir/node/api"
)

var storeStall = flag.Duration("store-stall", 20*time.Second, "how long TestStoreAway kills and freezes a server")

// maxOutageRSSMiB bounds the memory of a node while its store is unavailable.
const maxOutageRSSMiB = 200

const postgresPipeline = `
pipeline: p
graph: in -> out
roles:
  in:  {tap: {generate: {records: %d, size: 100, rate: %d}}}
  out: {sink: {postgres: {url: %q, table: lines}}, nodes: 2}
`

const redisPipeline = `
pipeline: p
graph: in -> out
roles:
  in:  {tap: {generate: {records: %d, size: 100, rate: %d}}}
  out: {sink: {redis: {url: %q, stream: lines}}}
`

// TestStoreAway writes lines to a real server that is first killed and later frozen for a while. During each outage the
// tap must stop and memory must stay bounded. In the end, the store must have each line exactly once.
func TestStoreAway(t *testing.T) {
	tier.In(t, tier.Figures)
	for name, tc := range map[string]struct {
		start    func(servertest.T) *servertest.Server
		pipeline string
		count    func(*testing.T, string) (lines, distinct int)
	}{
		"postgres": {servertest.Postgres, postgresPipeline, countPostgres},
		"redis":    {func(t servertest.T) *servertest.Server { return servertest.Redis(t) }, redisPipeline, countRedis},
	} {
		t.Run(name, func(t *testing.T) {
			const n, rate = 60_000, 20_000
			server := tc.start(t)
			startedAt := time.Now()
			r, _ := startUpRun(t, fmt.Sprintf(tc.pipeline, n, rate, server.URL()))
			st := r.awaitStatus("lines in the store", func(st api.Status) bool {
				return isDelivering(st) && st.Pipelines[0].LinesOut > rate/2
			})
			server.Kill()
			st = checkStalled(t, r, st, *storeStall)
			server.Start()
			st = r.awaitStatus("lines again", func(now api.Status) bool {
				return now.Pipelines[0].LinesOut > st.Pipelines[0].LinesOut+rate/2
			})
			server.Freeze()
			checkStalled(t, r, st, *storeStall)
			server.Thaw()
			stats := r.waitForStats()
			lines, distinct := tc.count(t, server.URL())
			if lines != n || distinct != n || stats.LinesOut != n {
				t.Errorf("the store has %d lines, %d of them different; %d were written, want %d", lines, distinct, stats.LinesOut, n)
			}
			t.Logf("%d lines in %v, with %v away: none lost, none twice", n, time.Since(startedAt).Round(time.Millisecond), 2**storeStall)
		})
	}
}

// checkStalled observes a run during an outage of its store. The tap must read nothing in the last quarter of that
// time, and the nodes' memory must stay bounded.
func checkStalled(t *testing.T, r *upRun, st api.Status, during time.Duration) api.Status {
	t.Helper()
	began, read, peakRSS, reason := time.Now(), st.Pipelines[0].LinesIn, int64(0), ""
	var late uint64
	r.awaitStatus("the end of the stall", func(now api.Status) bool {
		p := now.Pipelines[0]
		switch p.State {
		case "waiting":
			reason = p.Reason
		case "running":
		default:
			t.Fatalf("the pipeline is %s: %s", p.State, p.Reason)
		}
		if time.Since(began) < during*3/4 {
			read = p.LinesIn
		} else if p.LinesIn > read && time.Since(began) < during {
			late = p.LinesIn - read
		}
		for _, n := range now.Nodes {
			peakRSS = max(peakRSS, n.RSSBytes)
		}
		st = now
		return time.Since(began) >= during
	})
	t.Logf("stood for %v with %d lines read: %s", during, st.Pipelines[0].LinesIn, reason)
	tier.AtMost(t, "lines read in the last quarter of the time that the store is away", late, 0)
	tier.AtMost(t, "MiB of a node while the store is away", toMiB(peakRSS), maxOutageRSSMiB)
	return st
}

func countPostgres(t *testing.T, url string) (lines, distinct int) {
	t.Helper()
	c, err := pgx.Connect(t.Context(), url)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close(t.Context())
	if err := c.QueryRow(t.Context(), "SELECT count(*), count(DISTINCT body) FROM lines").Scan(&lines, &distinct); err != nil {
		t.Fatal(err)
	}
	return lines, distinct
}

func countRedis(t *testing.T, url string) (lines, distinct int) {
	t.Helper()
	c := redistest.Client(t, url)
	got, err := c.Do(t.Context(), c.B().Xrange().Key("lines").Start("-").End("+").Build()).AsXRange()
	if err != nil {
		t.Fatal(err)
	}
	bodies := make(map[string]bool)
	for _, e := range got {
		bodies[e.FieldValues["body"]] = true
	}
	return len(got), len(bodies)
}
