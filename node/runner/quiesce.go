package runner

import "weir/node/internal/quiesce"

// Quiesce helps a pause wait until its records have come to rest. It reports how many records of a paused pipeline or
// role are still in flight on this node, and makes sinks that buffer records flush them. The admin API polls it until
// all nodes report none.
func (rn *Runner) Quiesce(req quiesce.InFlightRequest) quiesce.InFlightResponse {
	// Behind means that this node's roles have not seen the pause yet. PausedAt is the log index of the pause.
	resp := quiesce.InFlightResponse{Behind: rn.reconciledIndex.Load() < req.PausedAt, Records: make(map[string]int)}
	for _, rr := range rn.allRoles() {
		if req.Covers(rr.key.Pipeline, rr.key.Role) && !isClosed(rr.exited) {
			resp.Records[rr.key.Role] = rr.quiesce(req.Role == "") // Without a role, the entire pipeline is paused.
			resp.Progress += rr.finishedRecords()
		}
	}
	// An injection feeds records into the pipeline in place of a tap: those from `weir put`, or replayed dead letters.
	for _, injection := range rn.injections.started() {
		if req.Covers(injection.Pipeline, injection.Tap) {
			resp.Records[injection.Tap] += max(injection.outlet.Quiesce(), injection.source.InFlight())
		}
	}
	return resp
}

// quiesce returns how many records the role has in flight. The output of a role with an inlet counts only if the entire
// pipeline is paused. Otherwise that output may be waiting at a merge for records that the pause holds back.
func (rr *roleRunner) quiesce(pipelinePaused bool) (records int) {
	if rr.inlet != nil {
		records = rr.inlet.Quiesce()
	}
	// rr.input is set for a role that stores its input, such as a sink. Count the records that it has yet to store.
	if rr.input != nil {
		for _, h := range rr.input.Handlers() {
			records = max(records, h.RecordsUnstored())
		}
	}
	if rr.outlet != nil && (pipelinePaused || rr.inlet == nil) {
		records = max(records, rr.outlet.Quiesce(), rr.unackedRecords())
	}
	return records
}

// unackedRecords returns how many records the role's sources have in flight, including those that still wait for a
// link.
func (rr *roleRunner) unackedRecords() (records int) {
	rr.mu.Lock()
	defer rr.mu.Unlock()
	for _, p := range rr.partitions {
		switch {
		case p.run == nil || p.run.source == nil: // The partition is not being read.
		case rr.paused:
			records += p.run.source.InFlight()
		default: // The source emits the stored output of a role with state.
			st := p.run.source.Stats()
			records += int(st.Read - st.Acked)
		}
	}
	return records
}

// started returns the injections whose source has been created.
func (reg *injectionRegistry) started() (all []*Injection) {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	for in := range reg.running {
		if in.source != nil {
			all = append(all, in)
		}
	}
	return all
}
