package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/exitcode"
	"weir/node/api"
)

// handStatus is a cluster by hand that somebody changes.
func handStatus() api.Status {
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

func TestStatusByHand(t *testing.T) {
	b := new(strings.Builder)
	if err := writeStatus(b, handStatus()); err != nil {
		t.Fatal(err)
	}
	b.WriteString("\n---\n\n")
	waiting := api.Status{Cluster: "4afe66061f0d2c3b", Nodes: handStatus().Nodes[1:]}
	if err := writeStatus(b, waiting); err != nil {
		t.Fatal(err)
	}
	golden(t, "status-hand.txt", b.String())
}

func TestStatusLeader(t *testing.T) {
	for _, c := range []struct {
		name    string
		change  func(*api.Status)
		id, pid string // Both are empty if no node leads.
	}{
		{"a leader", func(*api.Status) {}, "n1\n", "10\n"},
		{"before the first election", func(st *api.Status) { st.Leader = "" }, "", ""},
		{"no quorum", func(st *api.Status) { st.Quorum = false }, "", ""},
		{"the leader has just died", func(st *api.Status) { st.VotersThere = []string{"db-1"} }, "", ""},
		{"the leader is not in the roster", func(st *api.Status) { st.Nodes = st.Nodes[:1] }, "", ""},
	} {
		st := handStatus()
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
		st := handStatus()
		st.Quorum = false
		st.Nodes[1].VoteLost = lost
		b := new(strings.Builder)
		writeNodes(b, st, false)
		if !strings.Contains(b.String(), want) {
			t.Errorf("the last leader's vote is not %q:\n%s", want, b)
		}
	}
}

func TestStatusNamesHandoverAndRisks(t *testing.T) {
	st := handStatus()
	st.Elections = []api.Election{{Reason: "long ago"}, {Reason: "n2 handed over"}}
	st.Risks = []api.Risk{{Zone: "z", Quorum: true, Roles: []string{"p/w"}}, {Machine: "m", Roles: []string{"p/w"}}}
	const want = "alive\nn2 handed over\nlosing zone z would stop the quorum, p/w\nlosing machine m would stop p/w\n"
	b := new(strings.Builder)
	if err := writeStatus(b, st); err != nil || !strings.Contains(b.String(), want) {
		t.Errorf("the status lacks %q (%v):\n%s", want, err, b)
	}
}

// Other programs read the JSON of a status: a key may be added, none may go or change its type.
func TestStatusKeys(t *testing.T) {
	b := new(strings.Builder)
	writeKeys(b, reflect.TypeFor[api.Status](), "")
	golden(t, "status-keys.txt", b.String())
}

// writeKeys writes a line for each key of the JSON of a struct type, and below it those of the structs it holds.
func writeKeys(b *strings.Builder, of reflect.Type, indent string) {
	for field := range of.Fields() {
		typ, list := field.Type, ""
		if typ.Kind() == reflect.Slice {
			typ, list = typ.Elem(), " list of"
		}
		fmt.Fprintf(b, "%s%s:%s %s\n", indent, field.Tag.Get("json"), list, typ.Kind())
		if typ.Kind() == reflect.Struct {
			writeKeys(b, typ, indent+"  ")
		}
	}
}

func TestPlanText(t *testing.T) {
	b := new(strings.Builder)
	for _, plan := range []api.Plan{
		{Pipeline: "enrich", Next: 1, Changes: []string{"+ role a (each)"}, Lacks: []string{"no node serves role a yet"}},
		{Pipeline: "enrich", Version: 3, Next: 4, Changes: []string{"~ role a: send default -> split", "- edge a -> b"}},
		{Pipeline: "enrich", Version: 4, Next: 4, Lacks: []string{"n3: role a runs another program than this file: start the node again with it"}},
	} {
		b.WriteString(planText(plan))
		b.WriteString("\n")
	}
	golden(t, "plan.txt", b.String())
}

// blocks is a writer that keeps what it is given, and ends ctx at the nth time.
type blocks struct {
	texts []string
	n     int
	end   func()
}

func (b *blocks) Write(p []byte) (int, error) {
	b.texts = append(b.texts, string(p))
	if len(b.texts) == b.n {
		b.end()
	}
	return len(p), nil
}

// What is watched is shown once a second; who does not answer is said, and asked again.
func TestWatch(t *testing.T) {
	t.Setenv("XDG_RUNTIME_DIR", t.TempDir())
	for _, asJSON := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(context.Background())
			defer cancel()
			b := &blocks{n: 3, end: cancel}
			start := time.Now()
			cfg := statusConfig{Watch: true, JSON: asJSON}
			var errs strings.Builder
			if err := (view{cfg.text, cfg.JSON}).watch(ctx, b, &errs); !errors.Is(err, exitcode.ErrInterrupted) {
				t.Errorf("it ends with %v", err)
			}
			text := strings.Join(b.texts, "")
			if took := time.Since(start); took != 2*watchEvery || len(b.texts) != 3 {
				t.Errorf("%d blocks in %v", len(b.texts), took)
			}
			if asJSON && (text != "" || strings.Count(errs.String(), "; asking again\n") != 3) || !asJSON && strings.Count(text, "; asking again\n\nno node of yours") != 2 {
				t.Errorf("it shows %q", text)
			}
		})
	}
	cfg := statusConfig{Watch: true, Addr: "nowhere"}
	if err := (view{cfg.text, cfg.JSON}).watch(context.Background(), io.Discard, io.Discard); !errors.Is(err, api.ErrAddress) {
		t.Errorf("an address that is none: %v", err)
	}
}

// Without a quorum the first line says that data flows only of the pipelines that run.
func TestLeadershipWithoutAQuorum(t *testing.T) {
	for want, states := range map[string][]string{
		"graph frozen":                                 {"finished"},
		"data flows on, graph frozen":                  {"running", "finished"},
		"data waits, graph frozen":                     {"waiting", "paused"},
		"data flows on in p0, not in p1, graph frozen": {"running", "waiting"},
	} {
		st := api.Status{Epoch: 9, Voters: []string{"a", "b", "c"}, VotersThere: []string{"a"}}
		for i, state := range states {
			st.Pipelines = append(st.Pipelines, api.Pipeline{Name: fmt.Sprintf("p%d", i), State: state})
		}
		if got := leadership(st); got != "NO QUORUM (1/3 voters): "+want {
			t.Errorf("%v: %s, want %s", states, got, want)
		}
	}
}
