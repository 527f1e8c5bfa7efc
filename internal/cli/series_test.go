package cli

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

	"weir/internal/tier"
	"weir/node/api"
)

// seriesUsers is how many users TestSeries and TestParallel have; 0: as many as the tier says.
var seriesUsers = flag.Int("series-users", 0, "how many users go through two services")

// seriesRSSMax is the most memory of a node, in MiB, however many records it has passed on.
const seriesRSSMax = 150

const series = `
pipeline: series
graph: parser -> facebook -> twitter -> db
roles:
  parser:   {tap: {file: users.jsonl}}
  facebook: {exec: [sed, -E, 's/"id":([0-9]+)/&,"fb":"f\1"/'], procs: 10}
  twitter:  {exec: [sed, -E, 's/"id":([0-9]+)/&,"tw":"t\1"/'], procs: 10}
  db:       {sink: {file: db.jsonl}}
`

// TestSeries has two services add a field each to every user. Each user is in the database once, with both fields, and no node
// grows with their number.
func TestSeries(t *testing.T) {
	tier.In(t, tier.E2E, tier.Figures)
	enrich(t, tier.Size(30_000, 10_000_000), series, `{"id":%d,"tw":"t%[1]d","fb":"f%[1]d"}`,
		"v1", "parser=parser", "facebook=facebook", "twitter=twitter", "db=db")
}

const parallel = `
pipeline: parallel
graph: parser -> facebook, twitter -> merger -> db
roles:
  parser:   {tap: {file: users.jsonl}}
  facebook: {exec: [sed, -u, -E, 's/"id":([0-9]+)/&,"fb":"f\1"/'], mode: line}
  twitter:  {exec: [sed, -u, -E, 's/"id":([0-9]+)/&,"tw":"t\1"/'], mode: line}
  merger:   {merge: object}
  db:       {sink: {file: db.jsonl}}
`

// TestParallel is TestSeries with both services at once.
func TestParallel(t *testing.T) {
	tier.In(t, tier.E2E, tier.Figures)
	enrich(t, tier.Size(30_000, 1_000_000), parallel, `{"id":%d,"fb":"f%[1]d","tw":"t%[1]d"}`,
		"v1", "parser=parser", "facebook=facebook", "twitter=twitter", "merger=merger", "db=db")
}

// enrich runs a pipeline over so many users, and looks for each in the database, once and as wanted. The database has one node: if
// one of two stands still on a busy machine, both may write a user.
func enrich(t *testing.T, total int, pipeline, format string, nodes ...string) {
	t.Helper()
	total = cmp.Or(*seriesUsers, total)
	h := newHand(t, pipeline, nodes...)
	writeLines(t, h.path("users.jsonl"), total, `{"id":%d}`)
	h.runs(seriesRSSMax)
	f, err := os.Open(h.path("db.jsonl"))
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

const skewed = `
pipeline: skewed
graph: in -> fast, slow -> m -> out
roles:
  in:   {tap: {exec: [perl, -e, 'print "x" x 65535, "\n" for 1 .. 4000']}}
  fast: {exec: [cat], mode: line}
  slow: {exec: [perl, -pe, '$| = 1; select undef, undef, undef, 0.1'], mode: line, procs: 1}
  m:    {merge: text}
  out:  {sink: {file: /dev/null}}
`

// TestSlowBranch has a branch that takes ten records a second, beside one that could take all 250 MiB in a few seconds. The parts
// of the fast branch do not pile up.
func TestSlowBranch(t *testing.T) {
	tier.In(t, tier.Figures)
	h := newHand(t, skewed, "v1", "in=in", "fast=fast", "slow=slow", "m=m", "out=out")
	for _, n := range h.nodes {
		n.start()
	}
	st := h.until("100 rows", func(st api.Status) bool { return len(st.Pipelines) == 1 && st.Pipelines[0].RecordsOut >= 100 })
	t.Logf("%d records were read", st.Pipelines[0].RecordsIn)
	h.checkRSS(seriesRSSMax)
}

const manyKeys = `
pipeline: keys
graph: in -> count -> out
edges: {in -> count: {by: key, key: line}}
roles:
  in:    {tap: {file: in.txt}}
  count: {sh: 'sort | uniq -c | grep -c "^ *1 "', mode: whole, nodes: 2}
  out:   {sink: {file: out.txt}}
`

// TestManyKeys has up to two million keys, and one of 1 MiB: no node keeps a list of them.
func TestManyKeys(t *testing.T) {
	tier.In(t, tier.E2E, tier.Figures)
	keys := tier.Size(200_000, 2_000_000)
	h := newHand(t, manyKeys, "v1", "in=in", "c1=count", "c2=count", "out=out")
	writeLines(t, h.path("in.txt"), keys, "%d")
	f, err := os.OpenFile(h.path("in.txt"), os.O_APPEND|os.O_WRONLY, 0)
	if err == nil {
		_, err = f.Write(append(bytes.Repeat([]byte("x"), 1<<20), '\n'))
		f.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
	h.runs(seriesRSSMax)
	text, err := os.ReadFile(h.path("out.txt"))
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

// writeLines writes n lines with the numbers from 0 on.
func writeLines(t *testing.T, path string, n int, format string) {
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

// runs starts all nodes, waits for the end of the run, and checks how much memory each node has had.
func (h *hand) runs(rssMax uint64) {
	h.t.Helper()
	began := time.Now()
	for _, n := range h.nodes {
		n.start()
	}
	h.patience = tier.Size(patience, 20*time.Minute)
	h.until("the end of the run", runEnded)
	h.t.Logf("the run took %v", time.Since(began).Round(time.Second))
	h.checkRSS(rssMax)
}

// checkRSS checks how much memory each node has had.
func (h *hand) checkRSS(rssMax uint64) {
	h.t.Helper()
	var most uint64
	for _, n := range h.nodes {
		most = max(most, n.rss())
	}
	tier.AtMost(h.t, "peak MiB of a node", mib(most), rssMax)
}
