package simmodel

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"weir/sim/internal/check"
	"weir/stream"
	"weir/topology"
)

// A record that the reference run has handled may become a dead letter, but only after all its attempts. So the Run
// records each attempt, which is a call of a handler or a write, and counts those that were used up:
//
//   - The call has failed, for example on a broken node or at its deadline. A request to retry later does not count.
//   - A link to the node has closed before the next attempt. The sender may then suspect the record of crashing nodes.
//
// Any other new dead letter is a violation, and so are the lines that are missing because of it.

// An attempt is one delivery of a record to a handler or a sink. Protected by Run.mu.
type attempt struct {
	node      topology.NodeID
	startedAt time.Time
	hasFailed bool
	// isRejected means that the role's own code has failed this very record, without the help of a fault.
	isRejected bool
}

// A roleOnNode identifies the receiving end of links.
type roleOnNode struct {
	role string
	node topology.NodeID
}

// A roleRecord identifies what derives from one source record at one role.
type roleRecord struct {
	role string
	sourceRecord
}

// deliveryKeyLocked returns the key of a record at this role. The caller must hold Run.mu.
func (ri roleInstance) deliveryKeyLocked(record *stream.Record) deliveryKey {
	return deliveryKey{ri.role, ri.run.sourceRecordLocked(record.ID), record.ID.Path, hashRecord(record)}
}

// runAttempts calls work under the faults that the scenario currently injects into the role, and records that as an
// attempt at each record. work gets those attempts, in the order of the records.
func (ri roleInstance) runAttempts(ctx context.Context, records []stream.Record, work func([]*attempt) error) error {
	r := ri.run
	keys, attempts := make([]deliveryKey, len(records)), make([]*attempt, len(records))
	r.mu.Lock()
	for i := range records {
		keys[i], attempts[i] = ri.deliveryKeyLocked(&records[i]), &attempt{node: ri.node.id, startedAt: time.Now()}
		r.attempts[keys[i]] = append(r.attempts[keys[i]], attempts[i])
	}
	r.mu.Unlock()

	err := ri.faults.Work(ctx, func() error { return work(attempts) })
	if _, isPostponed := stream.RetryAfter(err); err == nil || isPostponed {
		return err
	}
	kind := check.EventFailed
	if ctx.Err() != nil {
		kind = check.EventLate
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for i, key := range keys {
		attempts[i].hasFailed = true
		if key.input > 0 {
			line := r.inputs[key.input-1].firstLine(key.record)
			r.cfg.History.Add(check.Event{Kind: kind, Node: ri.node.id, Record: line, N: uint64(records[i].Attempt), Text: ri.role})
		}
	}
	return err
}

// recordRejection records that the role's own code has failed the record of an attempt.
func (r *Run) recordRejection(a *attempt) {
	r.mu.Lock()
	defer r.mu.Unlock()
	a.isRejected = true
}

// recordLinkClose records that a sender has closed a link, or lost it.
func (r *Run) recordLinkClose(l topology.Link) {
	r.mu.Lock()
	defer r.mu.Unlock()
	receiver := roleOnNode{l.Edge.To, l.To}
	r.linksClosedAt[receiver] = append(r.linksClosedAt[receiver], time.Now())
}

// usedAttempts counts the attempts at one record of a role that were used up by the time of its dead letter.
func (r *Run) usedAttempts(role string, attempts []*attempt, deadAt time.Time) (used int) {
	for i, a := range attempts {
		if a.startedAt.After(deadAt) {
			break
		}
		endedAt := deadAt
		if i+1 < len(attempts) && attempts[i+1].startedAt.Before(deadAt) {
			endedAt = attempts[i+1].startedAt
		}
		lostLink := slices.ContainsFunc(r.linksClosedAt[roleOnNode{role, a.node}], func(closedAt time.Time) bool {
			return !closedAt.Before(a.startedAt) && !closedAt.After(endedAt)
		})
		if a.hasFailed || a.isRejected || lostLink {
			used++
		}
	}
	return used
}

// newDeadLetters returns the dead letters that the reference run lacks, each with the time at which it last arrived. One
// that leaves through the port "dead" shows only as unexpected lines downstream of that port.
func (r *Run) newDeadLetters(differences []difference) map[roleRecord]time.Time {
	deadAt := make(map[roleRecord]time.Time)
	for _, role := range r.pipeline.plan.Roles() {
		afterDeadPort := r.pipeline.plan.DownstreamOfPort(role, topology.PortDead)
		for _, d := range differences {
			letter := roleRecord{role, d.sourceRecord}
			isNew := d.unexpected && (d.dead && d.role == role || afterDeadPort[d.role])
			if isNew && d.got.lastArrivalAt.After(deadAt[letter]) {
				deadAt[letter] = d.got.lastArrivalAt
			}
		}
	}
	return deadAt
}

// deadLetterCauses allows the new dead letters whose attempts were used up. It also allows those of a role that fails a
// record which it has handled in the reference run, as an unreliable program does.
func (r *Run) deadLetterCauses(differences []difference) []*differenceCause {
	deadAt := r.newDeadLetters(differences)
	exhausted, rejected := make(map[roleRecord]bool), make(map[roleRecord]bool)
	for key, attempts := range r.attempts {
		letter := roleRecord{key.role, key.sourceRecord}
		at, isDead := deadAt[letter]
		if !isDead {
			continue
		}
		_, succeedsInReference := r.cfg.Reference.outputs[key]
		limit := cmp.Or(r.pipeline.File.Roles[r.pipeline.declaredName(key.role)].Attempts, stream.AttemptsDefault)
		switch {
		case succeedsInReference && slices.ContainsFunc(attempts, func(a *attempt) bool { return a.isRejected }):
			rejected[letter] = true
		case r.usedAttempts(key.role, attempts, at) >= limit:
			exhausted[letter] = true
		}
	}
	return []*differenceCause{
		r.newDeadLetterCause(exhausted, "faults have used up the attempts of records, which are dead letters"),
		r.newDeadLetterCause(rejected, "a role fails records that it has handled before, which are dead letters"),
	}
}

// newDeadLetterCause returns a cause that allows the given dead letters, and what they change downstream.
func (r *Run) newDeadLetterCause(letters map[roleRecord]bool, text string) *differenceCause {
	p := r.pipeline.plan
	downstream, mayHaveLetters := make(map[string]map[string]bool), make(map[string]map[string]bool)
	for letter := range letters {
		if downstream[letter.role] != nil {
			continue
		}
		downstream[letter.role] = p.Downstream(letter.role)
		// A merge stores the other parts of the record like dead letters, and roles after the port "dead" get new input.
		roles := map[string]bool{letter.role: true}
		maps.Copy(roles, p.DownstreamOfPort(letter.role, topology.PortDead))
		for role := range downstream[letter.role] {
			roles[role] = roles[role] || r.pipeline.File.Roles[role].Merge != nil
		}
		mayHaveLetters[letter.role] = roles
	}
	allows := func(d *difference) bool {
		for role := range downstream {
			isAffected := d.role == role || downstream[role][d.role]
			if d.dead && d.unexpected {
				isAffected = mayHaveLetters[role][d.role]
			}
			if isAffected && letters[roleRecord{role, d.sourceRecord}] {
				return true
			}
		}
		return false
	}
	finding := Finding{Text: text, Remedy: "run weir dead replay, or raise attempts"}
	return &differenceCause{Finding: finding, countsLossAsWaiting: true, allows: allows}
}
