package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/failure/exitcode"
	"weir/node/api"
)

// longRunningStatus returns the status of a manually started cluster whose pipelines are being changed.
func longRunningStatus() api.Status {
	return api.Status{
		Cluster: "4afe66061f0d2c3b", Epoch: 9, Leader: "n1", Term: 2, Quorum: true, Voters: []string{"n1"}, VotersThere: []string{"n1"},
		Elections: []api.Election{{Term: 2, Leader: "n1", CommittedMS: 1}},
		Nodes: []api.Node{
			{ID: "db-1", Addr: "10.0.0.3:7411", PID: 12, Roles: []string{"database", "errlog"}, State: "draining", MemoryBytes: 64 << 20},
			{ID: "n1", Addr: "10.0.0.1:7411", PID: 10, Roles: []string{}, Tags: []string{"gpu", "ssd"}, State: "alive", Voter: true, Leader: true, MemoryBytes: 64 << 20,
				StateHash: "0123456789abcdef"},
		},
		Edges: []api.Edge{{Pipeline: "enrich", From: "parser", To: "database", Links: 1, RecordsTotal: 100, RedeliveredTotal: 9, InflightRecords: 14,
			CreditLimit: 100, RetryRecords: 12, SuspectRecords: 2},
			{Pipeline: "enrich", From: "parser", To: "metrics", Links: 1, RecordsTotal: 100, DroppedTotal: 41}},
		Pipelines: []api.Pipeline{
			{Name: "enrich", Version: 3, Graph: "parser -> database", Roles: []string{"parser", "database"}, State: "paused",
				Reason: "weir resume enrich/database", Paused: []string{"enrich/database"},
				Ending: []string{"role facebook", "edge parser -> facebook"}, LinesIn: 10, RecordsIn: 1, Taps: []api.Tap{}},
			{Name: "video", Version: 1, Graph: "in -> encode -> out", Roles: []string{"in", "encode", "out"}, State: "waiting",
				Reason: "no node serves role encode with --tag gpu", Taps: []api.Tap{
					{Role: "tap", Partition: "in@db-1", Node: "db-1", Read: 1},
					{Role: "tap", Partition: "logs/1", Node: "db-1", Claim: 31, Read: 7000, Acked: 6990},
					{Role: "tap", Partition: "logs/2", Claim: 30},
					{Role: "tap", Partition: "logs/3", Node: "db-2", Claim: 34, Read: 12, Acked: 12, Done: true}}},
		},
	}
}

func TestStatusOfLongRunningCluster(t *testing.T) {
	b := new(strings.Builder)
	if err := new(statusConfig).writeStatus(b, longRunningStatus()); err != nil {
		t.Fatal(err)
	}
	b.WriteString("\n---\n\n")
	waiting := api.Status{Cluster: "4afe66061f0d2c3b", Nodes: longRunningStatus().Nodes[1:]}
	if err := new(statusConfig).writeStatus(b, waiting); err != nil {
		t.Fatal(err)
	}
	checkGolden(t, "status-hand.txt", b.String())
}

func TestStatusLeader(t *testing.T) {
	for _, c := range []struct {
		name    string
		change  func(*api.Status)
		id, pid string // both are empty if there is no leader
	}{
		{"a leader", func(*api.Status) {}, "n1\n", "10\n"},
		{"before the first election", func(st *api.Status) { st.Leader = "" }, "", ""},
		{"no quorum", func(st *api.Status) { st.Quorum = false }, "", ""},
		{"the leader has just died", func(st *api.Status) { st.VotersThere = []string{"db-1"} }, "", ""},
		{"the leader is not in the roster", func(st *api.Status) { st.Nodes = st.Nodes[:1] }, "", ""},
	} {
		st := longRunningStatus()
		c.change(&st)
		for pid, want := range map[bool]string{false: c.id, true: c.pid} {
			b := new(strings.Builder)
			failure, failed := errors.AsType[*exitcode.Error](writeLeader(b, st, pid))
			if b.String() != want || failed != (want == "") || failed && failure.Code != exitcode.Busy {
				t.Errorf("%s, --pid=%t: printed %q with the error %v, want %q", c.name, pid, b, failure, want)
			}
		}
	}
}

