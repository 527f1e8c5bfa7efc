package systemtest

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/internal/cli/clitest"
	"weir/internal/servertest"
	"weir/internal/tier"
	"weir/node/api"
)

// This file has the fixture that the connector suites share: TestTapsUnderFaults, TestSinksUnderFaults and
// TestConnectorsRefused. They run each connector in real weir processes, against a real or fake server.

var (
	faultRounds      = flag.Int("fault-rounds", tier.Size(1, 4), "how often each connector gets each fault")
	faultFreeze      = flag.Duration("fault-freeze", tier.Size(time.Second, 45*time.Second), "how long a connector's server is frozen")
	faultWaitTimeout = flag.Duration("fault-patience", clitest.WaitTimeout, "how long the suites of connectors wait for a state")
)

// A connectorFault is a fault that is injected while records are in flight.
type connectorFault string

const (
	tapKilled    connectorFault = "the tap's node is killed"
	sinkKilled   connectorFault = "the sink's node is killed"
	bothKilled   connectorFault = "the nodes of the tap and the sink are killed"
	serverKilled connectorFault = "the server is killed"
	serverFrozen connectorFault = "the server is frozen"
)

// A faultyServer is the external system behind a connector, which a test can kill, restart, freeze and thaw.
type faultyServer interface {
	Kill()
	Start()
	Freeze()
	Thaw()
}

// The servers' passwords. Pipeline files refer to them as ${PASSWORD}.
const (
	redisPassword = "s3cret-of-redis"
	kafkaPassword = "s3cret-of-kafka"
	httpPassword  = "s3cret-of-endpoint"
	wrongPassword = "s3cret-that-is-wrong"
)

var credentials = []string{redisPassword, kafkaPassword, httpPassword, wrongPassword, servertest.PostgresPassword, servertest.MinIOSecret}

// A connectorRig is the fixture of one connector test case: a cluster of nodes, and the connector's server.
type connectorRig struct {
	*testCluster
	server   faultyServer // nil if there is none, or if the test does not control it
	volatile bool         // the server loses its data when it is killed

	pool   *serverPool      // nil if the rig has its own servers
	suffix string           // distinguishes the rig's table, stream or bucket from others in the pool
	script *strings.Builder // a shell script that reproduces the test's steps; may be nil

	// formatInput returns what the cases of files and brokers add in place of input line n. It may be nil.
	formatInput func(n int) string
}

func newConnectorRig(t *testing.T, nodeSpecs ...string) *connectorRig {
	tier.Need(t, "perl")
	r := &connectorRig{testCluster: newTestCluster(t, "", nodeSpecs...)}
	r.waitTimeout = *faultWaitTimeout
	return r
}

