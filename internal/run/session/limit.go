package session

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"

	"weir/internal/connector/kinds"
	"weir/internal/exitcode"
	"weir/internal/linelimit"
	"weir/internal/plan"
	"weir/node"
	"weir/node/api"
)

// A run with --limit stops each tap after so many lines. When these are acked, it ends as after a Ctrl-C that has finished all records:
// roles with state keep it, and a total has no result before its input has ended.
//
// Blocks that an earlier run has left in flight cannot be cut. If the plan has a SoleCaller, the limit then counts the calls of that role,
// and the run ends as after a Ctrl-C that has halted it.

// limit is what a session knows of --limit, and of the blocks that earlier runs with it have cut short.
type limit struct {
	quotas   *linelimit.Run // It is nil if there is neither.
	taps     map[string]*linelimit.Tap
	inFlight bool // An earlier run has left records in flight.

	caller string // The limit counts the calls of this role. If it is "", it counts the lines of the taps.
	calls  linelimit.Calls

	idle       bool   // At the last look the taps had stopped, and no record was in flight.
	deliveries uint64 // The edges had made so many then.
	reached    bool   // The limit has ended the run.
}

// checkLimit refuses a run that could not stop at a limit, or not continue there.
func (s *Session) checkLimit() error {
	switch {
	case s.Limit == 0:
		return nil
	case s.Plan.RunMode().Place != plan.SingleNode:
		return exitcode.Errorf(exitcode.Usage, "--limit works only in weir run, without --join and --on")
	case s.ReplayDead:
		return exitcode.Errorf(exitcode.Usage, "--limit does not go with --replay-dead: replay in a run of its own")
	}
	for _, name := range s.Plan.Roles() {
		if why := s.refusesLimit(name); why != "" {
			return exitcode.Errorf(exitcode.Config, "--limit: role %s %s", s.Plan.File().DeclaredName(name), why)
		}
	}
	return nil
}

// refusesLimit says why a role cannot pause at a limit; "": it can.
func (s *Session) refusesLimit(name string) string {
	kind, roles := s.Plan.Kind(name), s.Plan.File().Roles
	tap := kinds.TapTraits(roles[name].Tap)
	switch {
	case kind == plan.KindTap && (!tap.Resumes || tap.Jobs != nil):
		return "cannot continue where a run has stopped: write its input to a file, and read that"
	case kind.HasState() && s.DataDir == "":
		return "keeps its state for the next run, which needs --data-dir"
	case kind != plan.KindOperator:
		return ""
	}
	for _, after := range s.Plan.Roles() {
		if s.Plan.Downstream(name)[after] && kinds.SinkTraits(roles[after].Sink).HoldsAcks {
			return "has state, so role " + after + " would not learn when to store what it has collected: write to a file of lines"
		}
	}
	return ""
}

// openLimit makes the quotas of the taps.
func (s *Session) openLimit() (err error) {
	l := &s.limit
	l.inFlight = s.Dir.HasRecordsInFlight()
	roles, tapLimit := s.Dir.Plan().File().Roles, s.Limit
	cutsBlocks := func(name string) bool { return roles[name].Tap != nil && roles[name].Records == plan.Blocks }
	if s.Limit > 0 && l.inFlight && slices.ContainsFunc(s.Dir.Plan().Roles(), cutsBlocks) {
		l.caller = s.Dir.Plan().SoleCaller()
	}
	if l.caller != "" {
		l.calls.Limit = s.Limit
		tapLimit = 0
	}
	l.quotas, err = linelimit.Open(s.Dir.LimitBlocksFile(), tapLimit, l.inFlight)
	if l.quotas == nil {
		return err
	}
	l.taps = make(map[string]*linelimit.Tap)
	for name, r := range roles {
		if r.Tap != nil {
			l.taps[name] = l.quotas.NewTap(r.Records == plan.Blocks, kinds.TapTraits(r.Tap).Endless)
		}
	}
	return cmp.Or(err, s.checkBacklog())
}