func TestNobodyLeadsWithoutQuorum(t *testing.T) {
	for lost, want := range map[bool]string{false: " votes ", true: " lost "} {
		st := longRunningStatus()
		st.Quorum = false
		st.Nodes[1].VoteLost = lost
		b := new(strings.Builder)
		new(statusConfig).writeNodes(b, st)
		if !strings.Contains(b.String(), want) {
			t.Errorf("the last leader's vote is not %q:\n%s", want, b)
		}
	}
}

func TestDebugColumnsRequireVerbose(t *testing.T) {
	st := longRunningStatus()
	st.Edges[0].CompressionRatio = 2
	for _, cfg := range []statusConfig{{}, {Verbose: true}} {
		b := new(strings.Builder)
		if err := cfg.writeStatus(b, st); err != nil {
			t.Fatal(err)
		}
		for _, column := range []string{"CLAIM", "COMPRESSION", "LIMIT", "STATE HASH"} {
			if shown := strings.Contains(b.String(), column); shown != cfg.Verbose {
				t.Errorf("--verbose=%t shows %s: %t\n%s", cfg.Verbose, column, shown, b)
			}
		}
	}
}

// An earlier manual finds the leader's PID with: weir status nodes | awk '/ leads / { print $(NF-2) }'.
func TestStatusNodesKeepsPIDPosition(t *testing.T) {
	cfg, b := statusConfig{Nodes: true}, new(strings.Builder)
	cfg.writeNodes(b, api.Status{Nodes: []api.Node{{ID: "a", PID: 42, Addr: "127.0.0.1:7411"}}})
	if fields := strings.Fields(b.String()); fields[len(fields)-3] != "42" {
		t.Errorf("the PID is not the third field from the end:%s", b)
	}
}

func TestStatusNamesHandoverAndRisks(t *testing.T) {
	st := longRunningStatus()
	st.Elections = []api.Election{{Reason: "long ago"}, {Reason: "n2 handed over"}}
	st.Risks = []api.Risk{{Zone: "z", Quorum: true, Roles: []string{"p/w"}}, {Machine: "m", Roles: []string{"p/w"}}}
	const want = "alive\nn2 handed over\nlosing zone z would stop the quorum, p/w\nlosing machine m would stop p/w\n"
	b := new(strings.Builder)
	if err := new(statusConfig).writeStatus(b, st); err != nil || !strings.Contains(b.String(), want) {
		t.Errorf("the status lacks %q (%v):\n%s", want, err, b)
	}
}

// TestStatusKeys guards the status JSON, which other programs parse. Keys may be added, but none may be removed or
// change its type.
func TestStatusKeys(t *testing.T) {
	b := new(strings.Builder)
	writeJSONKeys(b, reflect.TypeFor[api.Status](), "")
	checkGolden(t, "status-keys.txt", b.String())
}

// writeJSONKeys writes a line for each JSON key of structType, and recurses into nested structs.
func writeJSONKeys(b *strings.Builder, structType reflect.Type, indent string) {
	for field := range structType.Fields() {
		if field.Tag.Get("json") == "-" {
			continue
		}
		typ, list := field.Type, ""
		if typ.Kind() == reflect.Slice {
			typ, list = typ.Elem(), " list of"
		}
		fmt.Fprintf(b, "%s%s:%s %s\n", indent, field.Tag.Get("json"), list, typ.Kind())
		if typ.Kind() == reflect.Struct {
			writeJSONKeys(b, typ, indent+"  ")
		}
	}
}

func TestFormatPlan(t *testing.T) {
	b := new(strings.Builder)
	for _, plan := range []api.Plan{
		{Pipeline: "enrich", Next: 1, Changes: []string{"+ role a (each)"}, Lacks: []string{"no node serves role a yet"}},
		{Pipeline: "enrich", Version: 3, Next: 4, Changes: []string{"~ role a: send default -> split", "- edge a -> b"}},
		{Pipeline: "enrich", Version: 4, Next: 4, Lacks: []string{"n3: role a runs a different program from this file: start the node again with it"}},
	} {
		b.WriteString(formatPlan(plan))
		b.WriteString("\n")
	}
	checkGolden(t, "plan.txt", b.String())
}

// A cancelingWriter records each write, and calls cancel at the nth one.
type cancelingWriter struct {
	texts  []string
	n      int
	cancel func()
}

