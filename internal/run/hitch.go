package run

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"weir/internal/exitcode"
	"weir/internal/idlereason"
	"weir/internal/runmonitor"
	"weir/node/api"
	"weir/topology"
)

// This file is pure: it judges by a status whether the nodes of a cluster can do the work of a run.

// hitchWait is how long a run must be held up before that is told, or ends it. Roles start in far less, and more nodes may be
// about to join.
const hitchWait = 3 * time.Second

// travels reports whether the nodes with --allow-exec serve a role.
func travels(r topology.Role) bool { return r.Spec != "" || r.Sh != "" }

// EligibleNodes returns the living nodes that may serve a role that travels. A node that is late with one answer counts while there is a leader,
// who evicts the dead.
func EligibleNodes(r topology.Role, st api.Status) []api.Node {
	return slices.DeleteFunc(slices.Clone(st.Nodes), func(n api.Node) bool {
		lives := n.State == "alive" || n.State == "suspect" && st.Quorum
		return !lives || !slices.Contains(n.Tags, topology.TagExec) || r.Lacks(topology.Node{Tags: n.Tags}) != ""
	})
}

// checkServed refuses a cluster that has no node for one of the roles.
func checkServed(p topology.Pipeline, st api.Status) error {
	for _, r := range p.Roles {
		switch {
		case !travels(r) || len(EligibleNodes(r, st)) > 0:
		case len(EligibleNodes(topology.Role{}, st)) == 0:
			return exitcode.Errorf(exitcode.Failed, "no node of the cluster runs commands of others: start some with weir start --allow-exec")
		default:
			return exitcode.Errorf(exitcode.Failed, "role %s needs %s, and no node with --allow-exec has that: start one with --allow-exec --tag %s",
				r.Name, strings.Join(r.Needs, " and "), strings.Join(r.Needs, " --tag "))
		}
	}
	return nil
}

// hitch follows what holds a run up.
type hitch struct {
	say      func(sentence string)
	ownHosts bool // the nodes are those of --on, which itself tells of those that are gone

	what  string // "": nothing does
	since time.Time
	told  bool // the user has heard of a wait, and not yet of its end
	said  string
}

// check takes in a status. It tells the user what a run has been waiting for, and returns an error if no wait can help.
func (h *hitch) check(p topology.Pipeline, st api.Status, now time.Time) error {
	refused, lost := refusedByAll(p, st), lostInput(p, st)
	what := cmp.Or(lost, refused, waitsFor(p, st))
	if h.ownHosts && checkServed(p, st) != nil {
		return nil
	}
	if what != h.what {
		h.what, h.since = what, now
	}
	switch {
	case what == "" && h.told:
		h.told, h.said = false, ""
		h.say("the run continues")
	case what == "" || now.Sub(h.since) < hitchWait:
	case lost != "":
		return exitcode.Errorf(exitcode.Failed, "%s: run this again", lost)
	case refused != "":
		return exitcode.Errorf(exitcode.Config, "%s", refused)
	case what != h.said:
		h.told, h.said = true, what
		h.say("waiting: " + what)
	}
	return nil
}

// refusedByAll names a role that none of its nodes can start, with the reason of the first; "": there is none.
func refusedByAll(p topology.Pipeline, st api.Status) string {
	for _, r := range p.Roles {
		if len(shardsOf(runmonitor.PipelineOf(st, p.Name), r.Name)) > 0 { // A node can start it, and those that own no shard stand by.
			continue
		}
		nodes, key := EligibleNodes(r, st), p.Name+"/"+r.Name
		if !travels(r) {
			nodes = slices.DeleteFunc(slices.Clone(st.Nodes), func(n api.Node) bool { return n.ID != cmp.Or(string(p.Owner), p.Name) })
		}
		if len(nodes) > 0 && !slices.ContainsFunc(nodes, func(n api.Node) bool { return !idlereason.IsPermanent(n.NotRunning[key]) }) {
			return "no node can start role " + r.Name + ": on " + nodes[0].ID + ": " + strings.TrimPrefix(nodes[0].NotRunning[key], "role "+r.Name+": ")
		}
	}
	return ""
}

func shardsOf(p api.Pipeline, role string) []api.Shard {
	return slices.DeleteFunc(slices.Clone(p.Shards), func(sh api.Shard) bool { return sh.Role != role })
}

// lostInput names a whole role that cannot finish, since all nodes that had a part of its input are gone; "": there is none.
func lostInput(p topology.Pipeline, st api.Status) string {
	now := runmonitor.PipelineOf(st, p.Name)
	gone := func(id string) bool {
		return !slices.ContainsFunc(st.Nodes, func(n api.Node) bool { return n.ID == id && n.State != "dead" && n.State != "left" })
	}
	for _, r := range p.Roles {
		shards, claims := shardsOf(now, r.Name), 0
		for _, t := range now.Taps {
			if r.Kind != topology.KindWhole || t.Role != r.Name || t.Node == "" {
				continue
			}
			claims++
			copied := slices.ContainsFunc(shards, func(sh api.Shard) bool { return sh.Partition == t.Partition && !gone(sh.Backup) })
			// A node may have reported its end and died before the log had that. Whole roles downstream then wait for it.
			awaited := strings.Contains(now.Reason, t.Partition+" of role "+t.Role+" waits for node ")
			if gone(t.Node) && !copied && (!t.Done || awaited) {
				return "node " + t.Node + " is gone, and no other node has a copy of its input of role " + r.Name
			}
		}
		if left := len(EligibleNodes(r, st)); len(shards) == 0 && claims > 0 && max(claims, left) < r.Nodes {
			return fmt.Sprintf("role %s has %d of its %d nodes", r.Name, left, r.Nodes)
		}
	}
	return ""
}

// waitsFor says what a pipeline waits for; "": it does not wait.
func waitsFor(p topology.Pipeline, st api.Status) string {
	for _, r := range p.Roles {
		switch {
		case !travels(r) || len(EligibleNodes(r, st)) > 0:
		case st.Quorum:
			return "all nodes of role " + r.Name + " are gone: start one with weir start --allow-exec, or interrupt this run"
		default:
			return "all nodes of role " + r.Name + " are gone, and the cluster has no leader: start its voters again, or interrupt this run"
		}
	}
	if now := runmonitor.PipelineOf(st, p.Name); now.State == "waiting" {
		return now.Reason
	}
	return ""
}
