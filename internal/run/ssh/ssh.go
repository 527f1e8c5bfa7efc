// Package ssh makes a cluster of machines that have nothing but ssh, for as long as one command runs.
//
// The cluster's only voter, the hub, is a node without roles in the caller's process, so that any host may die. Each host gets one
// ssh connection, which carries all of this in turn:
//
//	caller                          host
//	install.sh            ──>       sh checks the system, and looks for the program in the cache
//	                      <──       need               only if it is not there
//	the program           ──>       sh stores it, and becomes Serve
//	                      <──       port               its UDP port, and the address that ssh came to
//	probes, by UDP        ──>
//	                      <──       heard              which probe arrived, and from where
//	setup, with secret    ──>       the node joins the hub
//	a newline every 2 s   ──>       the node and its programs end when these end or pause
//	                      <──       log, fail
//
// Records never pass through ssh. A Fleet has a goroutine for the hub, and one for each host, beside those of os/exec. Close waits for
// them.
package ssh

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"weir/internal/exitcode"
	"weir/node"
	"weir/topology"
)

const (
	// hostsMax is how many hosts a fleet may have. Each costs a process and three descriptors here.
	hostsMax = 256
	// lateWait is how long after its first host a fleet waits for slow ones, even if the work is done. So a short run leaves the program
	// in every cache, and does not name a host only because another was faster.
	lateWait = 3 * time.Second
	// hubID is the name of the hub. No host's node has it, since their names never end in an underscore.
	hubID = "hub_"
)

// Config says which machines to use.
type Config struct {
	Hosts    []string // as ssh takes them
	Secret   []byte   // of the new cluster, 32 bytes
	Memory   int64    // of each node, as in node.Config
	LogLevel slog.Level
	Log      func(line string) // gets the log of the hosts' nodes, from any goroutine

	// Warn is told in one sentence of each host that does not work while another does, from any goroutine.
	Warn func(sentence string)
}

// Fleet is the hosts of one command, and their hub. Its methods may be called concurrently.
type Fleet struct {
	cfg     Config
	program *program
	conn    *net.UDPConn            // the hub's
	end     context.CancelCauseFunc // ends the hosts
	hosts   sync.WaitGroup
	first   sync.Once     // makes the hub
	reached chan struct{} // closed when the next three fields are set
	hub     *node.Node
	addr    netip.AddrPort
	hubErr  error
	gone    chan struct{} // closed when no host is left
	settled chan struct{} // closed when no host is on its way
	stopHub func() error

	mu      sync.Mutex
	logins  map[string]*semaphore.Weighted // by the server that they pass first
	late    time.Time                      // until when slow hosts are waited for
	coming  int                            // hosts on their way
	working []topology.NodeID              // the nodes that are in the cluster
	worked  bool                           // there has been one
	untold  []string                       // why hosts have failed, until Warn or Err tells it
	err     error                          // of Err
}

// errOver is the cause with which Close ends the hosts.
var errOver = errors.New("the run has ended")

// Start logs in to all hosts, and returns when the first has answered by UDP. Its node, and those of the others, join later.
// The error says why no host works. ctx ends only this call: the nodes run until Close.
func Start(ctx context.Context, cfg Config) (*Fleet, error) {
	if len(cfg.Hosts) == 0 || len(cfg.Hosts) > hostsMax {
		return nil, exitcode.Errorf(exitcode.Usage, "--on has %d hosts: give 1 to %d", len(cfg.Hosts), hostsMax)
	}
	if _, err := exec.LookPath("ssh"); err != nil {
		return nil, exitcode.Errorf(exitcode.Unreachable, "--on needs the program ssh, which is not on the PATH")
	}
	f := &Fleet{
		cfg: cfg, late: time.Now().Add(lateWait), coming: len(cfg.Hosts), logins: make(map[string]*semaphore.Weighted),
		reached: make(chan struct{}), gone: make(chan struct{}), settled: make(chan struct{}),
	}
	var err error
	if f.program, err = openProgram(); err != nil {
		return nil, err
	}
	if f.conn, err = net.ListenUDP("udp", nil); err != nil {
		return nil, errors.Join(fmt.Errorf("open a UDP port: %w", err), f.program.file.Close())
	}
	f.stopHub = f.conn.Close
	life, end := context.WithCancelCause(context.WithoutCancel(ctx))
	f.end = end
	for i, id := range nodeIDs(cfg.Hosts) {
		h := &host{fleet: f, name: cfg.Hosts[i], id: id}
		f.hosts.Go(func() { f.left(life, h, h.run(life)) }) // ended by Close
	}
	select {
	case <-f.reached:
		if err = f.hubErr; err == nil {
			return f, nil
		}
	case <-f.gone:
		err = f.Err()
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	f.end(err)
	return nil, errors.Join(err, f.Close(ctx))
}

// Addr is the address at which nodes of this machine join the cluster.
func (f *Fleet) Addr() string { return f.addr.String() }

// Size is the number of hosts, whether they work or not.
func (f *Fleet) Size() int { return len(f.cfg.Hosts) }

// Nodes returns the nodes that the hosts have in the cluster. more says that further hosts are on their way, and worth a wait.
func (f *Fleet) Nodes() (ids []topology.NodeID, more bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.working), f.coming > 0 && time.Now().Before(f.late)
}

