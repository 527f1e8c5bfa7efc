package systemtest

import (
	"os/exec"
	"regexp"
	"testing"

	"weir/internal/cli/clitest"
	"weir/internal/tier"
)

// natScript makes the hosts a and b accept only replies, and send from a random port for each destination.
const natScript = `
for m in a b; do
	ip netns exec $NET-$m nft 'table ip home {
		chain out { type nat hook postrouting priority 100; oifname wire masquerade random; }
		chain in { type filter hook input priority 0; iifname wire ct state new drop; }
	}'
	ip -n $NET-$m link set wire mtu 1280
done
cd "$LAB/caller"; (umask 077; ../weir cluster secret >key); seq 20000 >in.txt; chown 64123 key in.txt
`

const relayedPipeline = `
pipeline: p
graph: in -> out
roles:
  in:  {tap: {file: in.txt, follow: true}}
  out: {sink: {file: out.txt}}
`

// A tap and a sink behind separate NATs work through the only node that both reach, also after one changes its address.
func TestNodesBehindNATs(t *testing.T) {
	tier.In(t, tier.E2E)
	parallelWithNodes(t, 3)
	weir, err := exec.LookPath("weir")
	if err != nil {
		t.Fatal(err)
	}
	l := newSSHLab(t, weir)
	l.write("weir.yaml", relayedPipeline)
	l.sh(natScript)
	command := func(machine, line string) *exec.Cmd {
		cmd := l.rootCommand(machine, "setpriv", "--reuid=64123", "--regid=64123", "--clear-groups", "sh", "-c", line)
		cmd.Dir = l.path("caller")
		return cmd
	}
	const join = " --join 10.77.0.3:7411 --file weir.yaml --role "
	for machine, flags := range map[string]string{"a": join + "in", "b": join + "out", "c": ""} {
		node := command(machine, "exec weir start --secret-file key --id "+machine+flags+" 2>"+machine+".log")
		if err := node.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = node.Process.Kill(); _ = node.Wait() })
	}
	expect := func(line, pattern string) {
		t.Helper()
		var out []byte
		if !clitest.Eventually(func() bool {
			out, _ = command("c", line).CombinedOutput()
			return regexp.MustCompile(pattern).Match(out)
		}) {
			logs, _ := command("c", "tail ?.log").Output()
			t.Fatalf("%s prints:\n%s\nwant %s\n%s", line, out, pattern, logs)
		}
		t.Logf("%s\n%s", line, out)
	}
	const compare = "sort -n out.txt | cmp - in.txt && echo same"
	expect(compare, "same")
	expect("weir status network", `(?s)records +relayed by c .* direct .*a and b: let UDP.*c has relayed`)
	expect("weir status", "voters a and b reach each other only through c")
	l.sh(`ip -n $NET-b addr del 10.77.0.2/24 dev wire; ip -n $NET-b addr add 10.77.0.22/24 dev wire; seq 20001 20100 >>"$LAB/caller/in.txt"`)
	expect(compare, "same")
	expect("weir status network --json", `"peer_addr": "10.77.0.22:7411"`)
}
