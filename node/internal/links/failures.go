package links

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"weir/gossip"
	"weir/internal/base/platform"
	"weir/stream/datapath"
	"weir/stream/mux"
	"weir/stream/send"
	"weir/topology"
)

const (
	// minReportedOutage is how long a link must have been failing before status reports it. It equals send.Silence, the
	// time after which a link that carries nothing is closed.
	minReportedOutage = send.Silence
	// maxFailureGap is the longest time between two errors that count as the same outage. It exceeds one attempt to open the
	// link plus the backoff before that attempt.
	maxFailureGap = 3 * maxRetryDelay
	// minMissingPathAge is how long a peer must have been without a path to count as unreachable. Gossip reports a peer
	// that has died sooner.
	minMissingPathAge = 5 * time.Second
	// maxReportedLinks limits the failing links that status lists for a role, because a person reads the list.
	maxReportedLinks = 3
)

// linkFailure records why a link does not open or carries no data. Links reconnect on their own, so a lasting failure
// would only look like a stalled pipeline. The Opener, which opens this node's outgoing links, tracks their failures so
// that weir status can explain the stall.
type linkFailure struct {
	firstAt, lastAt time.Time // the first and the last error of this outage
	reason          string
}

// sendingRole identifies the role at which links start.
type sendingRole struct{ pipeline, role string }

func sendingRoleOf(l topology.Link) sendingRole { return sendingRole{l.Pipeline, l.Edge.From} }

func (op *Opener) setFailureLocked(l topology.Link, f linkFailure) {
	from := sendingRoleOf(l)
	if op.failures[from] == nil {
		op.failures[from] = make(map[topology.Link]linkFailure)
	}
	op.failures[from][l] = f
}

// markOpening records a new link as failing until it is seen to carry data, so that status also reports a hung attempt.
func (op *Opener) markOpening(l topology.Link, now time.Time) {
	op.mu.Lock()
	defer op.mu.Unlock()
	op.setFailureLocked(l, linkFailure{now, now, "it cannot be opened"})
}

// recordFailure records why a link failed. start is when this attempt to open and use the link started.
func (op *Opener) recordFailure(l topology.Link, err error, start, now time.Time) {
	// A link closes with ErrSilent once it has carried nothing for the duration send.Silence.
	silent := errors.Is(err, send.ErrSilent)
	reason := op.explainFailure(l.To, err)
	op.mu.Lock()
	f := op.failures[sendingRoleOf(l)][l]
	isNewOutage := now.Sub(f.lastAt) > maxFailureGap
	switch {
	case silent:
		f.firstAt = now.Add(-send.Silence)
	case isNewOutage && now.Sub(start) > maxRetryDelay: // An attempt that lasted this long is taken to have worked until now.
		f.firstAt = now
	case isNewOutage:
		f.firstAt = start
	}
	f.lastAt, f.reason = now, reason
	op.setFailureLocked(l, f)
	op.mu.Unlock()
	if silent && isNewOutage {
		op.cfg.Log.Warn("link is stalled, its records go to other nodes", "link", l.Edge, "peer", l.To, "why", reason)
	}
}

// clearFailure forgets the failure of a link that is no longer needed.
func (op *Opener) clearFailure(l topology.Link) {
	op.mu.Lock()
	defer op.mu.Unlock()
	from := sendingRoleOf(l)
	delete(op.failures[from], l)
	if len(op.failures[from]) == 0 {
		delete(op.failures, from)
	}
}

