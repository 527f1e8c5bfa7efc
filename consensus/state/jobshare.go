package state

// How pipelines share the room for jobs. From rulesReserve on, each has a reserve that no other can take, and only its bytes beyond that
// count against the common limits. So stalled pipelines can slow a healthy one, but cannot stop it.

const (
	// rulesReserve is the first version of the rules that has reserves.
	rulesReserve = 5
	// openReserveBytes is the reserve for open jobs. Half of it is for starting jobs, and holds the largest. The rest is for results.
	openReserveBytes = 256 << 10
	// backlogReserveBytes is the reserve for waiting jobs. All reserves together are a part of backlogsBytesMax.
	backlogReserveBytes = 1 << 20
)

// openReserve returns the reserve of each pipeline for open jobs, in bytes.
func (s *State) openReserve() int {
	if s.Rules < rulesReserve {
		return 0
	}
	return openReserveBytes
}

// commonBytes returns how many bytes of a pipeline's open jobs count against the common limits.
func (s *State) commonBytes(j *Jobs) int { return max(j.openBytes-s.openReserve(), 0) }

// leftFor returns what the other pipelines leave of a common limit.
func (s *State) leftFor(j *Jobs, limit int) int {
	open, _ := s.jobsBytes()
	return max(limit-(open-s.commonBytes(j)), 0)
}

// openRoom returns how many bytes a pipeline's open jobs may have under a common limit.
func (s *State) openRoom(j *Jobs, limit int) int { return s.openReserve() + s.leftFor(j, limit) }

// startRoom returns up to how many bytes a pipeline starts jobs. It takes at most three quarters of what the others leave.
func (s *State) startRoom(j *Jobs) int { return s.openReserve()/2 + s.leftFor(j, acceptBytesMax)/4*3 }

// backlogRoom returns how many bytes a pipeline's unfinished jobs may have beside the backlogs of the others.
func (s *State) backlogRoom(j *Jobs) int64 {
	left := int64(backlogsBytesMax)
	for i := range s.Pipelines {
		if other := s.Pipelines[i].Jobs; other != nil && other != j {
			left -= other.Backlog.size()
		}
	}
	if s.Rules < rulesReserve {
		return left
	}
	return max(left-(pipelinesMax+chainsMax)*backlogReserveBytes, min(left, backlogReserveBytes))
}

// NeedsReserves reports whether pipelines of jobs crowd each other out under the present rules, and would not under NewestRules.
func (s *State) NeedsReserves() bool {
	if s.Rules >= rulesReserve {
		return false
	}
	for i := range s.Pipelines {
		p := &s.Pipelines[i]
		if w := p.nextReady(); w != nil && p.Jobs.openBytes+w.bytes() <= openReserveBytes/2 { // It would be open if it had room.
			return true
		}
	}
	return s.BacklogBytes() > backlogsBytesMax/4*3
}
