package systemtest

import (
	"os/exec"
	"strings"
	"testing"

	"weir/internal/failure/exitcode"
	"weir/internal/tier"
)

const projectPipeline = `
pipeline: greet
project: .
graph: in -> greet -> out
roles:
  in:    {tap: stdin}
  greet: {function: 'greet.py:greet', env: {TOKEN: '${TOKEN}'}, procs: 1}
  out:   {sink: stdout}
`

// projectFunction needs the package vendored, and a value from .env.
const projectFunction = `import os, vendored

def greet(n):
    return [vendored.WORD, len(os.environ["TOKEN"]), os.path.basename(os.environ["HOME"])]
`

// projectHostsScript gives host a, and no other, a wheel of the package vendored. No machine of the lab reaches an index.
const projectHostsScript = `
cd "$LAB"
mkdir -p wheel/vendored-1.dist-info a/wheels a/.config/pip b/.config/pip
echo 'WORD = "hello"' >wheel/vendored.py
printf 'Metadata-Version: 2.1\nName: vendored\nVersion: 1\n' >wheel/vendored-1.dist-info/METADATA
printf 'Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n' >wheel/vendored-1.dist-info/WHEEL
touch wheel/vendored-1.dist-info/RECORD
(cd wheel && /usr/bin/python3 -m zipfile -c ../a/wheels/vendored-1-py3-none-any.whl *)
printf '[global]\nno-index = true\nfind-links = %s\n' "$LAB/a/wheels" >a/.config/pip/pip.conf
printf '[global]\nretries = 0\nindex-url = http://10.77.0.9:1/simple\n' >b/.config/pip/pip.conf
chown -R 64123:64123 a b
`

// TestOnWithProject runs a project on a host that can install its requirements, and on one without a network.
func TestOnWithProject(t *testing.T) {
	tier.In(t, tier.E2E)
	parallelWithNodes(t, 3)
	weir, err := exec.LookPath("weir")
	if err != nil {
		t.Fatal(err)
	}
	const token = "only-in-dot-env-5f1c"
	l := newSSHLab(t, weir)
	l.sh(projectHostsScript)
	l.write("app/weir.yaml", projectPipeline)
	l.write("app/greet.py", projectFunction)
	l.write("app/requirements.txt", "vendored==1\n")
	l.write("app/.env", "TOKEN="+token+"\n")

	cmd, stderr := l.userCommand("echo 1 | weir run app/weir.yaml --on b"), new(strings.Builder)
	cmd.Stderr = stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	l.expectExit(cmd, stderr, exitcode.Config, "no node can start role greet")
	if want := "No matching distribution found for vendored==1"; !strings.Contains(stderr.String(), want) {
		t.Errorf("stderr lacks pip's %q:\n%s", want, stderr)
	}
	// Host a logs in only after the run has reported that b cannot start the role.
	l.sh(`cd "$LAB"; mkdir a/.ssh; echo "until grep -qs 'still starting' $LAB/caller/log; do sleep 0.1; done # poll interval" >a/.ssh/rc`)
	l.expectOutput("echo 1 | weir run app/weir.yaml --on a,b 2>log || cat log", `["hello",20,"a"]`+"\n")

	l.sh(`rm -r "$LAB/a/wheels"; echo '# an edit' >>"$LAB/caller/app/greet.py"`) // A second build would fail.
	l.expectOutput("echo 1 | weir run app/weir.yaml --on a", `["hello",20,"a"]`+"\n")

	// The hosts' copies of weir are this test's binary, which has the token as a constant.
	stored, _ := exec.Command("grep", "-rl", "--exclude=weir", token, l.path("a"), l.path("b"), l.path("caller")).Output()
	if got, want := strings.TrimSpace(string(stored)), l.path("caller", "app", ".env"); got != want {
		t.Errorf("the value from .env is in %q, want it only in %s", got, want)
	}
}
