//go:build browser

package cli

import (
	"testing"

	"weir/internal/tier"
	"weir/node/api"
	"weir/node/servertest"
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
