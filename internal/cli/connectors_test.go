package cli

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

	"weir/internal/tier"
	"weir/node/api"
	"weir/node/servertest"
)

// The suites of connectors: TestTapsUnderFaults, TestSinksUnderFaults and TestConnectorsRefused. This file has what they share.

var (
	faultRounds   = flag.Int("fault-rounds", tier.Size(1, 4), "how often each connector gets each fault")
	faultFreeze   = flag.Duration("fault-freeze", tier.Size(time.Second, 45*time.Second), "how long a connector's server is frozen")
	faultPatience = flag.Duration("fault-patience", patience, "how long the suites of connectors wait for a state")
)

// An upset is a fault that hits while records are in flight.
type upset string

const (
	tapKilled    upset = "the tap's node is killed"
	sinkKilled   upset = "the sink's node is killed"
	bothKilled   upset = "the nodes of the tap and the sink are killed"
	serverKilled upset = "the server is killed"
	serverFrozen upset = "the server is frozen"
)

// A faultyServer is the other end of a connector.
type faultyServer interface {
	Kill()
	Start()
	Freeze()
	Thaw()
}

// The passwords of the servers. Pipeline files name them as ${PASSWORD}.
const (
	redisPassword = "s3cret-of-redis"
	kafkaPassword = "s3cret-of-kafka"
	httpPassword  = "s3cret-of-endpoint"
	wrongPassword = "s3cret-that-is-wrong"
)

var credentials = []string{redisPassword, kafkaPassword, httpPassword, wrongPassword, servertest.PostgresPassword, servertest.MinIOSecret}

// A rig is the nodes of one case, and its server.
type rig struct {
	*hand
	server   faultyServer // nil: there is none, or it is not ours
	volatile bool         // The server would lose its data if it were killed.

	pool   *serverPool      // nil: the rig has servers of its own
	suffix string           // of its table, stream or bucket, which keeps it apart from others in the pool
	script *strings.Builder // repeats what was done; nil: none is kept
}

func newRig(t *testing.T, places ...string) *rig {
	tier.Need(t, "perl")
	r := &rig{hand: newHand(t, "", places...)}
	r.patience = *faultPatience
	return r
}

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// note adds a line to the script.
func (r *rig) note(format string, args ...any) {
	if r.script != nil {
		fmt.Fprintf(r.script, format+"\n", args...)
	}
}

// upsets returns the faults of all rounds, without those that the server cannot have. The gate tier has only one kill.
func (r *rig) upsets(gateKill upset, round []upset) []upset {
	if tier.Running == tier.Gate {
		return []upset{gateKill}
	}
	return slices.DeleteFunc(slices.Repeat(round, *faultRounds), func(m upset) bool {
		return m == serverKilled && (r.server == nil || r.volatile) || m == serverFrozen && r.server == nil
	})
}

func (r *rig) run(pipeline string) {
	r.writeFile("weir.yaml", pipeline)
	for _, n := range r.nodes {
		n.start()
	}
}

// await is until for a pipeline that must neither fail nor make dead letters.
func (r *rig) await(what string, ok func(api.Status) bool) api.Status {
	r.t.Helper()
	return r.until(what, func(st api.Status) bool {
		if len(st.Pipelines) != 1 {
			return false
		}
		if p := st.Pipelines[0]; p.State == "failed" || len(p.Dead) > 0 {
			r.giveUp(fmt.Sprintf("%s; the pipeline is %s with dead letters %v: %s", what, p.State, p.Dead, p.Reason))
		}
		if ok(st) {
			return true
		}
		time.Sleep(80 * time.Millisecond) // between two looks, which cost more than the records do
		return false
	})
}

func recordsInFlight(st api.Status) (n int64) {
	for _, e := range st.Edges {
		n += e.InflightRecords
	}
	return n
}

// awaitReason waits until the status says why a role waits, and checks that no message has a credential meanwhile.
func (r *rig) awaitReason(role string) {
	r.t.Helper()
	retries := regexp.MustCompile(`role ` + role + ` on \S+ tries again: `)
	st := r.await("the status to say why "+role+" waits", func(st api.Status) bool {
		return retries.MatchString(st.Pipelines[0].Reason)
	})
	r.t.Logf("%s: %s", st.Pipelines[0].State, st.Pipelines[0].Reason)
	r.checkShown()
}

