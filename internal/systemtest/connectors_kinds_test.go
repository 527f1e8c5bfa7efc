package systemtest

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
	"weir/internal/servertest"
	"weir/internal/specfile"
	"weir/internal/tier"
	"weir/node/api"
)

// This file ensures that the connector test suites cover every kind of tap and sink that package kinds registers. A
// kind's test cases are written either in Go, or as a shell script in the connector's testdata.

// exemptKinds lists the kinds that need no test case, each with the reason.
var exemptKinds = map[string]string{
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
		maps.Copy(all, casesForKind(t, "tap", row.Name, tapCases, scriptedTap))
	}
	return all
}

func allSinkCases(t *testing.T) map[string]sinkCase {
	all := make(map[string]sinkCase)
	for _, row := range kinds.Sinks {
		maps.Copy(all, casesForKind(t, "sink", row.Name, sinkCases, scriptedSink))
	}
	return all
}

// casesForKind returns the test cases of one kind: those of inGo whose name begins with the kind, and one for the
// kind's script if it has one. side is "tap" or "sink".
func casesForKind[Case any](t *testing.T, side, kind string, inGo map[string]Case, scripted func(path string) Case) map[string]Case {
	cases := maps.Clone(inGo)
	maps.DeleteFunc(cases, func(name string, _ Case) bool { return strings.Fields(name)[0] != kind })
	script := filepath.Join("..", "connector", kind, "testdata", side+".sh")
	if _, err := os.Stat(script); err == nil {
		cases[kind+" script"] = scripted(script)
	}
	if len(cases) == 0 && exemptKinds[side+" "+kind] == "" {
		t.Errorf("no suite tests the %s %s: write %s, as contributing/testing.md describes", side, kind, script)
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

// tapToSinkPipeline connects a tap role directly to a sink.
const tapToSinkPipeline = "pipeline: p\ngraph: in -> out\nroles:\n  in: %s\n  out: {sink: %s}\n"

// traits returns the traits that weir derives for a tap role and a sink.
func (r *connectorRig) traits(tapRole, sink string) (connector.TapTraits, connector.SinkTraits) {
	r.t.Helper()
	f, err := specfile.Parse(r.path("weir.yaml"), fmt.Appendf(nil, tapToSinkPipeline, tapRole, sink), nil)
	r.must(err)
	return kinds.TapTraits(f.Roles["in"].Tap), kinds.SinkTraits(f.Roles["out"].Sink)
}

func scriptedTap(path string) tapCase {
	return func(r *connectorRig) (string, func(int, int)) {
		s := r.startConnectorScript(path)
		return "{tap: " + s.yaml() + "}", func(first, end int) { s.call("add", joinTextLines(inputLines(first, end))) }
	}
}

func scriptedSink(path string) sinkCase {
	return func(r *connectorRig) (string, func() []storedLine) {
		s := r.startConnectorScript(path)
		return s.yaml(), func() []storedLine { return parseStoredLines(s.call("read", nil)) }
	}
}

// A connectorScript drives a connector's testdata/tap.sh or sink.sh. The script has the subcommands serve, yaml, and
// add or read, which run the server, print the connector's configuration, and access the server's data.
type connectorScript struct {
	rig        *connectorRig
	path, addr string
	pgid       int        // the server's process group; 0 if no server is running
	exited     chan error // receives the result of the subcommand serve
}

func (r *connectorRig) startConnectorScript(path string) *connectorScript {
	path, err := filepath.Abs(path)
	r.must(err)
	s := &connectorScript{rig: r, path: path, addr: servertest.FreeAddr(), exited: make(chan error, 1)}
	r.t.Cleanup(s.Kill)
	s.Start()
	if s.pgid != 0 {
		r.server = s
	}
	return s
}

func (s *connectorScript) command(subcommand string) *exec.Cmd {
	cmd := exec.Command("sh", s.path, subcommand)
	cmd.Dir = s.rig.dir
	cmd.Env = append(os.Environ(), "ADDR="+s.addr)
	cmd.Stderr = os.Stderr
	return cmd
}

func (s *connectorScript) call(subcommand string, stdin []byte) []byte {
	cmd := s.command(subcommand)
	cmd.Stdin = bytes.NewReader(stdin)
	out, err := cmd.Output()
	if err != nil {
		s.rig.t.Fatalf("%s %s: %v", s.path, subcommand, err)
	}
	return out
}

func (s *connectorScript) yaml() string { return strings.TrimSpace(string(s.call("yaml", nil))) }

// Start runs the script's server. It returns once the server listens, or once the script exits because it has none.
func (s *connectorScript) Start() {
	cmd := s.command("serve")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	s.rig.must(cmd.Start())
	s.pgid = cmd.Process.Pid
	go func() { s.exited <- cmd.Wait() }() // exits after Kill
	s.rig.waitFor(s.path+" to listen", func() bool {
		select {
		case err := <-s.exited:
			s.pgid = 0
			s.rig.must(err)
			return true
		default:
			c, err := net.Dial("tcp", s.addr)
			return err == nil && c.Close() == nil
		}
	})
}

func (s *connectorScript) Kill() {
	if s.pgid != 0 {
		s.rig.must(syscall.Kill(-s.pgid, syscall.SIGKILL))
		<-s.exited
		s.pgid = 0
	}
}

func (s *connectorScript) Freeze() { s.rig.must(syscall.Kill(-s.pgid, syscall.SIGSTOP)) }

func (s *connectorScript) Thaw() { s.rig.must(syscall.Kill(-s.pgid, syscall.SIGCONT)) }

// registerSampleConnector makes the only change that a new connector needs outside its own directory.
func registerSampleConnector() {
	kinds.Taps = append(kinds.Taps, kinds.NewTapRow(sample.TapKind, nil))
	kinds.Sinks = append(kinds.Sinks, kinds.NewSinkRow(sample.SinkKind, nil))
}

// TestNewConnectorNeedsOnlyRegistration checks that lint, the schema, lag reporting and the test suites all pick up a
// connector once it is registered in package kinds.
func TestNewConnectorNeedsOnlyRegistration(t *testing.T) {
	tier.In(t, tier.Gate)
	r := newConnectorRig(t, "only=in gate out")
	r.appendLines("in.txt", inputLines(0, 30))
	r.writeFile("good.yaml", fmt.Sprintf(tapToSinkPipeline, "{tap: {sample: in.txt}}", "{sample: '127.0.0.1:1'}"))
	r.writeFile("bad.yaml", fmt.Sprintf(tapToSinkPipeline, "{tap: {sample: in.txt}, shared: true}", "discard"))
	expect := func(succeeds bool, want string, args ...string) {
		t.Helper()
		if output, code := r.runWeir(args...); (code == 0) != succeeds || !strings.Contains(output, want) {
			t.Errorf("weir %s: exit code %d, want %q in: %.500s", args, code, want, output)
		}
	}
	expect(false, "sample", "lint", "good.yaml")
	r.env = append(r.env, sampleConnectorEnv+"=1")
	expect(true, "", "lint", "good.yaml")
	expect(false, "shared, which is valid only with", "lint", "bad.yaml")
	expect(true, sample.TapKind.Doc, "schema")
	expect(true, sample.SinkKind.Doc, "schema")

	r.openGate(0)
	r.startPipeline(fmt.Sprintf(gatedPipeline, "{tap: {sample: in.txt}}"))
	r.awaitHealthy("a lag of 30 entries", func(st api.Status) bool {
		lag := st.Pipelines[0].Lag
		return len(lag) == 1 && lag[0].Unit == "entries" && lag[0].Behind == 30
	})
	r.openGate(30)
	r.stopAndCheck()

	// Run the suites in another process, since the other tests must not see the sample connector.
	suites := exec.Command(os.Args[0], "-test.v", "-test.run", "^Test(Taps|Sinks)UnderFaults$/^sample")
	suites.Env = append(os.Environ(), r.env...)
	out, err := suites.CombinedOutput()
	for _, suite := range []string{"TestTapsUnderFaults", "TestSinksUnderFaults"} {
		if err != nil || !bytes.Contains(out, []byte("--- PASS: "+suite+"/sample")) {
			t.Fatalf("%s has not passed the connector: %v\n%s", suite, err, out)
		}
	}
}
