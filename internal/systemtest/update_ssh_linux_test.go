package systemtest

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

// TestPerInputOn checks that each input has its own output when a host does the work, and that dead letters from there keep an
// output from being emptied.
func TestPerInputOn(t *testing.T) {
	tier.In(t, tier.E2E)
	parallelWithNodes(t, 2)
	weir, err := exec.LookPath("weir")
	if err != nil {
		t.Fatal(err)
	}
	l := newSSHLab(t, weir)
	l.write("weir.yaml", "pipeline: p\ngraph: in -> work -> out\nroles:\n  in: {tap: {glob: 'in/*', deleted: keep}}\n"+
		"  work: {function: 'work:double'}\n  out: {sink: {file: 'out/{input}.txt'}}\n")
	l.write("work.py", "import os\ndef double(n): return [n + n + 0, os.path.basename(os.environ['HOME'])]\n")
	const update = "weir run weir.yaml --data-dir state --update --on a; echo $?; cat out/1.txt out/2.txt"
	l.expectOutput("mkdir in; echo 1 >in/1; echo 2 >in/2; "+update, "0\n[2,\"a\"]\n[4,\"a\"]\n")
	l.expectOutput(`echo 3 >in/1; echo '"bad"' >in/2; `+update, "65\n[6,\"a\"]\n[4,\"a\"]\n", "the earlier rows stay in out/2.txt")
	l.expectOutput("rm in/1; echo 4 >in/2; "+update, "0\n[6,\"a\"]\n[8,\"a\"]\n")
}
