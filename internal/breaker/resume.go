package breaker

// Bad records finish last, because they wait for their retries. After a stop, the next run may therefore receive nothing
// else, and would take them for an outage. A role passes its suspects on to that run, where they need no new evidence.

// A Suspect is an unfinished record that has failed although a later call succeeded.
type Suspect struct {
	ID    ID
	Class Class
}

// savedState is what a Breaker passes on to the next run.
type savedState struct {
	Suspects []Suspect // in any order
	// InOutage is set if records were waiting for an open breaker. The next run blames none of them before a call succeeds.
	InOutage bool
}

func (b *Breaker) snapshot() savedState {
	state := savedState{InOutage: (b.isOpen || b.ResumesOutage()) && len(b.records) > 0}
	for id, h := range b.records {
		if _, isCarried := b.carried[id]; !isCarried && !h.onlySkipped && b.SucceededSince(h.firstFailedAt) {
			state.Suspects = append(state.Suspects, Suspect{id, h.class})
		}
	}
	for id, class := range b.carried {
		state.Suspects = append(state.Suspects, Suspect{id, class})
	}
	return state
}

func (b *Breaker) restore(state savedState) {
	b.startedInOutage = state.InOutage
	for _, s := range state.Suspects {
		b.CarrySuspect(s)
	}
}

// ResumesOutage reports whether the previous run has ended in an outage, and no call has succeeded since.
func (b *Breaker) ResumesOutage() bool { return b.startedInOutage && !b.HasSucceeded() }

// CarrySuspect adds a suspect of an earlier run, or a blamed record that this run leaves unfinished.
func (b *Breaker) CarrySuspect(s Suspect) {
	if s.Class <= Denied && len(b.carried) < maxTrackedRecords {
		b.carried[s.ID] = s.Class
	}
}

// IsCarriedSuspect reports whether s was passed to CarrySuspect. A failure of another class has another cause.
func (b *Breaker) IsCarriedSuspect(s Suspect) bool {
	class, found := b.carried[s.ID]
	return found && class == s.Class
}

// DropSuspect undoes CarrySuspect for a record that is finished.
func (b *Breaker) DropSuspect(id ID) { delete(b.carried, id) }
