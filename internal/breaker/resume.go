package breaker

// Bad records finish last, because they wait for their retries. After a stop, the next run may therefore receive nothing
// else, and would take them for an outage. A role passes its suspects on to that run, where they need no new evidence.

// A Suspect is an unfinished record that has failed although a later call succeeded.
type Suspect struct {
	ID    ID
	Class Class
}

// Suspects returns the records to pass on to the next run, in any order.
func (b *Breaker) Suspects() (suspects []Suspect) {
	for id, h := range b.records {
		if !h.onlySkipped && b.SucceededSince(h.firstFailedAt) {
			b.CarrySuspect(Suspect{id, h.class})
		}
	}
	for id, class := range b.carried {
		suspects = append(suspects, Suspect{id, class})
	}
	return suspects
}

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
