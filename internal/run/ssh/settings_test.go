package ssh

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"golang.org/x/sync/semaphore"

	"weir/internal/tier"
)

func TestOptionsKeepTheUsersTimeouts(t *testing.T) {
	own := settings{"connecttimeout": "60", "connectionattempts": "2", "serveraliveinterval": "30"}
	none := settings{"connecttimeout": "none", "serveraliveinterval": "0"}
	for option, always := range map[string]bool{"ConnectTimeout=10": false, "ServerAliveInterval=5": false, "ForwardAgent=no": true, "ControlMaster=no": true} {
		if !slices.Contains(none.options(), option) || slices.Contains(own.options(), option) != always {
			t.Errorf("%s: the options are %q without timeouts, and %q with them", option, none.options(), own.options())
		}
	}
	if got := own.connectWait(); got != 2*time.Minute {
		t.Errorf("ssh gets %v to connect", got)
	}
}

func TestHostsShareTheLoginsOfTheirJumpHost(t *testing.T) {
	f := &Fleet{logins: make(map[string]*semaphore.Weighted)}
	enter := func(s settings) bool { return f.loginsAt(s.firstHop()).TryAcquire(1) }
	for i := range loginsMax + 1 {
		if got := enter(settings{"hostname": fmt.Sprint(i), "proxyjump": fmt.Sprint("jump,", i)}); got != (i < loginsMax) {
			t.Errorf("login %d begins: %v", i+1, got)
		}
	}
	if !enter(settings{"hostname": "direct"}) {
		t.Error("a host without the jump host waits for it")
	}
}

func TestDroppedLoginIsRetried(t *testing.T) {
	tier.Slow(t)
	f, err := newTrial(t).start("busy")
	if err != nil {
		t.Fatal(err)
	}
	if err := f.Close(t.Context()); err != nil {
		t.Error(err)
	}
}
