package run

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"weir/internal/failure/exitcode"
	"weir/internal/failure/reasoncode"
	"weir/internal/run/runmonitor"
	"weir/internal/run/ssh"
	"weir/node/api"
	"weir/topology"
)

// This file decides from a cluster's status report whether its nodes can do the work of a run. It performs no I/O.

// stallGracePeriod is how long a stall must last before it is reported or ends the run. Roles start in far less time,
// and more nodes may be about to join.
const stallGracePeriod = 3 * time.Second

// isRemoteRole reports whether a role is shipped to other nodes, instead of running in the process that started the
// run. Only nodes that were started with --allow-exec accept such a role. The role carries its definition (Spec) or its
// shell command (Sh).
func isRemoteRole(r topology.Role) bool { return r.Spec != "" || r.Sh != "" }

// EligibleNodes returns the live nodes that can serve the remote role r: those with --allow-exec and all the tags that
// r needs.
//
// Gossip calls a node "suspect" if it is late with one response. While the cluster has a quorum, and thus a leader, such
// a node counts as live: if it were dead, the leader would soon evict it.
func EligibleNodes(r topology.Role, st api.Status) []api.Node {
	return slices.DeleteFunc(slices.Clone(st.Nodes), func(n api.Node) bool {
		isLive := n.State == "alive" || n.State == "suspect" && st.Quorum
		return !isLive || !slices.Contains(n.Tags, topology.TagExec) || r.MissingTag(topology.Node{Tags: n.Tags}) != ""
	})
}

// checkRolesHaveNodes returns an error if the cluster has no eligible node for one of the remote roles.
func checkRolesHaveNodes(p topology.Pipeline, st api.Status) error {
	for _, r := range p.Roles {
		switch {
		case !isRemoteRole(r) || len(EligibleNodes(r, st)) > 0:
		case len(EligibleNodes(topology.Role{}, st)) == 0: // The zero Role needs no tags, so it matches every node with --allow-exec.
			return exitcode.Errorf(exitcode.Failed, "no node of the cluster accepts remote commands: start some with weir start --allow-exec")
		default:
			return exitcode.Errorf(exitcode.Failed, "role %s needs %s, and no node with --allow-exec has that: start one with --allow-exec --tag %s",
				r.Name, strings.Join(r.Needs, " and "), strings.Join(r.Needs, " --tag "))
		}
	}
	return nil
}

// stallDetector tracks what keeps a run on a cluster from making progress. Some stalls can resolve, as when a role
// waits for a node, so they are only reported to the user. Others are permanent and end the run: no node can start a
// role, or the input of a whole-input role is lost. Nothing happens until the same stall has lasted for
// stallGracePeriod.
type stallDetector struct {
	notify func(msg string)
	hosts  *ssh.Fleet // the nodes that the run has started over SSH (flag --on); nil if it has none

	reason         string // why the run is stalled; "" if it is not
	stalledAt      time.Time
	reported       bool // the user was notified of a stall, but not yet of its end
	reportedReason string
}

// check evaluates one status. It notifies the user when a stall starts or ends, and returns an error if waiting cannot
// resolve the stall.
func (d *stallDetector) check(p topology.Pipeline, st api.Status, now time.Time) error {
	unstartable, lost := unstartableRoleReason(p, st), lostInputReason(p, st)
	reason := cmp.Or(lost, unstartable, waitReason(p, st))
	// If a role has lost all its SSH hosts, the code that manages those hosts reports it.
	if d.hosts != nil && checkRolesHaveNodes(p, st) != nil {
		return nil
	}
	if unstartable != "" && d.hosts != nil && d.hosts.HasPending() {
		reason, unstartable = cmp.Or(lost, "another host is still starting, and so far "+unstartable), ""
	}
	if reason != d.reason {
		d.reason, d.stalledAt = reason, now
	}
	switch {
	case reason == "" && d.reported:
		d.reported, d.reportedReason = false, ""
		d.notify("the run continues")
	case reason == "" || now.Sub(d.stalledAt) < stallGracePeriod:
	case lost != "":
		return exitcode.Errorf(exitcode.Failed, "%s: run this again", lost)
	case unstartable != "":
		return exitcode.Errorf(exitcode.Config, "%s", unstartable)
	case reason != d.reportedReason:
		d.reported, d.reportedReason = true, reason
		d.notify("waiting: " + reason)
	}
	return nil
}

