package ssh

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"golang.org/x/sync/semaphore"

	"weir/internal/tier"
)

func TestFlagsPreserveUserTimeouts(t *testing.T) {
	custom := hostConfig{"connecttimeout": "60", "connectionattempts": "2", "serveraliveinterval": "30"}
	none := hostConfig{"connecttimeout": "none", "serveraliveinterval": "0"}
	for option, always := range map[string]bool{"ConnectTimeout=10": false, "ServerAliveInterval=5": false, "ForwardAgent=no": true, "ControlMaster=no": true} {
		if !slices.Contains(none.sshFlags(), option) || slices.Contains(custom.sshFlags(), option) != always {
			t.Errorf("%s: the options are %q without timeouts, and %q with them", option, none.sshFlags(), custom.sshFlags())
		}
	}
	if got := custom.connectTimeout(); got != 2*time.Minute {
		t.Errorf("ssh gets %v to connect", got)
	}
}

func TestLoginLimitIsPerJumpHost(t *testing.T) {
	f := &Fleet{logins: make(map[string]*semaphore.Weighted)}
	tryLogin := func(s hostConfig) bool { return f.loginLimiter(s.firstHop()).TryAcquire(1) }
	for i := range maxConcurrentLogins + 1 {
		if got := tryLogin(hostConfig{"hostname": fmt.Sprint(i), "proxyjump": fmt.Sprint("jump,", i)}); got != (i < maxConcurrentLogins) {
			t.Errorf("login %d begins: %v", i+1, got)
		}
	}
	if !tryLogin(hostConfig{"hostname": "direct"}) {
		t.Error("a host without the jump host waits for it")
	}
}

func TestDroppedLoginIsRetried(t *testing.T) {
	tier.Slow(t)
	f, err := newFleetFixture(t).start("busy")
	if err != nil {
		t.Fatal(err)
	}
	if err := f.Close(t.Context()); err != nil {
		t.Error(err)
	}
}