// stayFrozen lets the time of a freeze pass.
func (r *rig) stayFrozen() {
	r.t.Helper()
	time.Sleep(*faultFreeze)
	r.await("a status", func(api.Status) bool { return true })
}

// stop ends the nodes in good order, so that whatever they would still write is written.
func (r *rig) stop() {
	r.t.Helper()
	r.checkShown()
	for _, n := range slices.Backward(r.nodes) {
		n.leave()
	}
	r.checkStored()
}

func (r *rig) checkHidden(where string, text []byte) {
	r.t.Helper()
	for _, secret := range credentials {
		if at := bytes.Index(text, []byte(secret)); at >= 0 {
			r.t.Errorf("%s shows a credential: %q", where, text[max(0, at-200):at+len(secret)])
		}
	}
}

// checkShown looks for credentials in what the page, Prometheus and the commands get from a node.
func (r *rig) checkShown() {
	r.t.Helper()
	n := r.nodes[0]
	client := http.Client{Timeout: r.patience, Transport: &http.Transport{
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
		r.checkHidden(path, body)
	}
}

// checkStored looks for credentials in the nodes' logs and data directories, which hold the cluster's log.
func (r *rig) checkStored() {
	r.t.Helper()
	for _, n := range r.nodes {
		for _, top := range []string{n.name, n.name + ".log"} {
			r.must(filepath.WalkDir(r.path(top), func(path string, d fs.DirEntry, err error) error {
				if err != nil || !d.Type().IsRegular() {
					return err
				}
				text, err := os.ReadFile(path)
				r.checkHidden(path, text)
				return err
			}))
		}
	}
}

// weir runs a command with the variables of the nodes, and checks that it shows no credential.
func (r *rig) weir(args ...string) (said string, code int) {
	r.t.Helper()
	cmd := exec.Command("timeout", append([]string{fmt.Sprint(r.patience.Seconds()), "weir"}, args...)...)
	cmd.Dir, cmd.Env = r.dir, append(os.Environ(), r.env...)
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState == nil {
		r.t.Fatal(err)
	}
	r.checkHidden("weir "+args[0], out)
	return string(out), cmd.ProcessState.ExitCode()
}

// padding is the text of line n. No other line has it.
func padding(n int) string {
	return fmt.Sprintf("%x%[1]x", sha256.Sum256(fmt.Append(nil, n)))
}

// inputLines returns the lines from first to before end, without newlines.
func inputLines(first, end int) (lines []string) {
	for n := first; n < end; n++ {
		lines = append(lines, fmt.Sprintf(`{"n":%d,"pad":"%s"}`, n, padding(n)))
	}
	return lines
}

func textOf(lines []string) []byte { return []byte(strings.Join(lines, "\n") + "\n") }

func (r *rig) appendLines(name string, lines []string) {
	r.t.Helper()
	f, err := os.OpenFile(r.path(name), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	r.must(err)
	_, err = f.Write(textOf(lines))
	r.must(err)
	r.must(f.Close())
}

// An arrival is a line in a store, with the ID by which a reader can recognize a duplicate, if the store has one.
type arrival struct{ line, id string }

func arrivalsOf(text []byte) (all []arrival) {
	for line := range strings.Lines(string(text)) {
		all = append(all, arrival{line: strings.TrimSuffix(line, "\n")})
	}
	return all
}

// fileArrivals reads a file, which need not be there yet.
func (r *rig) fileArrivals(name string) []arrival {
	text, err := os.ReadFile(r.path(name))
	if !os.IsNotExist(err) {
		r.must(err)
	}
	return arrivalsOf(text)
}

// tally returns how often each line has arrived. Each must be one of the input, whole, and its copies must have one ID.
func (r *rig) tally(all []arrival, lines int) []int {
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

// checkCounts fails for lines that are lost, or that have arrived more often than they may.
func (r *rig) checkCounts(when string, counts []int, most func(n int) int) {
	r.t.Helper()
	var lost, repeated []int
	for n, count := range counts {
		if count == 0 {
			lost = append(lost, n)
		} else if count > most(n) {
			repeated = append(repeated, n)
		}
	}
	for what, lines := range map[string][]int{"are missing": lost, "have arrived too often": repeated} {
		if len(lines) > 0 {
			r.t.Errorf("%s: %d of %d lines %s, the first of them %v", when, len(lines), len(counts), what, lines[:min(len(lines), 10)])
		}
	}
}