// unstartableRoleReason describes a role that none of its nodes can start, quoting their errors. It returns ""
// if there is no such role.
func unstartableRoleReason(p topology.Pipeline, st api.Status) string {
	for _, r := range p.Roles {
		// A role with shards has started on some node. Its other nodes do not run it because they own no shard, which is no error.
		if len(shardsOf(runmonitor.PipelineOf(st, p.Name), r.Name)) > 0 {
			continue
		}
		nodes, key := EligibleNodes(r, st), p.Name+"/"+r.Name
		if !isRemoteRole(r) {
			// Only the node that started the run serves this role. Its ID is p.Owner or, if that is empty, the pipeline's name.
			nodes = slices.DeleteFunc(slices.Clone(st.Nodes), func(n api.Node) bool { return n.ID != cmp.Or(string(p.Owner), p.Name) })
		}
		// NotRunning gives, for each role, the reason why the node does not run it.
		if len(nodes) > 0 && !slices.ContainsFunc(nodes, func(n api.Node) bool { return !reasoncode.IsPermanent(n.NotRunningCode(key)) }) {
			reasons := make(map[string]string)
			for _, n := range nodes {
				reasons[n.ID] = n.NotRunning[key]
			}
			return reasoncode.DescribeUnstartable(r.Name, reasons)
		}
	}
	return ""
}

func shardsOf(p api.Pipeline, role string) []api.Shard {
	return slices.DeleteFunc(slices.Clone(p.Shards), func(sh api.Shard) bool { return sh.Role != role })
}

// lostInputReason describes a whole-input role (`mode: whole`) that cannot finish, because all nodes that held some
// part of its input have left or died. It returns "" if there is no such role.
func lostInputReason(p topology.Pipeline, st api.Status) string {
	current := runmonitor.PipelineOf(st, p.Name)
	hasDeparted := func(id string) bool {
		return !slices.ContainsFunc(st.Nodes, func(n api.Node) bool { return n.ID == id && n.State != "dead" && n.State != "left" })
	}
	for _, r := range p.Roles {
		shards, numClaims := shardsOf(current, r.Name), 0
		// A whole-input role first collects its input, and then acts as a tap for its results. Each of its nodes claims one
		// partition of that tap, so current.Taps shows which nodes hold the role's input.
		for _, t := range current.Taps {
			if r.Kind != topology.KindWhole || t.Role != r.Name || t.Node == "" {
				continue
			}
			numClaims++
			hasBackup := slices.ContainsFunc(shards, func(sh api.Shard) bool { return sh.Partition == t.Partition && !hasDeparted(sh.Backup) })
			// A finished partition normally no longer needs its node. But the node may have reported the partition as done, and died
			// before that was committed to the Raft log. Whole-input roles downstream then keep waiting for it.
			isAwaitedDownstream := slices.Contains(current.Stranded, t.Role+"/"+t.Partition)
			if hasDeparted(t.Node) && !hasBackup && (!t.Done || isAwaitedDownstream) {
				return "node " + t.Node + " is gone, and no other node has a copy of its input of role " + r.Name
			}
		}
		// The role divides its input among r.Nodes nodes, and without shards that input has no backup. If some have claimed a
		// partition, but there are neither enough claims nor enough live nodes to reach r.Nodes, a part of the input is lost.
		if remaining := len(EligibleNodes(r, st)); len(shards) == 0 && numClaims > 0 && max(numClaims, remaining) < r.Nodes {
			return fmt.Sprintf("role %s has %d of its %d nodes", r.Name, remaining, r.Nodes)
		}
	}
	return ""
}

// waitReason describes what the pipeline is waiting for, or returns "" if it is not waiting.
func waitReason(p topology.Pipeline, st api.Status) string {
	for _, r := range p.Roles {
		switch {
		case !isRemoteRole(r) || len(EligibleNodes(r, st)) > 0:
		case st.Quorum:
			return "all nodes of role " + r.Name + " are gone: start one with weir start --allow-exec, or interrupt this run"
		default:
			return "all nodes of role " + r.Name + " are gone, and the cluster has no leader: start its voters again, or interrupt this run"
		}
	}
	if current := runmonitor.PipelineOf(st, p.Name); current.State == "waiting" {
		return current.Reason
	}
	return ""
}
