package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"weir/consensus/state"
	"weir/node/api"
	"weir/topology"
)

// InputEnded reports whether a role has received all the input that it will ever get. A whole-input role
// (`mode: whole`) waits for this before it runs. It is true once every upstream source has ended, and all its records
// are acked. A source is a role that originates records: a tap, or another whole-input role.
//
// A Survey holds the result of polling all nodes. Its field Last has the latest report of each node, and Answered says
// whether the node responded to this poll.
func (survey Survey) InputEnded(s *state.State, p state.Pipeline, role string) bool {
	sources := 0
	for _, name := range p.Upstream(role) {
		r, _ := p.WithDraining().Role(name)
		if !r.Kind.IsSource() { // Reads is true only of a source.
			continue
		}
		if !survey.sourceEnded(s, p, r) {
			return false
		}
		sources++
	}
	return sources > 0
}

// sourceEnded reports whether source r has ended on all nodes. This requires that all of its partitions are done, that
// no node in the roster is still reading, and that every node which serves r has responded.
func (survey Survey) sourceEnded(s *state.State, p state.Pipeline, r topology.Role) bool {
	// A cron schedule can start the taps again and again, each time for one run. When a run begins, the partitions are still
	// marked as done from the previous one. Those marks mean nothing until r has restarted for the current run.
	if p.Schedule.Reads() && p.Runs.Running() && !survey.hasJoinedRun(s, p, r) {
		return false
	}
	claims := 0
	for _, c := range p.Claims {
		if c.Role == r.Name {
			claims++
			// Do not wait for an abandoned partition. Its node was restarted with a different input path and has finished that
			// input, so nobody will ever finish this partition.
			if !c.Done && !survey.isAbandoned(p, c) {
				return false
			}
		}
	}
	// A whole-input role has one partition per shard. Without shards, it has one for each of the r.Nodes nodes that it is
	// configured to run on. Each of these partitions must have been claimed.
	if claims < cmp.Or(len(p.ShardsOf(r.Name)), r.Nodes) {
		return false
	}
	// Require positive evidence, because a source that has not started yet has no unfinished partitions either.
	// p.Retired.Claims are the claims of partitions whose input no longer exists.
	sawEnd := claims > 0 || slices.ContainsFunc(p.Retired.Claims, func(c state.Claim) bool { return c.Role == r.Name && c.Done })
	// Check the latest report of each node. Skip the entries marked Past, which only hold counters from before a restart.
	for id, node := range survey.Last {
		i := slices.IndexFunc(node.Roles, func(o Role) bool { return !o.Past && o.Pipeline == p.Name && o.Role == r.Name })
		switch _, inRoster := s.Node(id); {
		case i < 0:
		case node.Roles[i].Done:
			sawEnd = true
		case inRoster:
			return false
		}
	}
	for _, n := range s.Roster { // an unresponsive node may have more input
		if p.WithDraining().ServedBy(n, r.Name) && !survey.Answered[n.ID] {
			return false
		}
	}
	return sawEnd
}

// describeCollecting describes, for each unfinished whole-input role, how much input it has collected and when its
// program will run. It returns "" if there is no such role.
func (survey Survey) describeCollecting(p state.Pipeline) string {
	bytes, startsWhen := make(map[string]int64), make(map[string]string) // by role
	for _, r := range survey.roleReports(p.Name) {
		// Gathers is a phrase for the user that says when the program will run. Gathered is the bytes of input collected so far.
		if r.Gathers != "" && !r.Past && !r.Done {
			bytes[r.Role] += r.Gathered
			startsWhen[r.Role] = max(startsWhen[r.Role], r.Gathers)
		}
	}
	var msgs []string
	for _, role := range p.Roles {
		if when := startsWhen[role.Name]; when != "" {
			msgs = append(msgs, fmt.Sprintf("role %s has %s of input, and %s", role.Name, api.Size(bytes[role.Name]), when))
		}
	}
	return strings.Join(msgs, "; ")
}

// describeBuffering describes the sinks that hold unacked records in an object that they are still writing, such as an
// S3 upload in progress. It returns "" if there are none.
func (survey Survey) describeBuffering(p state.Pipeline) string {
	buffered := make(map[string]uint64) // by role
	for _, r := range survey.roleReports(p.Name) {
		if !r.Past {
			buffered[r.Role] += r.Buffered
		}
	}
	var msgs []string
	for _, role := range p.Roles {
		if records := buffered[role.Name]; records > 0 {
			msgs = append(msgs, fmt.Sprintf("role %s has %s in an open object, and acks when that is closed", role.Name, api.Plural(records, "record")))
		}
	}
	return strings.Join(msgs, "; ")
}
