package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/pflag"

	"weir/internal/failure/exitcode"
	"weir/internal/run/supervisor"
	"weir/node/api"
)

// A fakeNodeConfig scripts the fake nodes with which the process supervision of "weir up" is tested. Each fake node is
// a process of the test binary, and receives the configuration as JSON in its environment.
type fakeNodeConfig struct {
	Dir   string            // each node writes its PID to the file NAME here, and NAME.acted after its scripted behavior
	Nodes map[string]string // the scripted behavior of each node; see fakeNodeMain for the values
	// EndAt is the number of the status request at which the pipeline finishes, or fails if Fail is set. 0 means never.
	EndAt int
	Fail  *api.Pipeline
}

// fakeNodeMain replaces "weir start" in a child of "weir up". Unless it is scripted to misbehave, it follows the same
// protocol: it sends the hello line, serves the status if it is the first node, and exits on SIGTERM.
func fakeNodeMain(args []string) int {
	var cfg fakeNodeConfig
	if err := json.Unmarshal([]byte(os.Getenv(fakeNodesEnv)), &cfg); err != nil {
		return 99
	}
	flags := pflag.NewFlagSet("start", pflag.ContinueOnError)
	flags.ParseErrorsAllowlist.UnknownFlags = true
	id := flags.String("id", "", "")
	socket := flags.String("socket", "", "")
	join := flags.String("join", "", "")
	if err := flags.Parse(args); err != nil {
		return 99
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT, supervisor.ParentDeathSignal)
	defer stop()
	if err := os.WriteFile(filepath.Join(cfg.Dir, *id), []byte(strconv.Itoa(os.Getpid())), 0o600); err != nil {
		return 99
	}
	out := os.NewFile(supervisor.HelloFD, "hello")
	behavior := cfg.Nodes[*id]
	switch behavior {
	case "refuse":
		_ = supervisor.SendHello(out, "", exitcode.Error{Code: exitcode.Config, Err: errors.New("run nosuch: no program of that name on PATH")})
		return exitcode.Config
	case "mute":
		fmt.Fprintln(os.Stderr, "panic: a bug")
		return 2
	case "deaf":
		signal.Ignore(syscall.SIGTERM)
	}
	addr := "127.0.0.1:1"
	if *join != "" && *join != addr {
		return 98
	}
	var l net.Listener
	if *socket != "" { // Listen before the hello, as a real node does.
		var err error
		if l, err = api.Listen(*socket); err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 97
		}
	}
	_ = supervisor.SendHello(out, addr, exitcode.Error{})
	switch {
	case behavior == "die":
		fmt.Fprintf(os.Stderr, "weir: disk full: /x\n")
		return 74
	case behavior == "leave":
		fmt.Fprintln(os.Stderr, "a log line")
		return 0
	case behavior == "chatter":
		fmt.Fprintf(os.Stderr, "one\r\ntwo\n%s\nlast", strings.Repeat("x", 12<<10))
	}
	if err := os.WriteFile(filepath.Join(cfg.Dir, *id+".acted"), nil, 0o600); err != nil {
		return 99
	}
	if l != nil {
		routes := api.NewTable(ctx, api.Config{Source: &fakeStatusSource{cfg: cfg, id: *id}})
		api.Add(routes, api.RightAdmin, "POST /v1/pipelines/p/audit", "Pass the audit that ends a run",
			func(context.Context, *struct{}) (*api.Answer[api.Audit], error) { return api.Reply(api.Audit{}, nil) })
		if err := api.Serve(ctx, l, routes); err != nil {
			return 96
		}
		return 0
	}
	<-ctx.Done()
	if behavior == "slow" {
		time.Sleep(6 * time.Second) // longer than a failed run would wait
	}
	return 0
}

// A fakeStatusSource reports a cluster whose pipeline advances with each status request.
type fakeStatusSource struct {
	cfg fakeNodeConfig
	id  string

	mu        sync.Mutex
	polls     int
	elections []api.Election
}

func (s *fakeStatusSource) Status(context.Context) (api.Status, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.allActed() {
		s.polls++
	}
	n := uint64(s.polls)
	if s.elections == nil {
		s.elections = []api.Election{{Term: 1, Leader: s.id, CommittedMS: 1}}
	}
	if last := len(s.elections) - 1; last == 0 && s.hasStarted("work-1") {
		s.elections = append(s.elections, api.Election{Term: 2, Leader: "work-1", CommittedMS: 2})
	} else if !s.isAlive(s.elections[last].Leader) {
		s.elections = append(s.elections, api.Election{Term: s.elections[last].Term + 1, Leader: "work-2", CommittedMS: time.Now().UnixMilli()})
	}
	p := api.Pipeline{Name: "p", State: "running", LinesIn: 1000 * n, RecordsIn: 10 * n, RecordsOut: 9 * n, LinesOut: 900 * n, Duplicates: 1}
	if end := s.cfg.EndAt; end > 0 && s.polls >= end {
		p.State = "finished"
		if s.cfg.Fail != nil {
			p.State, p.Reason, p.ExitCode = "failed", s.cfg.Fail.Reason, s.cfg.Fail.ExitCode
		}
	}
	leader := s.elections[len(s.elections)-1]
	return api.Status{
		Cluster: "c", Quorum: true, Leader: leader.Leader, Term: leader.Term, Elections: s.elections,
		Nodes:     []api.Node{{ID: s.id, State: "alive", HeldBytes: 1 << 20}, {ID: "work-1", State: "alive", HeldBytes: 3 << 20}},
		Edges:     []api.Edge{{Pipeline: "p", From: "in", To: "work", RecordsTotal: 10 * n, DeliveriesTotal: 10*n + 1, RedeliveredTotal: 1, P99US: 1200}},
		Pipelines: []api.Pipeline{p},
	}, nil
}

// allActed reports whether all nodes have performed their scripted behavior. The pipeline does not advance until then.
func (s *fakeStatusSource) allActed() bool {
	for id := range s.cfg.Nodes {
		if !s.hasStarted(id+".acted") && s.isAlive(id) {
			return false
		}
	}
	return true
}

// hasStarted reports whether the file id exists, which a node creates when it starts.
func (s *fakeStatusSource) hasStarted(id string) bool {
	_, err := os.Stat(filepath.Join(s.cfg.Dir, id))
	return err == nil
}

// isAlive reports whether the named node has not exited. Its parent reaps it immediately, so there are no zombies.
func (s *fakeStatusSource) isAlive(id string) bool {
	pid, err := os.ReadFile(filepath.Join(s.cfg.Dir, id))
	if errors.Is(err, os.ErrNotExist) {
		return true // not started yet
	}
	_, err = os.Stat("/proc/" + string(pid))
	return err == nil
}
