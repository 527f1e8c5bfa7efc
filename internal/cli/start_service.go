package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/internal/failure/exitcode"
	"weir/internal/run"
	"weir/node"
	"weir/node/api"
)

const (
	// serviceSocket is the --socket that the systemd unit packaging/weir.service passes.
	serviceSocket = "/run/weir/node.sock"
	// serviceStatusInterval is how often a node refreshes the line that "systemctl status" shows.
	serviceStatusInterval = time.Second
)

// serviceNodeAddr returns the address of the node that runs as this machine's system service. Subcommands turn to that
// node when they find no socket of a node that the user has started, which they look for under XDG_RUNTIME_DIR. A user
// who has set that variable to a nonstandard directory means only the nodes there, so the service is then ignored.
func serviceNodeAddr() (addr string, _ error) {
	if dir := os.Getenv("XDG_RUNTIME_DIR"); dir == "" || dir == fmt.Sprintf("/run/user/%d", os.Getuid()) {
		switch _, err := os.Stat(serviceSocket); {
		case err == nil:
			return "unix:" + serviceSocket, nil
		case errors.Is(err, fs.ErrPermission):
			return "", exitcode.Errorf(exitcode.Unreachable, "none of your nodes is running on this machine, and only root and the user weir may access the "+
				"node of the service: use sudo, or name a node with --addr")
		}
	}
	return "", exitcode.Errorf(exitcode.Unreachable, "none of your nodes is running on this machine: there is no socket in %s; name one with --addr", api.Dir())
}

// notifyServiceManager implements the sd_notify protocol in the background, if a service manager started this node. It
// reports when the node is ready, each change of its status line, and that it is stopping, which happens when ctx is
// done or stop is called.
//
// A node is ready as soon as its API responds. It does not wait for a quorum: the first machine to boot has none, and
// "weir cluster init" and "weir cluster recover" need a running node.
func (cfg *startConfig) notifyServiceManager(ctx context.Context, n *node.Node, log *slog.Logger) (stop func()) {
	if cfg.serviceManager == "" {
		return func() {}
	}
	notify := func(state string) {
		if err := cfg.serviceManager.Notify(state); err != nil {
			log.Warn("cannot notify the service manager", "state", state, "err", err)
		}
	}
	addr := "unix:" + cmp.Or(cfg.Node.Socket, api.SocketOf(string(n.ID())))
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { // exits when ctx is done
		defer notify("STOPPING=1\nSTATUS=stopping")
		for !isServingAt(ctx, addr) {
			if wait.Sleep(ctx, run.MaxPollInterval) != nil {
				return
			}
		}
		reported := serviceStatusLine(n.View())
		notify("READY=1\nSTATUS=" + reported)
		for wait.Sleep(ctx, serviceStatusInterval) == nil {
			if current := serviceStatusLine(n.View()); current != reported {
				reported = current
				notify("STATUS=" + reported)
			}
		}
	})
	return func() { cancel(); wg.Wait() }
}

// isServingAt reports whether this process, and not another node, responds at addr.
func isServingAt(ctx context.Context, addr string) bool {
	pid, err := api.PID(addr)
	return err == nil && pid == os.Getpid() && api.Do(ctx, addr, "GET /livez", nil, nil) == nil
}

// serviceStatusLine returns the line that "systemctl status" shows. v is what the node currently knows of its cluster.
func serviceStatusLine(v node.View) string {
	switch {
	case !v.Quorum && len(v.Voters) == 0:
		return "waiting for a cluster"
	case !v.Quorum:
		return "no quorum"
	}
	return "in a cluster of " + formatPlural(uint64(len(v.Roster)), "node")
}
