package cli

import (
	"bytes"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/internal/connector/sample"
	"weir/internal/tier"
	"weir/node/api"
	"weir/node/servertest"
	"weir/node/spec"
)

// This file finds the cases of the suites for each row of the table of kinds.

// exempt says why a kind has no case.
var exempt = map[string]string{
	"tap generate": "It makes its own lines.",
	"tap http":     "Its client keeps the lines, and retries.",
	"tap put":      "Its client keeps the lines, and retries.",
	"tap jobs":     "Its input is in the cluster's log.",
	"sink discard": "It stores nothing.",
	"sink result":  "It takes only the records of jobs.",
}

func allTapCases(t *testing.T) map[string]tapCase {
	all := make(map[string]tapCase)
	for _, row := range kinds.Taps {
		maps.Copy(all, casesOf(t, "tap", row.Name, tapCases, scriptedTap))
	}
	return all
}

func allSinkCases(t *testing.T) map[string]sinkCase {
	all := make(map[string]sinkCase)
	for _, row := range kinds.Sinks {
		maps.Copy(all, casesOf(t, "sink", row.Name, sinkCases, scriptedSink))
	}
	return all
}

// casesOf returns the cases of one kind: those in Go whose first word is its name, and that of its script.
func casesOf[Case any](t *testing.T, end, kind string, inGo map[string]Case, scripted func(path string) Case) map[string]Case {
	cases := maps.Clone(inGo)
	maps.DeleteFunc(cases, func(name string, _ Case) bool { return strings.Fields(name)[0] != kind })
	script := filepath.Join("..", "connector", kind, "testdata", end+".sh")
	if _, err := os.Stat(script); err == nil {
		cases[kind+" script"] = scripted(script)
	}
	if len(cases) == 0 && exempt[end+" "+kind] == "" {
		t.Errorf("no suite tests the %s %s: write %s, as docs/tasks/testing.md describes", end, kind, script)
	}
	return cases
}

func TestEachKindHasACase(t *testing.T) {
	taps, sinks := allTapCases(t), allSinkCases(t)
	for name := range tapCases {
		if taps[name] == nil {
			t.Errorf("the case %q does not begin with a kind of tap", name)
		}
	}
	for name := range sinkCases {
		if sinks[name] == nil {
			t.Errorf("the case %q does not begin with a kind of sink", name)
		}
	}
}

// direct connects the role of a tap to a sink.
const direct = "pipeline: p\ngraph: in -> out\nroles:\n  in: %s\n  out: {sink: %s}\n"

func (r *rig) traits(tapRole, sink string) (connector.TapTraits, connector.SinkTraits) {
	r.t.Helper()
	f, err := spec.Parse(r.path("weir.yaml"), fmt.Appendf(nil, direct, tapRole, sink), nil)
	r.must(err)
	return kinds.TapTraits(f.Roles["in"].Tap), kinds.SinkTraits(f.Roles["out"].Sink)
}

func scriptedTap(path string) tapCase {
	return func(r *rig) (string, func(int, int)) {
		s := r.connectorScript(path)
		return "{tap: " + s.yaml() + "}", func(first, end int) { s.call("add", textOf(inputLines(first, end))) }
	}
}

func scriptedSink(path string) sinkCase {
	return func(r *rig) (string, func() []arrival) {
		s := r.connectorScript(path)
		return s.yaml(), func() []arrival { return arrivalsOf(s.call("read", nil)) }
	}
}

// A connectorScript is the tap.sh or sink.sh of a connector, and the server that it runs.
type connectorScript struct {
	rig        *rig
	path, addr string
	group      int        // of the server's processes; 0: there are none
	ended      chan error // gets the result of the verb serve
}

func (r *rig) connectorScript(path string) *connectorScript {
	path, err := filepath.Abs(path)
	r.must(err)
	s := &connectorScript{rig: r, path: path, addr: servertest.FreeAddr(), ended: make(chan error, 1)}
	r.t.Cleanup(s.Kill)
	s.Start()
	if s.group != 0 {
		r.server = s
	}
	return s
}

