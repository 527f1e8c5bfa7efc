package blame

import "time"

const (
	// healthyUptime is how long a process must run before its exit resets the backoff, whatever it has done.
	healthyUptime = 60 * time.Second
	// maxKeyFailures is how many processes of a slot in a row may be blamed for keyed records before the slot is retired.
	maxKeyFailures = 3
)

// EndedProcess describes a process that has exited.
type EndedProcess struct {
	Uptime       time.Duration
	IsCleanExit  bool // weir has closed its input, and it has delivered all its responses
	MadeProgress bool // it has responded to something, or Exit.RecordsAreCause was set
	WasReplaced  bool // it was alive, but failed every record
	WasBlamed    bool // some task went to a Destination other than ToSender
	// MayBeOutage is set if the role's breaker spaces the restarts, because the program may be failing in every slot.
	MayBeOutage bool
}

// Restart says when the next process of a slot starts.
type Restart struct {
	ResetsBackoff bool
	Waits         bool // for the next delay of the backoff
}

// NextStart decides when a process is replaced. A process that was blamed always backs off, or it would keep taking
// records from the working ones.
func NextStart(p EndedProcess) Restart {
	hasExcuse := p.MadeProgress || p.WasReplaced || p.MayBeOutage
	return Restart{
		ResetsBackoff: p.Uptime >= healthyUptime || p.MadeProgress && !p.WasBlamed,
		Waits:         !p.IsCleanExit && (p.WasBlamed || !hasExcuse),
	}
}

// MustRetire reports whether the slot's keys must move to a working slot for good.
func (s Slot) MustRetire() bool { return s.KeyFailures >= maxKeyFailures }
