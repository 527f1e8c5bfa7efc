package systemtest

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"weir/internal/cli/clitest"
	"weir/internal/tier"
)

// An sshLab simulates four machines with network namespaces on one bridge, for testing --on. The hosts a, b and c, at
// 10.77.0.1 to 10.77.0.3, each run an sshd. The machine "caller", at 10.77.0.9, runs the user's commands. Each machine
// has its own home directory, for a user that exists only in the machines' own /etc/passwd.
type sshLab struct {
	t     *testing.T
	dir   string
	sshds []int
}

var sshHosts = []string{"a", "b", "c"}

// sshLabScript sets up the network, the ssh keys and configuration, and each machine's home directory and passwd file.
const sshLabScript = `
cd "$LAB" && chmod 755 .
ip -n "$NET-caller" link set switch up
ip -n "$NET-caller" link set lo up
ip -n "$NET-caller" addr add 10.77.0.9/24 dev switch
ssh-keygen -q -t ed25519 -N '' -f host_key
mkdir -p caller/.ssh marks
ssh-keygen -q -t ed25519 -N '' -f caller/.ssh/id_ed25519
cp caller/.ssh/id_ed25519.pub authorized
echo 'Authorized use only.' >banner
echo "* $(cat host_key.pub)" >caller/.ssh/known_hosts
printf 'Host behind\n HostName 10.77.0.2\n Port 2222\n ProxyJump a\nHost down\n HostName 10.77.0.1\n Port 1\n' >caller/.ssh/config
n=0
for m in a b c caller; do
	n=$((n + 1))
	mkdir -p $m
	printf 'root:x:0:0::/:/bin/sh\nsshd:x:64122:64122::/:/bin/false\nuser:*:64123:64123::%s:/bin/sh\n' "$LAB/$m" >$m.passwd
	[ $m = caller ] && break
	ip -n "$NET-caller" link add to-$m type veth peer name wire netns "$NET-$m"
	ip -n "$NET-caller" link set to-$m master switch up
	ip -n "$NET-$m" addr add 10.77.0.$n/24 dev wire
	ip -n "$NET-$m" link set wire up
	ip -n "$NET-$m" link set lo up
	printf 'Host %s\n HostName 10.77.0.%s\n Port 2222\n' $m $n >>caller/.ssh/config
done
cat >sshd_config <<END
Port 2222
HostKey $LAB/host_key
AuthorizedKeysFile $LAB/authorized
Banner $LAB/banner
StrictModes no
PidFile none
END
chmod -R go-w caller
chmod 644 authorized ./*.passwd
chown -R 64123:64123 a b c caller marks
cp "$WEIR" weir && chmod 755 weir
`

// newSSHLab creates the machines and installs the binary at the path weir. It skips the test if that is not possible.
func newSSHLab(t *testing.T, weir string) *sshLab {
	if os.Getuid() != 0 {
		t.Skip("it makes network namespaces: root alone may")
	}
	tier.Need(t, "ip", "nft", "setpriv", "ssh", "ssh-keygen", "/usr/sbin/sshd", "/usr/bin/python3")
	l := &sshLab{t: t, dir: clitest.ShortTempDir(t)}
	for _, machine := range append([]string{"caller"}, sshHosts...) {
		if exec.Command("ip", "netns", "add", l.namespace(machine)).Run() != nil {
			t.Skip("this kernel or container has no network namespaces")
		}
		t.Cleanup(func() {
			for _, pid := range l.pids(machine) {
				_ = syscall.Kill(pid, syscall.SIGKILL) // The process may have exited already.
			}
			_ = exec.Command("ip", "netns", "del", l.namespace(machine)).Run()
		})
	}
	if exec.Command("ip", "-n", l.namespace("caller"), "link", "add", "switch", "type", "bridge").Run() != nil {
		t.Skip("this kernel or container has no bridges")
	}
	l.sh("WEIR='" + weir + "'" + sshLabScript)
	for _, host := range sshHosts {
		log := l.path(host + ".log")
		sshd := l.rootCommand(host, "sh", "-c", `mount -t tmpfs -o mode=755 run /run && mkdir /run/sshd && exec "$@"`, "sh",
			"/usr/sbin/sshd", "-D", "-f", l.path("sshd_config"), "-E", log)
		if err := sshd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = sshd.Process.Kill(); _ = sshd.Wait() })
		l.sshds = append(l.sshds, sshd.Process.Pid)
		if !clitest.Eventually(func() bool { text, _ := os.ReadFile(log); return strings.Contains(string(text), "listening") }) {
			t.Fatalf("the sshd of %s does not listen", host)
		}
	}
	return l
}

