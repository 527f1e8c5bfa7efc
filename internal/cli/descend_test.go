package cli

import (
	"bufio"
	"os/exec"
	"testing"

	"weir/internal/run/supervisor"
	"weir/internal/tier"
)

// A signal does not stop a fork that has begun, and the fork of a large process takes longer than a list of all processes.
const forksSlowly = `$large = "x"; $large x= 1 << 28; $| = 1;
for (1 .. 200) { fork or exec "sleep", 1000; print "up\n" if $_ == 2 }
sleep 1000`

func TestKillTree(t *testing.T) {
	tier.Slow(t)
	tier.Need(t, "perl")
	for name, command := range map[string][]string{
		"two generations": {"sh", "-c", `sh -c 'sleep 1000 & sleep 1000' & echo up; wait`},
		"during a fork":   {"sh", "-c", `perl -e "$0" & wait`, forksSlowly},
	} {
		t.Run(name, func(t *testing.T) {
			m := mark(t)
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
			if err := awaitNone(m, patience); err != nil {
				t.Error(err)
			}
		})
	}
}
