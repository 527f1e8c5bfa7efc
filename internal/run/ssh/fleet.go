// Package ssh implements the flag --on, which runs a command's pipeline on other hosts. It turns machines that have
// nothing but an ssh server into a cluster, for the duration of that command.
//
// The cluster's only Raft voter, called the hub, is a node without roles in the local process. Since no host is a voter,
// the failure of a host cannot cost the cluster its quorum. Each host gets one ssh connection, which carries the
// following exchange:
//
//	local process                host
//	install.sh           ──>     sh checks the platform, and looks for the weir binary in its cache
//	                     <──     "need", only if the binary is not cached
//	the binary           ──>     sh stores it, and execs it to run this package's function Serve
//	                     <──     "port": its UDP port, and the address at which it accepted ssh
//	test UDP packets     ──>     (sent outside ssh, to find an address that works)
//	                     <──     "heard": which packet arrived, if any, and from which address
//	setup, with secret   ──>     the node joins the hub
//	a newline every 2 s  ──>     the node and its programs exit if these heartbeats stop
//	                     <──     "log": a line of the node's log; "fail": why the session ends
//	"data"               <─>     packets between the hub and the node, where UDP does not connect them
//
// The hub relays between nodes that have no direct path. A Fleet has one goroutine for the hub and three for each host,
// in addition to those of os/exec. Close waits for all of them.
package ssh

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"weir/internal/failure/exitcode"
	"weir/node"
	"weir/topology"
)

const (
	// maxHosts limits the size of a fleet. Each host costs one process and three file descriptors on this machine.
	maxHosts = 256
	// slowHostTimeout is how long a fleet waits for the other hosts after the first one has joined. Close waits that long
	// even if the pipeline has already finished. Slower hosts can thus finish caching the binary during a short run, and the
	// user gets no warning about a host merely because another one was faster.
	slowHostTimeout = 3 * time.Second
	// hubID is the node ID of the hub. It cannot collide with the ID of a host's node, which never ends in an underscore.
	hubID = "hub_"
)

// Config configures a Fleet.
type Config struct {
	Hosts    []string // destination arguments for ssh, each optionally after a number of cores, as in 4/a
	Secret   []byte   // secret of the new cluster, 32 bytes
	Memory   int64    // memory budget of each node, as in node.Config
	LogLevel slog.Level
	Log      func(line string) // receives the logs of the hosts' nodes; called from any goroutine
	// ReconnectInterval is the pause before a host that is down or lost is tried again. Zero means 10 s.
	ReconnectInterval time.Duration

	// Warn is called with a one-sentence message for each host that fails while another one works, or returns. It may be
	// called from any goroutine.
	Warn func(msg string)
}

// Fleet manages the hosts of one command, and their hub. A host is pending until its node joins the cluster, and then
// working until it fails. A host that is being tried again is neither. Failures are warnings as long as some host works. If none does, Err combines them into one
// error. A Fleet is safe for concurrent use.
type Fleet struct {
	cfg           Config
	binary        *executable
	otherBinaries otherBinaries
	conn          *net.UDPConn            // the hub's socket
	cancelHosts   context.CancelCauseFunc // stops the goroutines of the hosts
	hostsWG       sync.WaitGroup
	hubOnce       sync.Once     // starts the hub
	hubStarted    chan struct{} // closed once the next three fields are set
	hub           *node.Node
	hubAddr       netip.AddrPort
	hubErr        error
	allLost       chan struct{} // closed when no host is working or pending
	nonePending   chan struct{} // closed when no host is pending
	stopHub       func() error

	mu sync.Mutex
	// logins limits the concurrent ssh logins. Its key is the server that ssh contacts first, which may be a jump host.
	logins             map[string]*semaphore.Weighted
	pendingDeadline    time.Time // when to stop waiting for pending hosts
	numPending         int
	workingNodes       []topology.NodeID // the nodes that are in the cluster
	isAllLost          bool              // allLost is closed, or about to be
	everWorked         bool              // some node has joined the cluster
	unreportedFailures []string          // host failures that neither Warn nor Err has reported yet
	err                error             // cached result of Err
}

// errFleetClosed is the cause with which Close cancels the hosts.
var errFleetClosed = errors.New("the run has ended")

