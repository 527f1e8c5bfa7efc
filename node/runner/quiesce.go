package runner

import "weir/node/internal/quiesce"

// Quiesce says what this node has in flight of a paused pipeline or role, and has buffering sinks store it.
func (rn *Runner) Quiesce(q quiesce.Question) quiesce.Answer {
	a := quiesce.Answer{Behind: rn.followed.Load() < q.PausedAt, Records: make(map[string]int)}
	for _, rr := range rn.all() {
		if q.Covers(rr.key.Pipeline, rr.key.Role) && !isClosed(rr.ended) {
			a.Records[rr.key.Role] = rr.quiesce(q.Role == "")
			a.Progress += rr.finished()
		}
	}
	for _, in := range rn.injections.begun() {
		if q.Covers(in.Pipeline, in.Tap) {
			a.Records[in.Tap] += max(in.outlet.Quiesce(), in.source.InFlight())
		}
	}
	return a
}

// quiesce returns how many records the role has in flight. The output of a step counts only where the whole pipeline is paused. Otherwise
// it may wait at a merge for records that the pause holds back.
func (rr *roleRun) quiesce(pipeline bool) (records int) {
	if rr.inlet != nil {
		records = rr.inlet.Quiesce()
	}
	if rr.input != nil {
		for _, h := range rr.input.Handlers() {
			records = max(records, h.RecordsUnstored())
		}
	}
	if rr.outlet != nil && (pipeline || rr.inlet == nil) {
		records = max(records, rr.outlet.Quiesce(), rr.unacked())
	}
	return records
}

// unacked returns how many records the role's sources have in flight, including those that still wait for a link.
func (rr *roleRun) unacked() (records int) {
	rr.mu.Lock()
	defer rr.mu.Unlock()
	for _, p := range rr.partitions {
		switch {
		case p.run == nil || p.run.source == nil:
		case rr.paused:
			records += p.run.source.InFlight()
		default: // It emits what a role with state has stored.
			st := p.run.source.Stats()
			records += int(st.Read - st.Acked)
		}
	}
	return records
}

// begun returns the injections that have a source.
func (is *injections) begun() (all []*Injection) {
	is.mu.Lock()
	defer is.mu.Unlock()
	for in := range is.running {
		if in.source != nil {
			all = append(all, in)
		}
	}
	return all
}
