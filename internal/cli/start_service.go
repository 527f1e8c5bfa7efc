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
	"weir/internal/exitcode"
	"weir/internal/run"
	"weir/node"
	"weir/node/api"
)

const (
	// serviceSocket is the --socket of packaging/weir.service.
	serviceSocket = "/run/weir/node.sock"
	// statusEvery is how often a node looks whether the line that systemctl status shows is still true.
	statusEvery = time.Second
)

// serviceNode returns the address of the node of this machine's service, for a user who runs no node. A user who has chosen another
// runtime directory than that of the login means only the nodes in it.
func serviceNode() (addr string, _ error) {
	if dir := os.Getenv("XDG_RUNTIME_DIR"); dir == "" || dir == fmt.Sprintf("/run/user/%d", os.Getuid()) {
		switch _, err := os.Stat(serviceSocket); {
		case err == nil:
			return "unix:" + serviceSocket, nil
		case errors.Is(err, fs.ErrPermission):
			return "", exitcode.Errorf(exitcode.Unreachable, "no node of yours runs here, and only root and the user weir may ask the "+
				"node of the service: use sudo, or name a node with --addr")
		}
	}
	return "", exitcode.Errorf(exitcode.Unreachable, "no node of yours runs here: there is no socket in %s; name one with --addr", api.Dir())
}

// tellManager tells the service manager, if there is one, when the node is ready, how it is, and when it stops: at the end of ctx, or
// at the call of the returned function.
//
// A node is ready when its API answers. It does not wait for a quorum: the first machine that boots has none, and weir cluster init
// and recover need a running node.
func (cfg *startConfig) tellManager(ctx context.Context, n *node.Node, log *slog.Logger) (stop func()) {
	if cfg.manager == "" {
		return func() {}
	}
	tell := func(state string) {
		if err := cfg.manager.Notify(state); err != nil {
			log.Warn("the service manager is not told of this node", "state", state, "err", err)
		}
	}
	addr := "unix:" + cmp.Or(cfg.Socket, api.SocketOf(string(n.ID())))
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { // ended by ctx
		defer tell("STOPPING=1\nSTATUS=stopping")
		for !answersHere(ctx, addr) {
			if wait.Sleep(ctx, run.MaxPollInterval) != nil {
				return
			}
		}
		said := serviceStatus(n.View())
		tell("READY=1\nSTATUS=" + said)
		for wait.Sleep(ctx, statusEvery) == nil {
			if now := serviceStatus(n.View()); now != said {
				said = now
				tell("STATUS=" + said)
			}
		}
	})
	return func() { cancel(); wg.Wait() }
}

// answersHere reports whether this process, and not another node, answers at addr.
func answersHere(ctx context.Context, addr string) bool {
	pid, err := api.PID(addr)
	return err == nil && pid == os.Getpid() && api.Do(ctx, addr, "GET /livez", nil, nil) == nil
}

// serviceStatus is the line that systemctl status shows.
func serviceStatus(v node.View) string {
	switch {
	case !v.Quorum && len(v.Voters) == 0:
		return "waiting for a cluster"
	case !v.Quorum:
		return "no quorum"
	}
	return "in a cluster of " + plural(uint64(len(v.Roster)), "node")
}