func (l *sshLab) namespace(machine string) string { return filepath.Base(l.dir) + "-" + machine }

func (l *sshLab) path(names ...string) string { return filepath.Join(l.dir, filepath.Join(names...)) }

// sh runs a script as root. In it, $LAB is the lab's directory and $NET-MACHINE is a machine's namespace.
func (l *sshLab) sh(script string) {
	l.t.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Env = append(os.Environ(), "LAB="+l.dir, "NET="+filepath.Base(l.dir))
	if out, err := cmd.CombinedOutput(); err != nil {
		l.t.Fatalf("%v\n%s", err, out)
	}
}

// rootCommand returns a command that runs as root on machine, with private mounts (see ip-netns(8)).
func (l *sshLab) rootCommand(machine string, args ...string) *exec.Cmd {
	cmd := exec.Command("ip", slices.Concat([]string{
		"netns", "exec", l.namespace(machine), "sh", "-c", `mount --bind "$0" /etc/passwd && exec "$@"`, l.path(machine + ".passwd"),
	}, args)...)
	cmd.Env = []string{"PATH=" + l.dir + ":/usr/sbin:/usr/bin:/sbin:/bin", "HOME=" + l.path(machine), "XDG_RUNTIME_DIR=" + l.path(machine)}
	return cmd
}

// userCommand returns a shell command that runs as the user in the caller's home directory. It has its own process
// group, as it would in a terminal.
func (l *sshLab) userCommand(command string) *exec.Cmd {
	cmd := l.rootCommand("caller", "setpriv", "--reuid=64123", "--regid=64123", "--clear-groups", "sh", "-c", command)
	cmd.Dir, cmd.SysProcAttr = l.path("caller"), &syscall.SysProcAttr{Setpgid: true}
	return cmd
}

// pids lists the processes of a machine.
func (l *sshLab) pids(machine string) (pids []int) {
	out, _ := exec.Command("ip", "netns", "pids", l.namespace(machine)).Output() // fails if a process has just exited
	for field := range strings.FieldsSeq(string(out)) {
		pid, _ := strconv.Atoi(field)
		pids = append(pids, pid)
	}
	return pids
}

// processes returns the command line of each process on the machines, except for the listening sshds.
func (l *sshLab) processes(machines ...string) map[int]string {
	found := make(map[int]string)
	for _, machine := range machines {
		for _, pid := range l.pids(machine) {
			if line, err := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", pid)); err == nil && !slices.Contains(l.sshds, pid) {
				found[pid] = strings.ReplaceAll(string(line), "\x00", " ")
			}
		}
	}
	return found
}

// awaitIdle waits until the machines run nothing but their sshd.
func (l *sshLab) awaitIdle(machines ...string) {
	l.t.Helper()
	if !clitest.Eventually(func() bool { return len(l.processes(machines...)) == 0 }) {
		l.t.Fatalf("processes are left: %v", l.processes(machines...))
	}
}

// write creates a file for the user in the caller's home directory.
func (l *sshLab) write(name, text string) {
	l.t.Helper()
	path := l.path("caller", name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(text), 0o755), os.Chown(path, 64123, 64123)); err != nil {
		l.t.Fatal(err)
	}
}
