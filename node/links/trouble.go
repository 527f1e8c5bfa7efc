package links

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"weir/gossip"
	"weir/internal/base/platform"
	"weir/stream"
	"weir/stream/mux"
	"weir/topology"
)

const (
	// troubleMin is how long a link must fail before status names it.
	troubleMin = stream.Silence
	// troubleKeep is how long after a failure the next one counts as the same trouble: longer than a try, and the pause before
	// it.
	troubleKeep = 3 * retryMax
	// troublesMax is how many links of a role status names: a person reads the list.
	troublesMax = 3
)

// trouble is why a link does not open, or carries nothing.
type trouble struct {
	since, last time.Time // the first and the last failure
	why         string
}

// origin is the role at which links start.
type origin struct{ pipeline, role string }

func originOf(l topology.Link) origin { return origin{l.Pipeline, l.Edge.From} }

// noteLocked keeps the trouble of a link.
func (op *Opener) noteLocked(l topology.Link, t trouble) {
	from := originOf(l)
	if op.troubles[from] == nil {
		op.troubles[from] = make(map[topology.Link]trouble)
	}
	op.troubles[from][l] = t
}

// opening notes that a link is being opened.
func (op *Opener) opening(l topology.Link, now time.Time) {
	op.mu.Lock()
	defer op.mu.Unlock()
	op.noteLocked(l, trouble{now, now, "it does not open"})
}

// troubled notes why a link failed. start is when the try began.
func (op *Opener) troubled(l topology.Link, err error, start, now time.Time) {
	silent := errors.Is(err, stream.ErrSilent)
	why := op.whyNot(l.To, err)
	op.mu.Lock()
	t := op.troubles[originOf(l)][l]
	first := now.Sub(t.last) > troubleKeep
	switch {
	case silent:
		t.since = now.Add(-stream.Silence)
	case first && now.Sub(start) > retryMax: // the link worked until now
		t.since = now
	case first:
		t.since = start
	}
	t.last, t.why = now, why
	op.noteLocked(l, t)
	op.mu.Unlock()
	if silent && first {
		op.cfg.Log.Warn("link carries nothing, its records go to other nodes", "link", l.Edge, "peer", l.To, "why", why)
	}
}

// untroubled forgets a link that has ended.
func (op *Opener) untroubled(l topology.Link) {
	op.mu.Lock()
	defer op.mu.Unlock()
	from := originOf(l)
	delete(op.troubles[from], l)
	if len(op.troubles[from]) == 0 {
		delete(op.troubles, from)
	}
}

// Troubles says why links of a role do not work although gossip sees their peers alive. edges are those of the role. The links
// of lossy edges are listed apart, because the role does not wait for them.
func (op *Opener) Troubles(pipeline, role string, edges []stream.EdgeStats) (needed, lossy []string) {
	now := time.Now()
	alive := make(map[topology.NodeID]bool)
	for _, m := range op.cfg.Members() {
		alive[m.ID] = m.State == gossip.StateAlive
	}
	op.mu.Lock()
	defer op.mu.Unlock()
	troubles := op.troubles[origin{pipeline, role}]
	for l, t := range troubles {
		works := func(st stream.EdgeStats) bool { return st.Edge == l.Edge && slices.Contains(st.Carrying, l.To) }
		list := &needed
		if slices.ContainsFunc(edges, func(st stream.EdgeStats) bool { return st.Edge == l.Edge && st.Lossy }) {
			list = &lossy
		}
		switch {
		case slices.ContainsFunc(edges, works):
			delete(troubles, l)
		case alive[l.To] && now.Sub(t.since) >= troubleMin:
			*list = append(*list, fmt.Sprintf("link %s to %s carries nothing: %s", l.Edge, l.To, t.why))
		}
	}
	slices.Sort(needed)
	slices.Sort(lossy)
	return needed[:min(len(needed), troublesMax)], lossy[:min(len(lossy), troublesMax)]
}

// whyNot says in a sentence why a link to a living peer does not work. A timeout most likely means that the path loses large
// packets: heartbeats are small, and get through.
func (op *Opener) whyNot(to topology.NodeID, err error) string {
	timeouts := []error{stream.ErrSilent, mux.ErrNoAnswer, os.ErrDeadlineExceeded, context.DeadlineExceeded}
	if !slices.ContainsFunc(timeouts, func(timeout error) bool { return errors.Is(err, timeout) }) {
		return err.Error()
	}
	addr := op.cfg.AddrOf(to)
	return fmt.Sprintf("small packets get through to %s: %s", to, PathHint(addr))
}

// PathHint says how large the packets are that QUIC needs on the path to an address, and what the kernel knows of the path.
func PathHint(addr string) string {
	need := mux.PathBytesMin(addr)
	if size := platform.PathMTU(addr); size > 0 && size < need {
		return fmt.Sprintf("the path carries packets of %d bytes, and QUIC needs %d: raise its MTU", size, need)
	}
	return fmt.Sprintf("does every part of the path carry packets of %d bytes (MTU)?", need)
}

// TooNarrow reports whether the kernel knows that the path is too small for QUIC's packets.
func TooNarrow(addr string) bool {
	size := platform.PathMTU(addr)
	return size > 0 && size < mux.PathBytesMin(addr)
}