// Troubles returns messages for weir status about the links of a role that do not work although gossip considers their
// peers alive. edges has the stats of the role's edges. Links of lossy edges, and those to ejected nodes, are listed
// separately, because the role does not wait for them. Troubles also forgets the failures of links that work again.
func (op *Opener) Troubles(pipeline, role string, edges []datapath.EdgeStats) (lossless, lossy []string) {
	now := time.Now()
	p, _ := op.cfg.State().Pipeline(pipeline)
	alive := make(map[topology.NodeID]bool)
	for _, m := range op.cfg.Members() {
		alive[m.ID] = m.State == gossip.StateAlive
	}
	op.mu.Lock()
	defer op.mu.Unlock()
	failures := op.failures[sendingRole{pipeline, role}]
	for l, f := range failures {
		// Carrying lists the peers to which the edge has a working link.
		works := func(st datapath.EdgeStats) bool { return st.Edge == l.Edge && slices.Contains(st.Carrying, l.To) }
		list := &lossless
		_, isEjected := p.Ejection(l.Edge.To, l.To)
		if isEjected || slices.ContainsFunc(edges, func(st datapath.EdgeStats) bool { return st.Edge == l.Edge && st.Lossy }) {
			list = &lossy
		}
		switch {
		case slices.ContainsFunc(edges, works):
			delete(failures, l)
		case alive[l.To] && now.Sub(f.firstAt) >= minReportedOutage:
			*list = append(*list, fmt.Sprintf("link %s to %s is stalled: %s", l.Edge, l.To, f.reason))
		}
	}
	slices.Sort(lossless)
	slices.Sort(lossy)
	return lossless[:min(len(lossless), maxReportedLinks)], lossy[:min(len(lossy), maxReportedLinks)]
}

// Unreachable returns the peers that are alive, but that this node reaches neither directly nor through a relay.
func (op *Opener) Unreachable() map[topology.NodeID]bool {
	if op.cfg.Mux == nil {
		return nil
	}
	unreachable := make(map[topology.NodeID]bool)
	for id, route := range op.cfg.Mux.Routes() {
		isAlive := func(m gossip.Member) bool { return m.ID == id && m.State == gossip.StateAlive }
		if route.Missing && route.Age >= minMissingPathAge && slices.ContainsFunc(op.cfg.Members(), isAlive) {
			unreachable[id] = true
		}
	}
	return unreachable
}

// explainFailure describes why a link to a live peer does not work. It blames the MTU for a timeout only on evidence:
// the kernel knows that it is too small, or heartbeats, which are small, pass on the same path.
func (op *Opener) explainFailure(to topology.NodeID, err error) string {
	timeouts := []error{send.ErrSilent, mux.ErrNoAnswer, os.ErrDeadlineExceeded, context.DeadlineExceeded}
	if !slices.ContainsFunc(timeouts, func(timeout error) bool { return errors.Is(err, timeout) }) {
		return err.Error()
	}
	route, isKnown := op.cfg.Mux.Routes()[to]
	switch addr := cmp.Or(route.Addr, op.cfg.AddrOf(to)); {
	case route.Relay != "":
		return fmt.Sprintf("%s does not respond through the relay %s: see weir status network", to, route.Relay)
	case route.Heartbeats:
		return fmt.Sprintf("small packets get through to %s: %s", to, PathHint(addr))
	case TooNarrow(addr):
		return PathHint(addr)
	case route.Missing || !isKnown:
		return fmt.Sprintf("there is no network path to %s at %s: see weir status network", to, addr)
	}
	return fmt.Sprintf("%s does not respond: see weir status network", to)
}

// PathHint returns advice about the MTU of the path to an address: the packet size that QUIC needs, and the path's
// limit if the kernel knows it.
func PathHint(addr string) string {
	minMTU := mux.PathBytesMin(addr)
	if mtu := platform.PathMTU(addr); mtu > 0 && mtu < minMTU {
		return fmt.Sprintf("the path carries packets of %d bytes, and QUIC needs %d: raise its MTU", mtu, minMTU)
	}
	return fmt.Sprintf("does every part of the path carry packets of %d bytes (MTU)?", minMTU)
}

// TooNarrow reports whether the kernel knows that the MTU of the path to an address is too small for QUIC.
func TooNarrow(addr string) bool {
	mtu := platform.PathMTU(addr)
	return mtu > 0 && mtu < mux.PathBytesMin(addr)
}