func (s *connectorScript) command(verb string) *exec.Cmd {
	cmd := exec.Command("sh", s.path, verb)
	cmd.Dir = s.rig.dir
	cmd.Env = append(os.Environ(), "ADDR="+s.addr)
	cmd.Stderr = os.Stderr
	return cmd
}

func (s *connectorScript) call(verb string, stdin []byte) []byte {
	cmd := s.command(verb)
	cmd.Stdin = bytes.NewReader(stdin)
	out, err := cmd.Output()
	if err != nil {
		s.rig.t.Fatalf("%s %s: %v", s.path, verb, err)
	}
	return out
}

func (s *connectorScript) yaml() string { return strings.TrimSpace(string(s.call("yaml", nil))) }

// Start returns when the server listens, or the script has ended because it has none.
func (s *connectorScript) Start() {
	cmd := s.command("serve")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	s.rig.must(cmd.Start())
	s.group = cmd.Process.Pid
	go func() { s.ended <- cmd.Wait() }() // Kill ends it.
	s.rig.waitFor(s.path+" to listen", func() bool {
		select {
		case err := <-s.ended:
			s.group = 0
			s.rig.must(err)
			return true
		default:
			c, err := net.Dial("tcp", s.addr)
			return err == nil && c.Close() == nil
		}
	})
}

func (s *connectorScript) Kill() {
	if s.group != 0 {
		s.rig.must(syscall.Kill(-s.group, syscall.SIGKILL))
		<-s.ended
		s.group = 0
	}
}

func (s *connectorScript) Freeze() { s.rig.must(syscall.Kill(-s.group, syscall.SIGSTOP)) }

func (s *connectorScript) Thaw() { s.rig.must(syscall.Kill(-s.group, syscall.SIGCONT)) }

// addSampleRows is all that a new connector needs outside its folder.
func addSampleRows() {
	kinds.Taps = append(kinds.Taps, kinds.NewTapRow(sample.TapKind, nil))
	kinds.Sinks = append(kinds.Sinks, kinds.NewSinkRow(sample.SinkKind, nil))
}

// TestNewConnector shows that lint, the schema, lag and the suites take up a connector by its rows.
func TestNewConnector(t *testing.T) {
	tier.In(t, tier.Gate)
	r := newRig(t, "only=in gate out")
	r.appendLines("in.txt", inputLines(0, 30))
	r.writeFile("good.yaml", fmt.Sprintf(direct, "{tap: {sample: in.txt}}", "{sample: '127.0.0.1:1'}"))
	r.writeFile("bad.yaml", fmt.Sprintf(direct, "{tap: {sample: in.txt}, shared: true}", "discard"))
	expect := func(succeeds bool, words string, args ...string) {
		t.Helper()
		if said, code := r.weir(args...); (code == 0) != succeeds || !strings.Contains(said, words) {
			t.Errorf("weir %s: exit code %d, want %q in: %.500s", args, code, words, said)
		}
	}
	expect(false, "sample", "lint", "good.yaml")
	r.env = append(r.env, sampleEnv+"=1")
	expect(true, "", "lint", "good.yaml")
	expect(false, "shared, which goes with", "lint", "bad.yaml")
	expect(true, sample.TapKind.Doc, "schema")
	expect(true, sample.SinkKind.Doc, "schema")

	r.openGate(0)
	r.run(fmt.Sprintf(gated, "{tap: {sample: in.txt}}"))
	r.await("a lag of 30 entries", func(st api.Status) bool {
		lag := st.Pipelines[0].Lag
		return len(lag) == 1 && lag[0].Unit == "entries" && lag[0].Behind == 30
	})
	r.openGate(30)
	r.stop()

	// The suites get a process of their own, since the other tests must not see the rows.
	suites := exec.Command(os.Args[0], "-test.v", "-test.run", "^Test(Taps|Sinks)UnderFaults$/^sample")
	suites.Env = append(os.Environ(), r.env...)
	out, err := suites.CombinedOutput()
	for _, suite := range []string{"TestTapsUnderFaults", "TestSinksUnderFaults"} {
		if err != nil || !bytes.Contains(out, []byte("--- PASS: "+suite+"/sample")) {
			t.Fatalf("%s has not passed the connector: %v\n%s", suite, err, out)
		}
	}
}
