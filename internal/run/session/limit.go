package session

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"weir/internal/connector/kinds"
	"weir/internal/failure/exitcode"
	"weir/internal/plan"
	"weir/internal/record/linelimit"
	"weir/node"
	"weir/node/api"
)

// This file implements --limit, which stops each tap after a number of lines, its quota. Once those lines are acked, the
// run ends as it would after a Ctrl-C that drained all records. Stateful roles keep their state. A role that computes one
// result from its entire input emits nothing, because the input has not ended.
//
// A tap truncates its last block of lines to fit the quota. A block that is read again must have the same lines, or sinks
// would drop different lines as duplicates, because the record ID is the same. A tap with a limit therefore logs the sizes
// of its blocks in a file (LimitBlocksFile), and later runs form the same blocks.
//
// For the same reason, a block that an earlier run left in flight cannot be truncated. In that case, if all records pass
// through a single program or endpoint, the limit counts the calls of that role instead. The run then ends as it would
// after a Ctrl-C that left that role's queue unprocessed.

const stopsBetweenSlices = "a run with a data directory stops only between slices"

// limitState holds a session's state for --limit, including the blocks that earlier runs with a limit have truncated.
type limitState struct {
	quotaFactory *linelimit.Run                 // creates the taps' line quotas, and holds the log of blocks; nil if there is no limit and no such log
	tapQuotas    map[string]*linelimit.TapQuota // the line quota of each tap, by role; under weir up, the nodes use their own
	inFlight     bool                           // an earlier run left records in flight

	callLimitedRole string // the role whose calls are counted; "" if the lines of the taps are counted
	callQuota       linelimit.CallQuota

	stoppedTaps    map[string]api.TapLimit // by role, the taps that have reached the limit, according to the status
	wasIdle        bool                    // at the previous poll, the taps had stopped and no record was in flight
	lastDeliveries uint64                  // total deliveries on all edges at the previous poll
	reached        bool                    // the limit has ended the run
}

// checkLimit rejects --limit for a run that could not stop at the limit, or could not resume from there.
func (s *Session) checkLimit() error {
	switch {
	case s.Limit == 0:
		return nil
	case s.ReplayDead:
		return exitcode.Errorf(exitcode.Usage, "--limit cannot be combined with --replay-dead: replay in a run of its own")
	}
	for _, name := range s.Plan.Roles() {
		if reason := s.whyRoleCannotPause(name); reason != "" {
			return exitcode.Errorf(exitcode.Config, "--limit: role %s %s", s.Plan.File().DeclaredName(name), reason)
		}
		// No stored position lies within a slice. A run that could not send its first one would still have opened the sinks.
		if rows := s.Plan.MaxSliceRows(name); s.DataDir != "" && s.Limit < int64(rows) {
			return exitcode.Errorf(exitcode.Config, "--limit %d: role %s emits slices of up to %d rows, and %s: "+
				"give a limit of %[3]d or more, or set its rows to %[1]d and start over with --from-start",
				s.Limit, name, rows, stopsBetweenSlices)
		}
	}
	return nil
}

// whyRoleCannotPause explains why a role could not stop at a limit and continue in the next run. It returns "" if it could.
func (s *Session) whyRoleCannotPause(name string) string {
	kind, roles := s.Plan.Kind(name), s.Plan.File().Roles
	tapTraits := kinds.TapTraits(roles[name].Tap)
	switch {
	case kind == plan.KindTap && (!tapTraits.Resumes || tapTraits.Jobs != nil):
		return "cannot continue where a run has stopped: write its input to a file, and read that"
	case kind == plan.KindTap && roles[name].Nodes > 1:
		return "has several nodes, which cannot share a limit: set nodes: 1, or use weir run"
	case kind.HasState() && s.DataDir == "":
		return "keeps its state for the next run, which needs --data-dir"
	case kind != plan.KindOperator: // KindOperator is a stateful step that emits while input still arrives.
		return ""
	}
	for _, downstream := range s.Plan.Roles() {
		// HoldsAcks means that the sink buffers records, and acks them only much later.
		if s.Plan.Downstream(name)[downstream] && kinds.SinkTraits(roles[downstream].Sink).HoldsAcks {
			return "has state, so role " + downstream + " would not learn when to store what it has collected: write to a file of lines"
		}
	}
	return ""
}