func (b *cancelingWriter) Write(p []byte) (int, error) {
	b.texts = append(b.texts, string(p))
	if len(b.texts) == b.n {
		b.cancel()
	}
	return len(p), nil
}

// TestWatch checks that a view is refreshed every second, and that an unreachable node is reported and polled again.
func TestWatch(t *testing.T) {
	t.Setenv("XDG_RUNTIME_DIR", t.TempDir())
	for _, asJSON := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(context.Background())
			defer cancel()
			b := &cancelingWriter{n: 3, cancel: cancel}
			start := time.Now()
			cfg := statusConfig{Watch: true, JSON: asJSON}
			var errs strings.Builder
			if err := (liveView{cfg.fetchAndFormat, cfg.JSON, cfg.Addr}).watch(ctx, b, &errs); !errors.Is(err, exitcode.ErrInterrupted) {
				t.Errorf("it ends with %v", err)
			}
			text := strings.Join(b.texts, "")
			if took := time.Since(start); took != 2*watchInterval || len(b.texts) != 3 {
				t.Errorf("%d blocks in %v", len(b.texts), took)
			}
			if asJSON && (text != "" || strings.Count(errs.String(), "; retrying\n") != 3) || !asJSON && strings.Count(text, "; retrying\n\nnone of your nodes is running on this machine") != 2 {
				t.Errorf("it shows %q", text)
			}
		})
	}
	cfg := statusConfig{Watch: true, Addr: "nowhere"}
	if err := (liveView{cfg.fetchAndFormat, cfg.JSON, cfg.Addr}).watch(context.Background(), io.Discard, io.Discard); !errors.Is(err, api.ErrAddress) {
		t.Errorf("an address that is none: %v", err)
	}
}

// TestLeadershipWithoutAQuorum checks that the first line of a status claims flowing data only for running pipelines.
func TestLeadershipWithoutAQuorum(t *testing.T) {
	for want, states := range map[string][]string{
		"graph frozen":                                    {"finished"},
		"data still flows, graph frozen":                  {"running", "finished"},
		"data is waiting, graph frozen":                   {"waiting", "paused"},
		"data still flows in p0, not in p1, graph frozen": {"running", "waiting"},
	} {
		st := api.Status{Epoch: 9, Voters: []string{"a", "b", "c"}, VotersThere: []string{"a"}}
		for i, state := range states {
			st.Pipelines = append(st.Pipelines, api.Pipeline{Name: fmt.Sprintf("p%d", i), State: state})
		}
		if got := formatLeadership(st); got != "NO QUORUM (1/3 voters): "+want {
			t.Errorf("%v: %s, want %s", states, got, want)
		}
	}
}

func TestSlotOwnersInUsersTerms(t *testing.T) {
	for want, e := range map[string]api.Edge{
		"no node runs role b":                       {Key: "fork", Slots: map[string]int{"": 256}},
		"merged on x, y":                            {Key: "fork", Slots: map[string]int{"x": 100, "y": 156}},
		"by line, hashed into 256 slots: x has 256": {Key: "line", Slots: map[string]int{"x": 256}},
	} {
		var b strings.Builder
		e.Pipeline, e.From, e.To = "p", "a", "b"
		if writeSlotOwners(&b, e); b.String() != "p/a -> b: "+want+"\n" {
			t.Errorf("got %q, want %q", &b, want)
		}
	}
}

// TestWatchShowsTheEndOfARun checks that a view shows how a run has ended, and not that its node is gone.
func TestWatchShowsTheEndOfARun(t *testing.T) {
	var isGone atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("watch") != "true" || isGone.Swap(true) {
			panic(http.ErrAbortHandler)
		}
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprint(w, `{"pipelines":[{"name":"a","state":"finished"},{"name":"b","state":"failed","reason":"role x: no input"}]}`)
	}))
	defer server.Close()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	b := &cancelingWriter{n: 2, cancel: cancel}
	cfg := statusConfig{Watch: true, Addr: server.Listener.Addr().String()}
	err := liveView{cfg.fetchAndFormat, cfg.JSON, cfg.Addr}.watch(ctx, b, io.Discard)
	const want = "a finished\nb failed: role x: no input\n"
	if got := strings.Join(b.texts, ""); got != want+"\n"+want {
		t.Errorf("it shows %q and ends with %v, want %q twice", got, err, want)
	}
}
