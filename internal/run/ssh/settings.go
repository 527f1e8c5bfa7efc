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

// settings are what the user's configuration says of a host, by the names that ssh -G prints.
type settings map[string]string

// settingsOf asks ssh, which makes no connection for that. If it fails, the login says why.
func settingsOf(ctx context.Context, host string) settings {
	s := make(settings)
	cmd := exec.CommandContext(ctx, "ssh", "-G", "--", host)
	cmd.WaitDelay = logoutWait
	cmd.Stdout = &terminal.LineWriter{BytesMax: lineMax, Each: func(line string) {
		name, value, _ := strings.Cut(line, " ")
		s[name] = value
	}}
	if platform.Start(cmd, syscall.SIGTERM) != nil || platform.Wait(cmd) != nil {
		return nil
	}
	return s
}

// options returns the flags of ssh. As those of scp, they turn off what is meant for interactive logins. The session uses a control
// master that exists, but becomes none, since its end would cut the user's logins. Timeouts are set only where the user has none.
func (s settings) options() []string {
	options := []string{"RemoteCommand=none", "ClearAllForwardings=yes", "ForwardAgent=no", "ForwardX11=no", "PermitLocalCommand=no", "ControlMaster=no"}
	if s["sessiontype"] != "" { // An ssh before 8.7 refuses these.
		options = append(options, "SessionType=default", "StdinNull=no", "ForkAfterAuthentication=no")
	}
	if cmp.Or(s["connecttimeout"], "none") == "none" {
		options = append(options, "ConnectTimeout=10")
	}
	if s.number("serveraliveinterval") == 0 {
		options = append(options, "ServerAliveInterval=5")
	}
	flags := []string{"-T"}
	for _, o := range options {
		flags = append(flags, "-o", o)
	}
	return flags
}

func (s settings) number(name string) int {
	n, _ := strconv.Atoi(s[name]) // none counts as 0.
	return n
}

// connectWait is how long the user lets ssh try to connect.
func (s settings) connectWait() time.Duration {
	return time.Duration(s.number("connecttimeout")*max(s.number("connectionattempts"), 1)) * time.Second
}

// firstHop names the server that ssh connects to first; "" if that is not known. All proxy commands count as one.
func (s settings) firstHop() string {
	if s["proxycommand"] != "" {
		return "proxy command"
	}
	jump, _, _ := strings.Cut(s["proxyjump"], ",")
	return cmp.Or(jump, s["hostname"])
}

// addrs returns the addresses of the host's name.
func (s settings) addrs(ctx context.Context) []netip.Addr {
	addrs, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", s["hostname"]) // Perhaps only a jump host knows the name.
	for i := range addrs {
		addrs[i] = addrs[i].Unmap()
	}
	return addrs
}