// Start logs in to all hosts, and returns as soon as the first one is ready to start its node. The nodes of all hosts join
// later. An error explains why no host works. Canceling ctx aborts only this call: once Start has succeeded, the nodes
// run until Close.
func Start(ctx context.Context, cfg Config) (*Fleet, error) {
	if len(cfg.Hosts) == 0 || len(cfg.Hosts) > maxHosts {
		return nil, exitcode.Errorf(exitcode.Usage, "--on has %d hosts: give 1 to %d", len(cfg.Hosts), maxHosts)
	}
	names, cpus, err := splitCoreCounts(cfg.Hosts)
	if err != nil {
		return nil, err
	}
	cfg.ReconnectInterval = cmp.Or(cfg.ReconnectInterval, reconnectInterval)
	if _, err := exec.LookPath("ssh"); err != nil {
		return nil, exitcode.Errorf(exitcode.Unreachable, "--on needs the program ssh, which is not on the PATH")
	}
	f := &Fleet{
		cfg: cfg, pendingDeadline: time.Now().Add(slowHostTimeout), numPending: len(cfg.Hosts), logins: make(map[string]*semaphore.Weighted),
		hubStarted: make(chan struct{}), allLost: make(chan struct{}), nonePending: make(chan struct{}),
	}
	if f.binary, err = openExecutable(); err != nil {
		return nil, err
	}
	if f.conn, err = net.ListenUDP("udp", nil); err != nil {
		return nil, errors.Join(fmt.Errorf("open a UDP port: %w", err), f.binary.file.Close())
	}
	f.stopHub = f.conn.Close
	hostsCtx, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	f.cancelHosts = cancel
	for i, id := range nodeIDs(names) {
		h := &remoteHost{fleet: f, name: names[i], cpus: cpus[i], id: id}
		f.hostsWG.Go(func() { f.keepConnected(hostsCtx, h) }) // stopped by Close
	}
	select {
	case <-f.hubStarted:
		if err = f.hubErr; err == nil {
			return f, nil
		}
	case <-f.allLost:
		err = f.Err()
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	f.cancelHosts(err)
	return nil, errors.Join(err, f.Close(ctx))
}

// Addr returns the address at which nodes on this machine can join the cluster.
func (f *Fleet) Addr() string { return f.hubAddr.String() }

// Size returns the number of hosts, whether they work or not.
func (f *Fleet) Size() int { return len(f.cfg.Hosts) }

// Nodes returns the IDs of the hosts' nodes that are in the cluster. morePending reports whether further hosts are
// pending and still worth waiting for.
func (f *Fleet) Nodes() (ids []topology.NodeID, morePending bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.workingNodes), f.numPending > 0 && time.Now().Before(f.pendingDeadline)
}

// HasPending reports whether any host has neither joined nor failed. Each step of starting a host has a timeout, so this ends.
func (f *Fleet) HasPending() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.numPending > 0
}

// Err returns nil while any host is working or pending. After that, it returns an error that lists the failures which
// were not passed to Warn.
func (f *Fleet) Err() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.err == nil && len(f.workingNodes)+f.numPending == 0 {
		head := "no host of --on works"
		if f.everWorked {
			head = "no host of --on is left"
		}
		slices.Sort(f.unreportedFailures)
		f.err, f.unreportedFailures = exitcode.Errorf(exitcode.Unreachable, "%s: %s", head, strings.Join(f.unreportedFailures, "; ")), nil
	}
	return f.err
}

// Close stops the nodes, their programs and the hub. Unless ctx is canceled, it first waits briefly for pending hosts,
// and warns about those that are still not ready. Close must be called only once.
func (f *Fleet) Close(ctx context.Context) error {
	f.mu.Lock()
	deadline := f.pendingDeadline
	f.mu.Unlock()
	select {
	case <-f.nonePending:
	case <-ctx.Done():
	case <-time.After(time.Until(deadline)):
	}
	if ctx.Err() != nil {
		f.cancelHosts(context.Cause(ctx))
	}
	f.cancelHosts(errFleetClosed)
	f.hostsWG.Wait()
	f.warn(f.unreportedFailures) // These failures were never reported, and the command has finished without those hosts.
	return errors.Join(f.stopHub(), f.binary.file.Close(), f.otherBinaries.close())
}

// loginLimiter returns the semaphore that limits the concurrent logins through server.
func (f *Fleet) loginLimiter(server string) *semaphore.Weighted {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.logins[server] == nil {
		f.logins[server] = semaphore.NewWeighted(maxConcurrentLogins)
	}
	return f.logins[server]
}

// ensureHub starts the hub when the first host is ready. The hub advertises the local address from which this
// machine reaches that host.
func (f *Fleet) ensureHub(ctx context.Context, host netip.AddrPort) error {
	f.hubOnce.Do(func() {
		defer close(f.hubStarted)
		f.hubAddr = netip.AddrPortFrom(sourceAddrFor(host), localPort(f.conn))
		f.hub, f.hubErr = node.New(node.Config{
			ID: hubID, Conn: f.conn, Advertise: f.hubAddr.String(), Secret: f.cfg.Secret, Voters: 1, MoreMayJoin: f.HasPending,
		})
		if f.hubErr != nil {
			return
		}
		hubCtx, kill := context.WithCancelCause(context.WithoutCancel(ctx))
		runErr := make(chan error, 1)               // buffered, because Run may return before stopHub is called
		go func() { runErr <- f.hub.Run(hubCtx) }() // stopped by stopHub
		f.stopHub = func() error { kill(node.ErrKilled); return <-runErr }
	})
	return f.hubErr
}

