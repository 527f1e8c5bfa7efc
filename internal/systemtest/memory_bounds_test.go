package systemtest

import (
	"bufio"
	"bytes"
	"cmp"
	"flag"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"weir/internal/cli/clitest"
	"weir/internal/tier"
	"weir/node/api"
)

// enrichUserCount is how many users the two enrichment tests process. 0 means the default of the tier.
var enrichUserCount = flag.Int("series-users", 0, "how many users go through two services")

// maxNodeRSSMiB bounds the memory of a node, regardless of how many records it has processed.
const maxNodeRSSMiB = 150

const serialPipeline = `
pipeline: series
graph: parser -> facebook -> twitter -> db
roles:
  parser:   {tap: {file: users.jsonl}}
  facebook: {exec: [sed, -E, 's/"id":([0-9]+)/&,"fb":"f\1"/'], procs: 10}
  twitter:  {exec: [sed, -E, 's/"id":([0-9]+)/&,"tw":"t\1"/'], procs: 10}
  db:       {sink: {file: db.jsonl}}
`

// TestSerialEnrichment has two services, one after the other, add a field to every user. Each user must reach the
// database exactly once with both fields, and no node's memory may grow with the number of users.
func TestSerialEnrichment(t *testing.T) {
	tier.In(t, tier.E2E, tier.Figures)
	checkEnrichment(t, tier.Size(30_000, 10_000_000), serialPipeline, `{"id":%d,"tw":"t%[1]d","fb":"f%[1]d"}`,
		"v1", "parser=parser", "facebook=facebook", "twitter=twitter", "db=db")
}

const parallelPipeline = `
pipeline: parallel
graph: parser -> facebook, twitter -> merger -> db
roles:
  parser:   {tap: {file: users.jsonl}}
  facebook: {exec: [sed, -u, -E, 's/"id":([0-9]+)/&,"fb":"f\1"/'], mode: line}
  twitter:  {exec: [sed, -u, -E, 's/"id":([0-9]+)/&,"tw":"t\1"/'], mode: line}
  merger:   {merge: object}
  db:       {sink: {file: db.jsonl}}
`

// TestParallelEnrichment is like TestSerialEnrichment, but calls both services in parallel and merges their results.
func TestParallelEnrichment(t *testing.T) {
	tier.In(t, tier.E2E, tier.Figures)
	checkEnrichment(t, tier.Size(30_000, 1_000_000), parallelPipeline, `{"id":%d,"fb":"f%[1]d","tw":"t%[1]d"}`,
		"v1", "parser=parser", "facebook=facebook", "twitter=twitter", "merger=merger", "db=db")
}

