//go:build browser

// These tests check that the page's figures and advice are true.

package systemtest

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"weir/internal/servertest"
	"weir/internal/tier"
	"weir/node/api"
)

// TestPageShowsProgressIntoParquet checks the progress of calls whose results wait in an open Parquet file. The function
// stops after 300 of 1,000 rows.
func TestPageShowsProgressIntoParquet(t *testing.T) {
	tier.In(t, tier.E2E)
	tier.Need(t, "python3")
	const function = "import time\ndef f(row):\n    time.sleep(0.01 if row['n'] < 1300 else 600)\n    return row\n"
	var rows strings.Builder
	for n := range 1000 {
		fmt.Fprintf(&rows, "{\"n\":%d}\n", 1000+n)
	}
	_, url := startPageNode(t, `
graph: in -> work -> out
roles:
  in:   {tap: {file: in.jsonl}}
  work: {function: 'f.py:f', procs: 1, deadline: 20m}
  out:  {sink: {file: out.parquet}}
`, "in work out", map[string]string{"in.jsonl": rows.String(), "f.py": function})
	page := openPage(t, url)
	page.waitUntil(`/ (2[5-9]|30) % done with .*s left/.test(document.querySelector(".lags")?.innerText) && document.querySelector("progress").value >= 25`)
}

// TestPageShowsLinesPerSecond checks the rates of a program that gets blocks, and of calls that take 3 s. A busy machine
// can only lower a rate, so the test has tight upper bounds, and loose lower ones.
func TestPageShowsLinesPerSecond(t *testing.T) {
	tier.In(t, tier.E2E)
	tier.Need(t, "python3")
	const program = "import sys, time\nfor line in sys.stdin:\n    time.sleep(float(sys.argv[1]))\n    print(line, end='', flush=True)\n"
	for name, c := range map[string]struct {
		records           string
		seconds, min, max float64
	}{
		"blocks":     {"block", 1.0 / 230, 50, 260},
		"slow calls": {"line", 3, 0.15, 0.4},
	} {
		t.Run(name, func(t *testing.T) {
			node, url := startPageNode(t, fmt.Sprintf(`
graph: in -> work -> out
roles:
  in:   {tap: {file: in.txt}, records: %s}
  work: {exec: [python3, work.py, '%f'], mode: line, procs: 1}
  out:  {sink: discard}
`, c.records, c.seconds), "in work out", map[string]string{"in.txt": strings.Repeat("line\n", 100_000), "work.py": program})
			page := openPage(t, url)
			page.click(".role", "work")
			page.waitUntil(fmt.Sprintf(`[...document.querySelectorAll(".rate, .detail td.figure")].filter((e) =>
				e.innerText.endsWith(" lines/s") && parseFloat(e.innerText) >= %f && parseFloat(e.innerText) <= %f).length === 3`, c.min, c.max))
			for _, command := range []string{"why", "status"} {
				if text := node.runWeir(command); !nonZeroRate.MatchString(text) {
					t.Errorf("weir %s shows no rate of lines:\n%s", command, text)
				}
			}
		})
	}
}

var nonZeroRate = regexp.MustCompile(`[1-9][\d.]* lines/s`)

// TestPageShowsTheFailureOfASlowImport checks that a function that is loaded again and again is shown as failing, without a token.
func TestPageShowsTheFailureOfASlowImport(t *testing.T) {
	tier.In(t, tier.E2E)
	tier.Need(t, "python3")
	// The import of each process but the first takes longer than the test.
	const function = "import os, time\nif os.path.exists('imported'):\n    open('reloading', 'w')\n    time.sleep(600)\n" +
		"open('imported', 'w')\ndef f(row):\n    raise ValueError('private')\n"
	node, url := startPageNode(t, `
graph: in -> work -> out
roles:
  in:   {tap: {file: in.jsonl}}
  work: {function: 'f.py:f', procs: 1}
  out:  {sink: discard}
`, "in work out", map[string]string{"in.jsonl": strings.Repeat("{}\n", 1000), "f.py": function})
	tc := node.cluster
	tc.waitFor("the second import", func() bool { _, err := os.Stat(tc.path("reloading")); return err == nil })
	page := openPage(t, url)
	page.waitForText(".why", "work limits it. It fails")
	if text := page.evaluate("document.body.innerText"); strings.Contains(text, "private") {
		t.Errorf("the page quotes the error without a token:\n%s", text)
	}
}