// openLimit creates the quotas of the taps, or the call quota that replaces them.
func (s *Session) openLimit() (err error) {
	l := &s.limit
	l.inFlight = s.Dir.HasRecordsInFlight()
	// Use the data directory's plan, which differs from s.Plan if roles must keep the framing of an unfinished run.
	roles, tapLimit := s.Dir.Plan().File().Roles, s.Limit
	emitsBlocks := func(name string) bool { return roles[name].Tap != nil && roles[name].Records == plan.Blocks } // Records is the role's framing.
	// Calls can be counted only if this process makes them.
	if s.Limit > 0 && l.inFlight && s.Plan.RunMode().Place == plan.SingleNode && slices.ContainsFunc(s.Dir.Plan().Roles(), emitsBlocks) {
		l.callLimitedRole = s.Dir.Plan().SoleCallingRole()
	}
	if l.callLimitedRole != "" {
		l.callQuota.Limit = s.Limit
		tapLimit = 0
	}
	l.quotaFactory, err = linelimit.Open(s.Dir.LimitBlocksFile(), tapLimit, l.inFlight)
	if l.quotaFactory == nil || err != nil {
		return err
	}
	l.stoppedTaps = make(map[string]api.TapLimit)
	l.tapQuotas = make(map[string]*linelimit.TapQuota)
	for name, r := range roles {
		if r.Tap != nil {
			l.tapQuotas[name] = l.quotaFactory.NewTapQuota(r.Records == plan.Blocks || r.Records == plan.Tables, kinds.TapTraits(r.Tap).Endless)
		}
	}
	return s.checkQueuedOutput()
}

// checkQueuedOutput rejects --limit if a stateful role may hold any amount of output from an earlier run for a program
// or an endpoint. Those lines no longer pass through a tap, so the limit would not apply to them.
func (s *Session) checkQueuedOutput() error {
	// A stateful role can hold that much output only if an earlier run without a limit has left records in flight. Such a run is
	// recognized by its blocks, which are not in the log.
	if s.Limit == 0 || !s.limit.quotaFactory.HasUnloggedBlocksInFlight() {
		return nil
	}
	for _, name := range s.Plan.Roles() {
		if !s.Plan.Kind(name).HasState() {
			continue
		}
		for _, downstream := range slices.Sorted(maps.Keys(s.Plan.Downstream(name))) {
			if kind := s.Plan.Kind(downstream); kind == plan.KindProgram || kind == plan.KindEndpoint {
				return exitcode.Errorf(exitcode.Config,
					"--limit: role %s may have any number of an earlier run's lines for role %s: finish that run without a limit",
					s.Plan.File().DeclaredName(name), downstream)
			}
		}
	}
	return nil
}

// attachQuota gives a role its quota. It is called for each role before the role starts.
func (l *limitState) attachQuota(name string, role *node.Role) {
	role.Quota = l.tapQuotas[name]
	if name == l.callLimitedRole {
		role.CallQuota = &l.callQuota
	}
}

// checkReached is called with each polled status, and reports whether the limit ends the run. The pipeline must be idle at
// two consecutive polls, because a status may predate the stop of a tap, and because a stateful role sends its output after
// it has acked its input.
func (l *limitState) checkReached(st api.Status, p api.Pipeline) bool {
	if l.callLimitedRole != "" {
		l.reached = l.callQuota.Spent() // Spent means that the quota is exhausted.
		return l.reached
	}
	for _, t := range p.Taps {
		if t.Limit.Reached {
			l.stoppedTaps[t.Role] = t.Limit
		}
	}
	idle, exhausted := true, len(l.stoppedTaps) > 0
	for name := range l.tapQuotas {
		partitions := slices.DeleteFunc(slices.Clone(p.Taps), func(t api.Tap) bool { return t.Role != name })
		busy := slices.ContainsFunc(partitions, func(t api.Tap) bool { return t.Read > t.Acked || !t.Done && !l.stoppedTaps[name].Reached })
		idle = idle && len(partitions) > 0 && !busy
	}
	var deliveries uint64
	for _, e := range st.Edges {
		idle = idle && (e.InflightRecords == 0 || e.Lossy)
		deliveries += e.DeliveriesTotal
	}
	l.reached = idle && exhausted && l.wasIdle && deliveries == l.lastDeliveries
	l.wasIdle = idle && exhausted
	l.lastDeliveries = deliveries
	return l.reached
}

