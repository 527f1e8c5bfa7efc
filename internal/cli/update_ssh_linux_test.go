package cli

import (
	"os/exec"
	"testing"

	"weir/internal/tier"
)

// TestUpdateOn checks that an update over ssh knows which modules a function has imported on the host.
func TestUpdateOn(t *testing.T) {
	tier.In(t, tier.E2E)
	parallelWithNodes(t, 2)
	weir, err := exec.LookPath("weir")
	if err != nil {
		t.Fatal(err)
	}
	l := newSSHLab(t, weir)
	l.write("weir.yaml", "pipeline: p\ngraph: in -> work -> out\nroles:\n  in: {tap: {file: in.txt}}\n"+
		"  work: {function: 'shop.work:scale'}\n  out: {sink: {file: out.txt}}\n")
	const update = "weir run weir.yaml --data-dir state --update --on a && cat out.txt"
	l.expectOutput(`mkdir shop; cd shop; touch __init__.py; echo RATE = 2 | tee rates.py >unused.py
printf 'from shop import rates\ndef scale(n): return n * rates.RATE\n' >work.py; cd ..; echo 10 >in.txt; `+update, "20\n")
	l.expectOutput("echo RATE = 30 >shop/unused.py; "+update, "20\n", "update: nothing to do")
	l.expectOutput("echo RATE = 30 >shop/rates.py; "+update, "300\n", "starting over, because shop/rates.py of role work has changed")
}