// Err is nil until no host is left. Then it names the hosts that Warn has not.
func (f *Fleet) Err() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.err == nil && len(f.working)+f.coming == 0 {
		head := "no host of --on works"
		if f.worked {
			head = "no host of --on is left"
		}
		slices.Sort(f.untold)
		f.err, f.untold = exitcode.Errorf(exitcode.Unreachable, "%s: %s", head, strings.Join(f.untold, "; ")), nil
	}
	return f.err
}

// Close ends the nodes, their programs, and the hub. Unless ctx is done, it first gives slow hosts some time, and names those that
// are still not ready. Call it once.
func (f *Fleet) Close(ctx context.Context) error {
	f.mu.Lock()
	late := f.late
	f.mu.Unlock()
	select {
	case <-f.settled:
	case <-ctx.Done():
	case <-time.After(time.Until(late)):
	}
	if ctx.Err() != nil {
		f.end(context.Cause(ctx))
	}
	f.end(errOver)
	f.hosts.Wait()
	f.warn(f.untold) // the work was done without a host
	return errors.Join(f.stopHub(), f.program.file.Close())
}

// loginsAt returns what limits the logins through a server.
func (f *Fleet) loginsAt(server string) *semaphore.Weighted {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.logins[server] == nil {
		f.logins[server] = semaphore.NewWeighted(loginsMax)
	}
	return f.logins[server]
}

// reach starts the hub if no host has done so, with the address from which this machine reaches that host.
func (f *Fleet) reach(ctx context.Context, host netip.AddrPort) error {
	f.first.Do(func() {
		defer close(f.reached)
		var own netip.Addr
		if own, f.hubErr = sourceFor(host); f.hubErr != nil {
			return
		}
		f.addr = netip.AddrPortFrom(own, portOf(f.conn))
		f.hub, f.hubErr = node.New(node.Config{ID: hubID, Conn: f.conn, Advertise: f.addr.String(), Secret: f.cfg.Secret, Voters: 1})
		if f.hubErr != nil {
			return
		}
		life, kill := context.WithCancelCause(context.WithoutCancel(ctx))
		ran := make(chan error, 1)             // length 1: Run may end first
		go func() { ran <- f.hub.Run(life) }() // ended by stopHub
		f.stopHub = func() error { kill(node.ErrKilled); return <-ran }
	})
	return f.hubErr
}

// admitted notes that the node of a host is in the cluster.
func (f *Fleet) admitted(h *host) {
	f.mu.Lock()
	f.settle()
	f.working = append(f.working, h.id)
	if !f.worked {
		f.late = time.Now().Add(lateWait)
	}
	h.admitted, f.worked = true, true
	untold := f.untold
	f.untold = nil
	f.mu.Unlock()
	f.warn(untold)
}

// settle notes that a host is on its way no longer. The caller has mu.
func (f *Fleet) settle() {
	if f.coming--; f.coming == 0 {
		close(f.settled)
	}
}

// left notes that a host does not work, or no longer, and why.
func (f *Fleet) left(life context.Context, h *host, why error) {
	if cause := context.Cause(life); cause != nil {
		if cause == errOver && !h.admitted {
			f.warn([]string{fmt.Sprintf("host %s took no part: %v", h.name, why)})
		}
		return
	}
	f.mu.Lock()
	if h.admitted {
		f.working = slices.DeleteFunc(f.working, func(id topology.NodeID) bool { return id == h.id })
		f.untold = append(f.untold, fmt.Sprintf("host %s is lost: %v", h.name, why))
	} else {
		f.settle()
		f.untold = append(f.untold, fmt.Sprintf("host %s is left out: %v", h.name, why))
	}
	var tell []string
	if len(f.working) > 0 {
		tell, f.untold = f.untold, nil
	}
	none := len(f.working)+f.coming == 0
	f.mu.Unlock()
	f.warn(tell)
	if none {
		close(f.gone)
	}
}

func (f *Fleet) warn(sentences []string) {
	for _, s := range sentences {
		f.cfg.Warn(s)
	}
}

// nodeIDs names a node after each host, so that people know it in the log.
func nodeIDs(hosts []string) (ids []topology.NodeID) {
	const bytesMax = 48 // leaves room for a number
	for _, host := range hosts {
		words := strings.FieldsFunc(host[strings.LastIndex(host, "@")+1:], func(r rune) bool {
			return r == '_' || topology.CheckName(string(r)) != nil
		})
		name := strings.Join(words, "-")
		if name = strings.TrimRight(name[:min(len(name), bytesMax)], "-"); name == "" {
			name = "host"
		}
		id := topology.NodeID(name)
		for n := 2; slices.Contains(ids, id); n++ {
			id = topology.NodeID(fmt.Sprintf("%s-%d", name, n))
		}
		ids = append(ids, id)
	}
	return ids
}