// hasStoppedAtLimit reports whether the limit has ended the run, and no node was killed before it could save its position.
func (s *Session) hasStoppedAtLimit() bool { return s.limit.reached && !s.outcome.Cut }

// reportLimit tells the user where the limit stopped the run. It returns an error if the limit was too small for a tap
// to read anything.
func (s *Session) reportLimit() (err error) {
	if !s.hasStoppedAtLimit() {
		return nil
	}
	if s.limit.callLimitedRole != "" {
		s.Verb.Notify("role " + s.limit.callLimitedRole + " has stopped at the --limit, and the next run continues there")
	}
	for _, name := range s.Plan.Roles() {
		stop := s.limit.stoppedTaps[name]
		if !stop.Reached {
			continue
		}
		linesRead, oversizeLines := stop.Lines, stop.OversizeLines
		reason := fmt.Sprintf("the next record of role %s has %d lines and cannot be split", name, oversizeLines)
		if s.Plan.EmitsSlices(name) {
			reason = fmt.Sprintf("the next slice of role %s has %d rows, and %s", name, oversizeLines, stopsBetweenSlices)
		} else if s.limit.inFlight {
			reason += ", since an earlier run has left it in flight"
		}
		switch {
		case oversizeLines > 0 && linesRead == 0:
			err = exitcode.Errorf(exitcode.Config, "--limit %d: %s: give a limit of %d or more, or none", s.Limit, reason, oversizeLines)
		case oversizeLines > 0:
			s.Verb.Notify(fmt.Sprintf("--limit %d has ended after %d lines: %s", s.Limit, linesRead, reason))
		case s.DataDir == "":
			s.Verb.Notify("role " + name + " has stopped at the --limit; with --data-dir, the next run would continue there")
		default:
			s.Verb.Notify("role " + name + " has stopped at the --limit, and the next run continues there")
		}
	}
	for _, name := range s.Plan.Roles() {
		if s.Plan.IsTotaling(name) && s.limit.hasLimitedUpstream(s.Plan, name) && err == nil { // IsTotaling: the role computes one result from its entire input.
			s.Verb.Notify("role " + s.Plan.File().DeclaredName(name) + " emits its result when all its input has been read")
		}
	}
	return err
}

// hasLimitedUpstream reports whether a tap upstream of role has stopped at its limit.
func (l *limitState) hasLimitedUpstream(p *plan.Plan, role string) bool {
	for name := range p.Upstream(role) {
		if l.stoppedTaps[name].Reached {
			return true
		}
	}
	return false
}

// saveResumeState closes the log of blocks, and records the outcome of the run in the data directory. A run that stopped at
// its limit may not have reread everything that an earlier run left in flight. EndRunAtLimit therefore keeps those records
// marked as in flight.
func (s *Session) saveResumeState(err error) error {
	s.limit.quotaFactory.Close()
	if s.outcome.Complete && s.limit.quotaFactory != nil && s.DataDir != "" {
		for _, node := range append(s.Dir.NodeIDs(), "") {
			_ = os.Remove(filepath.Join(s.DataDir, node, linelimit.CapLogName)) // A log that stays is harmless: its blocks are not read again.
		}
	}
	if !s.hasStoppedAtLimit() {
		return s.Dir.EndRun(s.outcome, err)
	}
	saveErr := s.Dir.EndRunAtLimit(s.outcome.Status)
	return cmp.Or(err, saveErr)
}
