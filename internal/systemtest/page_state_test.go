//go:build browser

package systemtest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"weir/internal/cli/clitest"
	"weir/internal/servertest"
	"weir/internal/tier"
	"weir/node/api"
)

// TestPageShowsVersionsOfCode checks that the page shows the version of a role's code, and warns when its nodes differ.
func TestPageShowsVersionsOfCode(t *testing.T) {
	tier.In(t, tier.E2E)
	tc := newTestCluster(t, `
pipeline: p
graph: in -> work -> out
roles:
  in:   {tap: {generate: {rate: 2, size: 10}}, records: line}
  work: {exec: [sh, work.sh], mode: line, procs: 1}
  out:  {sink: discard}
`, "n1=in work out", "n2=work")
	addr := servertest.FreeAddr()
	tc.nodes[0].flags = []string{"--http", addr}
	tc.writeFile("work.sh", "while read -r line; do echo old; done\n")
	tc.nodes[0].start()
	st := tc.awaitStatus("a version", func(st api.Status) bool { return isDelivering(st) && len(st.Pipelines[0].Code) == 1 })
	old := st.Pipelines[0].Code[0].Versions[0].Version
	page := openPage(t, "http://"+addr)
	page.waitForText("p", "Code: work "+old)
	page.waitForCount(".banner", 0)

	tc.writeFile("work.sh", "while read -r line; do echo new; done\n") // The process on n1 keeps running the old script.
	tc.nodes[1].start()
	page.waitForText(".banner", "The nodes of work run different code")
	page.waitForText(".banner", old+" on n1")
	page.click(".role", "work")
	page.waitForText(".detail tr", "n1\t"+old)
	page.checkAccessibility()
}

// TestPageShowsAFinishingPause checks that a pause counts the records that it is still finishing.
func TestPageShowsAFinishingPause(t *testing.T) {
	tier.In(t, tier.E2E)
	node, url := startPageNode(t, `
graph: in -> work -> out
roles:
  in:   {tap: {file: in.txt, follow: true}}
  work: {sh: 'touch started; until [ -e released ]; do sleep 0.1; done; cat', deadline: 10m}
  out:  {sink: discard}
`, "in work out", map[string]string{"in.txt": "one\n"})
	tc := node.cluster
	tc.waitFor("the program starts", func() bool { _, err := os.Stat(tc.path("started")); return err == nil })
	page := openPage(t, url)
	page.useToken(node.runWeir("token", "create", "test", "--can", "admin"))
	page.click("button", "Pause")
	page.waitForText("header .state", "paused, finishing 1 record")
	tc.writeFile("released", "")
	page.waitUntil(`document.querySelector("header .state").innerText === "paused"`)
}

// TestPageShowsTheEndOfARun checks that an open page shows how a run has ended, after its node has exited.
func TestPageShowsTheEndOfARun(t *testing.T) {
	tier.In(t, tier.E2E)
	for outcome, exitCode := range map[string]int{"finished": 0, "failed": 65} {
		t.Run(outcome, func(t *testing.T) {
			parallelWithNodes(t, 1)
			dir, addr := t.TempDir(), servertest.FreeAddr()
			pipeline := fmt.Sprintf("pipeline: p\ngraph: in -> work -> out\n"+
				"roles: {in: {tap: stdin}, work: {sh: 'until [ -e released ]; do sleep 0.1; done; exit %d'}, out: {sink: discard}}\n", exitCode)
			if err := os.WriteFile(filepath.Join(dir, "p.yaml"), []byte(pipeline), 0o600); err != nil {
				t.Fatal(err)
			}
			run := exec.CommandContext(t.Context(), "weir", "run", "p.yaml", "--http", addr)
			run.Dir, run.Env = dir, append(os.Environ(), "XDG_RUNTIME_DIR="+clitest.ShortTempDir(t))
			stdin, err := run.StdinPipe()
			if err == nil {
				err = run.Start()
			}
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = run.Wait() }) // The end of the test kills a run that has not ended.
			(&upRun{t: t, addr: "http://" + addr}).awaitStatus("the pipeline", func(st api.Status) bool { return len(st.Pipelines) == 1 })
			page := openPage(t, "http://"+addr)
			page.waitForText("header .state", "running")
			fmt.Fprintln(stdin, "a line")
			stdin.Close()
			page.waitForText(".why", "work limits it")
			if err := os.WriteFile(filepath.Join(dir, "released"), nil, 0o600); err != nil {
				t.Fatal(err)
			}
			page.waitForText(".banner", "The run has "+outcome)
			page.waitForText("header .state", outcome)
			page.waitForCount(".why", 0) // The advice was for a run that had not ended.
		})
	}
}