func (r *connectorRig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// logStep appends a line to the reproduction script, if there is one.
func (r *connectorRig) logStep(format string, args ...any) {
	if r.script != nil {
		fmt.Fprintf(r.script, format+"\n", args...)
	}
}

// faultSchedule returns the faults to inject: round, repeated -fault-rounds times, without those that do not apply to
// the server. In the gate tier it returns only gateKill.
func (r *connectorRig) faultSchedule(gateKill connectorFault, round []connectorFault) []connectorFault {
	if tier.Running == tier.Gate {
		return []connectorFault{gateKill}
	}
	return slices.DeleteFunc(slices.Repeat(round, *faultRounds), func(fault connectorFault) bool {
		return fault == serverKilled && (r.server == nil || r.volatile) || fault == serverFrozen && r.server == nil
	})
}

func (r *connectorRig) startPipeline(pipeline string) {
	r.writeFile("weir.yaml", pipeline)
	for _, n := range r.nodes {
		n.start()
	}
}

// awaitHealthy is like awaitStatus, but fails the test if the pipeline fails or produces dead letters.
func (r *connectorRig) awaitHealthy(what string, ok func(api.Status) bool) api.Status {
	r.t.Helper()
	return r.awaitStatus(what, func(st api.Status) bool {
		if len(st.Pipelines) != 1 {
			return false
		}
		if p := st.Pipelines[0]; p.State == "failed" || len(p.Dead) > 0 {
			r.failWithLogs(fmt.Sprintf("%s; the pipeline is %s with dead letters %v: %s", what, p.State, p.Dead, p.Reason))
		}
		if ok(st) {
			return true
		}
		time.Sleep(80 * time.Millisecond) // Poll slowly: a status costs more than the records do.
		return false
	})
}

func recordsInFlight(st api.Status) (n int64) {
	for _, e := range st.Edges {
		n += e.InflightRecords
	}
	return n
}

// awaitRetryReason waits until the status explains why role is retrying, and checks that no credential is exposed in
// that state.
func (r *connectorRig) awaitRetryReason(role string) {
	r.t.Helper()
	retries := regexp.MustCompile(`role ` + role + ` on \S+ tries again: `)
	st := r.awaitHealthy("the status to say why "+role+" waits", func(st api.Status) bool {
		return retries.MatchString(st.Pipelines[0].Reason)
	})
	r.t.Logf("%s: %s", st.Pipelines[0].State, st.Pipelines[0].Reason)
	r.checkAPIHidesCredentials()
}

// waitOutFreeze sleeps for -fault-freeze, and checks that the pipeline has not failed.
func (r *connectorRig) waitOutFreeze() {
	r.t.Helper()
	time.Sleep(*faultFreeze)
	r.awaitHealthy("a status", func(api.Status) bool { return true })
}

// stopAndCheck shuts the nodes down gracefully, so that they flush their output, and checks for exposed credentials.
func (r *connectorRig) stopAndCheck() {
	r.t.Helper()
	r.checkAPIHidesCredentials()
	for _, n := range slices.Backward(r.nodes) {
		n.stopGracefully()
	}
	r.checkDiskHidesCredentials()
}

func (r *connectorRig) checkNoCredentials(where string, text []byte) {
	r.t.Helper()
	for _, secret := range credentials {
		if i := bytes.Index(text, []byte(secret)); i >= 0 {
			r.t.Errorf("%s shows a credential: %q", where, text[max(0, i-200):i+len(secret)])
		}
	}
}

// checkAPIHidesCredentials searches for credentials in what a node serves to the status page, Prometheus and the CLI.
func (r *connectorRig) checkAPIHidesCredentials() {
	r.t.Helper()
	n := r.nodes[0]
	client := http.Client{Timeout: r.waitTimeout, Transport: &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(context.Context, string, string) (net.Conn, error) { return net.Dial("unix", n.socket()) },
	}}
	for _, path := range []string{"/v1/status", "/v1/events?follow=false", "/v1/why", "/v1/nodes/" + n.name, "/v1/dead", "/v1/jobs", "/metrics", "/readyz?verbose=true"} {
		res, err := client.Get("http://localhost" + path)
		r.must(err)
		body, err := io.ReadAll(res.Body)
		res.Body.Close()
		r.must(err)
		if res.StatusCode != http.StatusOK && res.StatusCode != http.StatusServiceUnavailable {
			r.t.Errorf("%s: %s: %s", path, res.Status, body)
		}
		r.checkNoCredentials(path, body)
	}
}

// checkDiskHidesCredentials searches for credentials in the nodes' stderr and data directories, which include the Raft
// log.
func (r *connectorRig) checkDiskHidesCredentials() {
	r.t.Helper()
	for _, n := range r.nodes {
		for _, top := range []string{n.name, n.name + ".log"} {
			r.must(filepath.WalkDir(r.path(top), func(path string, d fs.DirEntry, err error) error {
				if err != nil || !d.Type().IsRegular() {
					return err
				}
				text, err := os.ReadFile(path)
				r.checkNoCredentials(path, text)
				return err
			}))
		}
	}
}