// markJoined records that the node of h has joined the cluster, and sets h.admitted to say so. Now that a host works,
// it reports the earlier failures of other hosts as warnings.
func (f *Fleet) markJoined(h *remoteHost) {
	f.mu.Lock()
	switch {
	case !h.isReconnect:
		f.decPendingLocked()
	case f.isAllLost: // The run is ending.
		f.mu.Unlock()
		return
	default:
		f.unreportedFailures = append(f.unreportedFailures, fmt.Sprintf("host %s has joined the run", h.name))
	}
	f.workingNodes = append(f.workingNodes, h.id)
	if !f.everWorked {
		f.pendingDeadline = time.Now().Add(slowHostTimeout)
	}
	h.admitted, f.everWorked = true, true
	warnings := f.unreportedFailures
	f.unreportedFailures = nil
	f.mu.Unlock()
	f.warn(warnings)
}

// decPendingLocked records that a host is no longer pending. f.mu must be held.
func (f *Fleet) decPendingLocked() {
	if f.numPending--; f.numPending == 0 {
		close(f.nonePending)
	}
}

// markEnded records that the goroutine of h has ended for the given reason, before or after its node joined. That counts
// as a failure of the host, unless ctx shows that the fleet itself is stopping.
func (f *Fleet) markEnded(ctx context.Context, h *remoteHost, reason error) {
	if h.isReconnect && !h.admitted { // The host's failure has been reported.
		return
	}
	if cause := context.Cause(ctx); cause != nil {
		if cause == errFleetClosed && !h.admitted {
			f.warn([]string{fmt.Sprintf("host %s was not used: %v", h.name, reason)})
		}
		return
	}
	f.mu.Lock()
	if h.admitted {
		f.workingNodes = slices.DeleteFunc(f.workingNodes, func(id topology.NodeID) bool { return id == h.id })
		f.unreportedFailures = append(f.unreportedFailures, fmt.Sprintf("host %s is lost: %v", h.name, reason))
	} else {
		f.decPendingLocked()
		f.unreportedFailures = append(f.unreportedFailures, fmt.Sprintf("host %s is left out: %v", h.name, reason))
	}
	var warnings []string
	if len(f.workingNodes) > 0 {
		warnings, f.unreportedFailures = f.unreportedFailures, nil
	}
	noneLeft := len(f.workingNodes)+f.numPending == 0
	f.isAllLost = noneLeft
	f.mu.Unlock()
	f.warn(warnings)
	if noneLeft {
		close(f.allLost)
	}
}

func (f *Fleet) warn(msgs []string) {
	for _, s := range msgs {
		f.cfg.Warn(s)
	}
}

// coreCountPattern matches a host after a number of cores, as GNU parallel writes it.
var coreCountPattern = regexp.MustCompile(`^(\d+)/(.*)$`)

// splitCoreCounts separates each host from its number of cores, which is 0 if it has none.
func splitCoreCounts(hosts []string) (names []string, cpus []int, err error) {
	const maxCores = 4096
	names, cpus = slices.Clone(hosts), make([]int, len(hosts))
	for i, host := range hosts {
		if match := coreCountPattern.FindStringSubmatch(host); match != nil {
			cpus[i], _ = strconv.Atoi(match[1]) // An overflow gives the largest int.
			if names[i] = match[2]; cpus[i] < 1 || cpus[i] > maxCores || names[i] == "" {
				return nil, nil, exitcode.Errorf(exitcode.Usage, "--on has %.80q: write 1 to %d cores and then the host, as in 4/a", host, maxCores)
			}
		}
	}
	return names, cpus, nil
}

// nodeIDs derives a unique node ID from each host name, so that users can recognize the host in the log.
func nodeIDs(hosts []string) (ids []topology.NodeID) {
	const maxNameBytes = 48 // leaves space for a numeric suffix
	for _, host := range hosts {
		words := strings.FieldsFunc(host[strings.LastIndex(host, "@")+1:], func(r rune) bool {
			return r == '_' || topology.CheckName(string(r)) != nil
		})
		name := strings.Join(words, "-")
		if name = strings.TrimRight(name[:min(len(name), maxNameBytes)], "-"); name == "" {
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
