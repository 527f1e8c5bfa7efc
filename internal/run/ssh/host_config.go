package ssh

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"time"

	"weir/internal/base/platform"
	"weir/internal/base/terminal"
)

// hostConfig is the user's effective ssh configuration for one of the hosts on which `weir run --on` starts nodes. Its
// keys are the lowercase option names that `ssh -G` prints.
type hostConfig map[string]string

// loadHostConfig runs `ssh -G`, which makes no connection. It returns nil on failure. The problem is reported later,
// when ssh fails to log in to the host.
func loadHostConfig(ctx context.Context, host string) hostConfig {
	c := make(hostConfig)
	cmd := exec.CommandContext(ctx, "ssh", "-G", "--", host)
	cmd.WaitDelay = sshExitTimeout // reuses the time that ssh gets to exit, here to close its output
	// Each output line is an option name and its value.
	cmd.Stdout = &terminal.LineWriter{BytesMax: maxLineBytes, Each: func(line string) {
		name, value, _ := strings.Cut(line, " ")
		c[name] = value
	}}
	if platform.Start(cmd, syscall.SIGTERM) != nil || platform.Wait(cmd) != nil {
		return nil
	}
	return c
}

// sshFlags returns the command-line flags for ssh. Like those that scp passes, they disable the features that are meant
// for interactive logins. The session uses an existing control master but never becomes one, because its exit would
// then cut off the user's other logins. Timeouts are set only if the user has configured none.
func (c hostConfig) sshFlags() []string {
	options := []string{"RemoteCommand=none", "ClearAllForwardings=yes", "ForwardAgent=no", "ForwardX11=no", "PermitLocalCommand=no", "ControlMaster=no"}
	// Versions of ssh before 8.7 would reject the following options. They are recognized by not printing "sessiontype".
	if c["sessiontype"] != "" {
		options = append(options, "SessionType=default", "StdinNull=no", "ForkAfterAuthentication=no")
	}
	if cmp.Or(c["connecttimeout"], "none") == "none" {
		options = append(options, "ConnectTimeout=10")
	}
	if c.intValue("serveraliveinterval") == 0 {
		options = append(options, "ServerAliveInterval=5")
	}
	flags := []string{"-T"}
	for _, o := range options {
		flags = append(flags, "-o", o)
	}
	return flags
}

func (c hostConfig) intValue(name string) int {
	n, _ := strconv.Atoi(c[name]) // "none" counts as 0.
	return n
}

// connectTimeout returns the total time that the user's configuration allows ssh for connecting.
func (c hostConfig) connectTimeout() time.Duration {
	return time.Duration(c.intValue("connecttimeout")*max(c.intValue("connectionattempts"), 1)) * time.Second
}

// firstHop returns the server that ssh connects to first, or "" if that is unknown. The caller limits the number of
// concurrent logins for each such server. All proxy commands count as the same server.
func (c hostConfig) firstHop() string {
	if c["proxycommand"] != "" {
		return "proxy command"
	}
	jump, _, _ := strings.Cut(c["proxyjump"], ",")
	return cmp.Or(jump, c["hostname"])
}

// lookupAddrs resolves the host's name to IP addresses.
func (c hostConfig) lookupAddrs(ctx context.Context) []netip.Addr {
	// An error is ignored, because the name may be resolvable only on a jump host.
	addrs, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", c["hostname"])
	for i := range addrs {
		addrs[i] = addrs[i].Unmap()
	}
	return addrs
}
