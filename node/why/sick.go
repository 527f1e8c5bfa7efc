package why

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"weir/node/api"
	"weir/topology"
)

// longWrite is how long a write must have lasted to count as the limit, whatever the other figures say.
const longWrite = 2 * time.Second

// noteSick tells each role of its sick nodes. A node that is out no longer counts in the role's figures: its handlers may hang or
// pause, but no record waits for them.
func (p *pipeline) noteSick(all []api.SickNode) {
	for _, r := range p.all {
		r.sick = slices.DeleteFunc(slices.Clone(all), func(n api.SickNode) bool { return n.Role != r.Name })
		for _, n := range r.sick {
			i := slices.IndexFunc(r.parts, func(at part) bool { return string(at.id()) == n.Node })
			if n.State == api.SickOut && i >= 0 && len(r.parts) > 1 {
				r.work = r.others(r.parts[i])
				r.parts = slices.Delete(r.parts, i, i+1)
			}
		}
	}
}

// sickDisk finds a role whose state or remembered answers are on a disk that takes no writes.
func sickDisk(r *role) *api.Limit {
	if r.disk.Cause == "" {
		return nil
	}
	advice := "Look at that disk: nothing is lost meanwhile."
	if r.disk.Cause == "full" {
		advice = "Make room there: nothing is lost meanwhile."
	}
	what := "its answers"
	if r.Kind == topology.KindWhole {
		what = "its state"
	}
	return r.limits(api.CauseSickNode, advice, "It cannot store %s, since %s.", what, r.disk.Text)
}

// sickOwner finds a node that is taken out, but still owns keys.
func sickOwner(r *role) *api.Limit {
	n, ok := find(r.sick, func(n api.SickNode) bool { return n.State == api.SickMoving })
	if !ok {
		return nil
	}
	return r.limits(api.CauseSickNode, "Only a leader can move them: weir status says whether there is one.",
		"The records of some keys wait for node %s, which is sick.", n.Node)
}

// hungWrite finds a write that neither returns nor fails, also before a sender has judged its node.
func hungWrite(r *role) *api.Limit {
	if len(r.parts) == 0 {
		return nil
	}
	p := slices.MaxFunc(r.parts, func(a, b part) int { return cmp.Compare(a.after.Hung, b.after.Hung) })
	if p.after.Hung < longWrite || p.after.Waits != "" {
		return nil
	}
	lasts := fmt.Sprintf("A write on node %s has lasted %s", p.id(), short(p.after.Hung))
	peer, differs := find(r.parts, func(at part) bool { return at.before.Hung == 0 && at.after.Hung == 0 })
	if !differs && p.after.Hung < longBatchWrite && r.onlySeemsBusy() && slices.ContainsFunc(r.upstream(), (*role).setsPace) {
		return nil
	}
	if !differs {
		limit := slowSink(r)
		if limit != nil {
			limit.Text += " " + lasts + "."
		}
		return limit
	}
	return r.limits(api.CauseSickNode, fmt.Sprintf("Look at the disk or server that %s writes to.", p.id()),
		"%s, while none is late on %s.", lasts, peer.id())
}

// sparedNode finds a slow node to which its senders give no work at the moment. The window says nothing about it, so its totals count.
func sparedNode(r *role) *api.Limit {
	peer := r.busiest()
	usual := peer.total()
	for _, p := range r.parts {
		own := p.total()
		if p.busy() < saturated && p.records < few && own.records > 0 && usual.records >= few*own.records && own.each() >= few*usual.each() {
			return r.limits(api.CauseSlowNode, fmt.Sprintf("Look at that machine, or weir drain %s.", p.id()),
				"Node %s takes %s a record so far, and gets little work: %s takes %s.", p.id(), short(own.each()), peer.id(), short(usual.each()))
		}
	}
	return nil
}