// runWeir runs a weir command in the nodes' environment, and checks that its output has no credential.
func (r *connectorRig) runWeir(args ...string) (output string, code int) {
	r.t.Helper()
	cmd := exec.Command("timeout", append([]string{fmt.Sprint(r.waitTimeout.Seconds()), "weir"}, args...)...)
	cmd.Dir, cmd.Env = r.dir, append(os.Environ(), r.env...)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		r.t.Fatal(err)
	}
	r.checkNoCredentials("weir "+args[0], out)
	return string(out), cmd.ProcessState.ExitCode()
}

// padding returns the unique payload of input line n.
func padding(n int) string {
	return fmt.Sprintf("%x%[1]x", sha256.Sum256(fmt.Append(nil, n)))
}

// inputLines returns the input lines in the range [first, end), without newlines.
func inputLines(first, end int) (lines []string) {
	for n := first; n < end; n++ {
		lines = append(lines, fmt.Sprintf(`{"n":%d,"pad":"%s"}`, n, padding(n)))
	}
	return lines
}

// input is like inputLines, but applies formatInput.
func (r *connectorRig) input(first, end int) []string {
	texts := inputLines(first, end)
	if r.formatInput != nil {
		for i := range texts {
			texts[i] = r.formatInput(first + i)
		}
	}
	return texts
}

func joinTextLines(lines []string) []byte { return []byte(strings.Join(lines, "\n") + "\n") }

func (r *connectorRig) appendLines(name string, lines []string) {
	r.t.Helper()
	f, err := os.OpenFile(r.path(name), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	r.must(err)
	_, err = f.Write(joinTextLines(lines))
	r.must(err)
	r.must(f.Close())
}

// A storedLine is a line that a sink has stored. id is the ID by which a reader can detect duplicates, if the store
// keeps one.
type storedLine struct{ line, id string }

func parseStoredLines(text []byte) (all []storedLine) {
	for line := range strings.Lines(string(text)) {
		all = append(all, storedLine{line: strings.TrimSuffix(line, "\n")})
	}
	return all
}

// readStoredLines reads the lines of a file, which need not exist yet.
func (r *connectorRig) readStoredLines(name string) []storedLine {
	text, err := os.ReadFile(r.path(name))
	if !os.IsNotExist(err) {
		r.must(err)
	}
	return parseStoredLines(text)
}

// countOccurrences returns how often each input line was stored. Every stored line must be an intact input line, and
// all its copies must have the same ID.
func (r *connectorRig) countOccurrences(all []storedLine, lines int) []int {
	r.t.Helper()
	counts, ids, owners := make([]int, lines), make([]string, lines), make(map[string]int)
	for _, a := range all {
		var row struct{ N int }
		if err := json.Unmarshal([]byte(a.line), &row); err != nil || row.N < 0 || row.N >= lines || a.line != inputLines(row.N, row.N+1)[0] {
			r.t.Fatalf("this is no line of the input: %q", a.line)
		}
		if counts[row.N]++; counts[row.N] > 1 && ids[row.N] != a.id {
			r.t.Fatalf("line %d has arrived with the IDs %s and %s", row.N, ids[row.N], a.id)
		}
		if other, ok := owners[a.id]; ok && a.id != "" && other != row.N {
			r.t.Fatalf("lines %d and %d have the same ID %s", other, row.N, a.id)
		}
		ids[row.N], owners[a.id] = a.id, row.N
	}
	return counts
}

// checkCounts fails the test if a line is missing, or if line n was stored more than maxCount(n) times.
func (r *connectorRig) checkCounts(when string, counts []int, maxCount func(n int) int) {
	r.t.Helper()
	var lost, repeated []int
	for n, count := range counts {
		if count == 0 {
			lost = append(lost, n)
		} else if count > maxCount(n) {
			repeated = append(repeated, n)
		}
	}
	for what, lines := range map[string][]int{"are missing": lost, "have arrived too often": repeated} {
		if len(lines) > 0 {
			r.t.Errorf("%s: %d of %d lines %s, the first of them %v", when, len(lines), len(counts), what, lines[:min(len(lines), 10)])
		}
	}
}