// TestPageOpensDeadLettersOfARenamedRole checks that dead letters stay reachable when the graph no longer has their role.
func TestPageOpensDeadLettersOfARenamedRole(t *testing.T) {
	tier.In(t, tier.E2E)
	node, url, _ := startRejectingPipeline(t)
	node.putBadLines(`{"error":"no such user"}`)
	tc := node.cluster
	file, err := os.ReadFile(tc.path("weir.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	tc.writeFile("weir.yaml", strings.ReplaceAll(string(file), "call", "fetch"))
	node.runWeir("apply", tc.path("weir.yaml"))
	page := openPage(t, url)
	page.waitForText("[aria-label='Former role call']", "1 dead letter")
	page.useToken(node.runWeir("token", "create", "test", "--can", "admin"))
	page.waitForText("[aria-label='Former role call'] .record", "no such user")
	page.evaluate(`window.confirm = () => true; ""`)
	page.click("button", "Drop all")
	page.waitForCount(".detail", 0)
}

// startPageCluster starts a cluster with a trickle of records, and returns the address of the page of its last node.
func startPageCluster(t *testing.T, voters int, nodeSpecs ...string) (*testCluster, string) {
	tc := newTestCluster(t, `
pipeline: p
graph: in -> out
roles:
  in:  {tap: {generate: {rate: 2, size: 10}}, records: line}
  out: {sink: discard}
`, nodeSpecs...)
	addr := servertest.FreeAddr()
	tc.nodes[len(tc.nodes)-1].flags = []string{"--http", addr}
	for _, n := range tc.nodes {
		n.start()
	}
	tc.awaitStatus("all nodes", func(st api.Status) bool { return len(st.VotersThere) == voters && len(st.Roles) == 2*len(tc.nodes) })
	return tc, "http://" + addr
}

// TestPageShowsEachEventOnce kills the leader, and then restarts the page's own node, which reports the old events again.
func TestPageShowsEachEventOnce(t *testing.T) {
	tier.In(t, tier.E2E)
	tc, url := startPageCluster(t, 3, "n1=in out", "n2=in out", "n3=in out")
	page := openPage(t, url)
	page.waitForText(".events", "n1 leads in term")
	tc.kill(tc.nodes[0])
	page.waitForText(".events", "n1 is gone")
	tc.nodes[0].start()
	tc.awaitStatus("three voters", func(st api.Status) bool { return len(st.VotersThere) == 3 })
	tc.kill(tc.nodes[2])
	tc.nodes[2].start()
	page.waitUntil(`/n3 (started again|joined)(?s:.*)n1 is gone/.test(document.querySelector(".events").innerText)`)
	tc.nodes[1].runWeir("pause", "p")
	page.waitForText(".events li", "p is paused") // All older events have arrived.
	text := page.evaluate(`document.querySelector(".events").innerText`)
	var terms []int
	for _, match := range regexp.MustCompile(`leads in term (\d+)`).FindAllStringSubmatch(text, -1) {
		term, _ := strconv.Atoi(match[1])
		terms = append(terms, -term)
	}
	isOrdered := slices.IsSorted(terms) && len(slices.Compact(slices.Clone(terms))) == len(terms)
	if len(terms) < 2 || !isOrdered || strings.Count(text, "n1 is gone") != 1 {
		t.Errorf("want one death of n1, and each election once, newest first:\n%s", text)
	}
}

// TestPageShowsThatItsNodeWasDrained checks that a drained node is not shown as one that does not respond.
func TestPageShowsThatItsNodeWasDrained(t *testing.T) {
	tier.In(t, tier.E2E)
	tc, url := startPageCluster(t, 1, "n1=in out", "n2=in out")
	page := openPage(t, url)
	page.waitForText("header .state", "running")
	tc.nodes[0].runWeir("drain", "n2")
	page.waitForText(".banner", "Node n2 was drained")
	page.waitForCount(".banner", 1)
}