// checkBacklog refuses a limit if a role with state may still have any number of lines for a program or an endpoint. No tap holds these back.
func (s *Session) checkBacklog() error {
	if s.Limit == 0 || !s.limit.quotas.HasUnloggedBlocksInFlight() {
		return nil
	}
	for _, name := range s.Plan.Roles() {
		if !s.Plan.Kind(name).HasState() {
			continue
		}
		for _, after := range slices.Sorted(maps.Keys(s.Plan.Downstream(name))) {
			if kind := s.Plan.Kind(after); kind == plan.KindProgram || kind == plan.KindEndpoint {
				return exitcode.Errorf(exitcode.Config, "--limit: role %s may have any number of an earlier run's lines for role %s: finish that run without a limit",
					s.Plan.File().DeclaredName(name), after)
			}
		}
	}
	return nil
}

// adapt gives a role its quota.
func (l *limit) adapt(name string, role *node.Role) {
	role.Quota = l.taps[name]
	if name == l.caller {
		role.CallQuota = &l.calls
	}
}

// look reports whether the limit ends the run. That takes two looks, since a status may be older than the stop of a tap, and since a
// role with state has its output to send after it has acked its input.
func (l *limit) look(st api.Status, p api.Pipeline) bool {
	if l.caller != "" {
		l.reached = l.calls.Spent()
		return l.reached
	}
	idle, spent := true, false
	for name, tap := range l.taps {
		parts := slices.DeleteFunc(slices.Clone(p.Taps), func(t api.Tap) bool { return t.Role != name })
		spent = spent || tap.Spent()
		busy := slices.ContainsFunc(parts, func(t api.Tap) bool { return t.Read > t.Acked || !t.Done && !tap.Spent() })
		idle = idle && len(parts) > 0 && !busy
	}
	var deliveries uint64
	for _, e := range st.Edges {
		idle = idle && (e.InflightRecords == 0 || e.Lossy)
		deliveries += e.DeliveriesTotal
	}
	l.reached = idle && spent && l.idle && deliveries == l.deliveries
	l.idle = idle && spent
	l.deliveries = deliveries
	return l.reached
}

// sayLimit tells the user what the limit has left. It returns an error if a tap could take no line.
func (s *Session) sayLimit() (err error) {
	if !s.limit.reached {
		return nil
	}
	if s.limit.caller != "" {
		s.Verb.Notify("role " + s.limit.caller + " has stopped at the --limit, and the next run continues there")
	}
	for _, name := range s.Plan.Roles() {
		tap := s.limit.taps[name]
		if tap == nil || !tap.Spent() {
			continue
		}
		taken, record := tap.Short()
		whole := fmt.Sprintf("the next record of role %s has %d lines and cannot be cut", name, record)
		if s.limit.inFlight {
			whole += ", since an earlier run has left it in flight"
		}
		switch {
		case record > 0 && taken == 0:
			err = exitcode.Errorf(exitcode.Config, "--limit %d: %s: give a limit of %d or more, or none", s.Limit, whole, record)
		case record > 0:
			s.Verb.Notify(fmt.Sprintf("--limit %d has ended after %d lines: %s", s.Limit, taken, whole))
		case s.DataDir == "":
			s.Verb.Notify("role " + name + " has stopped at the --limit; with --data-dir, the next run would continue there")
		default:
			s.Verb.Notify("role " + name + " has stopped at the --limit, and the next run continues there")
		}
	}
	for _, name := range s.Plan.Roles() {
		if s.Plan.IsTotaling(name) && s.limit.holdsBack(s.Plan, name) && err == nil {
			s.Verb.Notify("role " + s.Plan.File().DeclaredName(name) + " gives its result when all its input has been read")
		}
	}
	return err
}

// holdsBack reports whether a tap upstream of a role has stopped at its limit.
func (l *limit) holdsBack(p *plan.Plan, role string) bool {
	for name := range p.Upstream(role) {
		if tap := l.taps[name]; tap != nil && tap.Spent() {
			return true
		}
	}
	return false
}

// leave is Dir.Leave for a run that the limit may have ended. Such a run need not have read all that an earlier one has left in flight.
func (s *Session) leave(err error) error {
	s.limit.quotas.Close()
	if s.end.Complete && s.limit.quotas != nil && s.DataDir != "" {
		_ = os.Remove(s.Dir.LimitBlocksFile()) // Notes of blocks that nobody reads again do no harm.
	}
	if !s.limit.reached {
		return s.Dir.EndRun(s.end, err)
	}
	return cmp.Or(err, s.Dir.EndRunAtLimit(s.end.Status))
}