// checkEnrichment runs a pipeline over total users, and checks that each is in the database exactly once and matches
// format. The database role has only one node: if one of two stalled on a busy machine, both might write the same user.
func checkEnrichment(t *testing.T, total int, pipeline, format string, nodes ...string) {
	t.Helper()
	total = cmp.Or(*enrichUserCount, total)
	tc := newTestCluster(t, pipeline, nodes...)
	writeFormattedLines(t, tc.path("users.jsonl"), total, `{"id":%d}`)
	tc.runAndCheckRSS(maxNodeRSSMiB)
	f, err := os.Open(tc.path("db.jsonl"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	seen := make([]bool, total)
	users := 0
	var want []byte
	for s := bufio.NewScanner(f); s.Scan(); users++ {
		digits, _, _ := strings.Cut(strings.TrimPrefix(s.Text(), `{"id":`), ",")
		id, err := strconv.Atoi(digits)
		want = fmt.Appendf(want[:0], format, id)
		if err != nil || id >= len(seen) || seen[id] || !bytes.Equal(s.Bytes(), want) {
			t.Fatalf("%s, which is wrong or there twice", s.Text())
		}
		seen[id] = true
	}
	if users != total {
		t.Errorf("%d users arrived, want %d", users, total)
	}
}

const skewedPipeline = `
pipeline: skewed
graph: in -> fast, slow -> m -> out
roles:
  in:   {tap: {exec: [perl, -e, 'print "x" x 65535, "\n" for 1 .. 4000']}}
  fast: {exec: [cat], mode: line}
  slow: {exec: [perl, -pe, '$| = 1; select undef, undef, undef, 0.1'], mode: line, procs: 1}
  m:    {merge: text}
  out:  {sink: {file: /dev/null}}
`

// TestSlowBranchBoundsMemory merges a branch that handles ten records per second with one that could handle all 250 MiB
// in a few seconds. The parts from the fast branch must not pile up.
func TestSlowBranchBoundsMemory(t *testing.T) {
	tier.In(t, tier.Figures)
	tc := newTestCluster(t, skewedPipeline, "v1", "in=in", "fast=fast", "slow=slow", "m=m", "out=out")
	for _, n := range tc.nodes {
		n.start()
	}
	st := tc.awaitStatus("100 rows", func(st api.Status) bool { return len(st.Pipelines) == 1 && st.Pipelines[0].RecordsOut >= 100 })
	t.Logf("%d records were read", st.Pipelines[0].RecordsIn)
	tc.checkRSS(maxNodeRSSMiB)
}

const manyKeysPipeline = `
pipeline: keys
graph: in -> count -> out
edges: {in -> count: {by: key, key: line}}
roles:
  in:    {tap: {file: in.txt}}
  count: {sh: 'sort | uniq -c | grep -c "^ *1 "', mode: whole, nodes: 2}
  out:   {sink: {file: out.txt}}
`

// TestManyKeysBoundMemory sends up to two million keys, and one key of 1 MiB. No node may keep a list of them.
func TestManyKeysBoundMemory(t *testing.T) {
	tier.In(t, tier.E2E, tier.Figures)
	keys := tier.Size(200_000, 2_000_000)
	tc := newTestCluster(t, manyKeysPipeline, "v1", "in=in", "c1=count", "c2=count", "out=out")
	writeFormattedLines(t, tc.path("in.txt"), keys, "%d")
	f, err := os.OpenFile(tc.path("in.txt"), os.O_APPEND|os.O_WRONLY, 0)
	if err == nil {
		_, err = f.Write(append(bytes.Repeat([]byte("x"), 1<<20), '\n'))
		f.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
	tc.runAndCheckRSS(maxNodeRSSMiB)
	text, err := os.ReadFile(tc.path("out.txt"))
	if err != nil {
		t.Fatal(err)
	}
	sum := 0
	for _, n := range strings.Fields(string(text)) {
		count, _ := strconv.Atoi(n)
		sum += count
	}
	if sum != keys+1 {
		t.Errorf("%q keys were counted, want %d", text, keys+1)
	}
}

// writeFormattedLines writes a file of n lines, by applying format to the numbers from 0 to n-1.
func writeFormattedLines(t *testing.T, path string, n int, format string) {
	t.Helper()
	f, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	w := bufio.NewWriter(f)
	for i := range n {
		fmt.Fprintf(w, format+"\n", i)
	}
	if err := w.Flush(); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
}

// runAndCheckRSS starts all nodes, waits for the run to finish, and calls checkRSS.
func (tc *testCluster) runAndCheckRSS(maxRSS uint64) {
	tc.t.Helper()
	startedAt := time.Now()
	for _, n := range tc.nodes {
		n.start()
	}
	tc.waitTimeout = tier.Size(clitest.WaitTimeout, 20*time.Minute)
	tc.awaitStatus("the end of the run", isFinished)
	tc.t.Logf("the run took %v", time.Since(startedAt).Round(time.Second))
	tc.checkRSS(maxRSS)
}

// checkRSS checks the peak memory of each node against maxRSS, in MiB. Unlike a speed, that is asserted in every
// tier: credit and windows bound what a node holds, however slowly it runs.
func (tc *testCluster) checkRSS(maxRSS uint64) {
	tc.t.Helper()
	var most uint64
	for _, n := range tc.nodes {
		most = max(most, n.peakRSS())
	}
	tier.AtMost(tc.t, "peak MiB of a node", toMiB(most), maxRSS)
	if toMiB(most) > maxRSS {
		tc.t.Errorf("a node has used %d MiB, want at most %d", toMiB(most), maxRSS)
	}
}
