package systemtest

import (
	"bufio"
	"os/exec"
	"testing"

	"weir/internal/cli/clitest"
	"weir/internal/run/supervisor"
	"weir/internal/tier"
)

// slowForkScript keeps forking a large process. That provokes a race: a signal does not stop a fork that has started,
// and such a fork takes longer than listing all processes.
const slowForkScript = `$large = "x"; $large x= 1 << 28; $| = 1;
for (1 .. 200) { fork or exec "sleep", 1000; print "up\n" if $_ == 2 }
sleep 1000`

func TestKillTree(t *testing.T) {
	tier.Slow(t)
	tier.Need(t, "perl")
	for name, command := range map[string][]string{
		"two generations": {"sh", "-c", `sh -c 'sleep 1000 & sleep 1000' & echo up; wait`},
		"during a fork":   {"sh", "-c", `perl -e "$0" & wait`, slowForkScript},
	} {
		t.Run(name, func(t *testing.T) {
			tag := clitest.TagProcesses(t)
			cmd := exec.Command(command[0], command[1:]...)
			out, err := cmd.StdoutPipe()
			if err != nil {
				t.Fatal(err)
			}
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
				t.Fatal(err)
			}
			supervisor.KillTree(cmd.Process.Pid)
			if err := cmd.Wait(); err == nil {
				t.Error("the first process was not killed")
			}
			if err := clitest.AwaitTaggedExit(tag, clitest.WaitTimeout); err != nil {
				t.Error(err)
			}
		})
	}
}
