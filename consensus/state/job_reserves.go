package state

// All pipelines share the limited space for jobs in the State. Without isolation, stalled pipelines could fill that
// space and stop a healthy one.
//
// From featureReserves on, each pipeline therefore has a private reserve, and only its bytes beyond the reserve count
// against the shared limits. Stalled pipelines can then slow a healthy one down, but cannot stop it. There is one
// reserve for open jobs, which have been released to the tap, and one for the jobs that wait in the backlog.

const (
	// featureReserves is the feature version (State.Rules) that introduced reserves.
	featureReserves = 5
	// openReserveBytes is the reserve for open jobs. One half is for opening jobs, and holds a job of the maximum size.
	// The other half is for results.
	openReserveBytes = 256 << 10
	// backlogReserveBytes is the reserve for waiting jobs. These reserves are carved out of maxTotalBacklogBytes.
	backlogReserveBytes = 1 << 20
)

// openReserve returns each pipeline's reserve for open jobs at the current feature version, in bytes.
func (s *State) openReserve() int {
	if s.Rules < featureReserves {
		return 0
	}
	return openReserveBytes
}

// sharedBytesUsed returns how many bytes of a pipeline's open jobs count against the shared limits.
func (s *State) sharedBytesUsed(j *Jobs) int { return max(j.openBytes-s.openReserve(), 0) }

// sharedBytesAvailable returns the part of a shared limit that pipelines other than j's do not use.
func (s *State) sharedBytesAvailable(j *Jobs, limit int) int {
	open, _ := s.totalJobBytes()
	return max(limit-(open-s.sharedBytesUsed(j)), 0)
}

// openCapacity returns the size that a pipeline's open jobs may reach under the given shared limit.
func (s *State) openCapacity(j *Jobs, limit int) int {
	return s.openReserve() + s.sharedBytesAvailable(j, limit)
}

// admissionCapacity returns the total size of open jobs, in bytes, up to which a pipeline may open more. It is half of
// the reserve, plus three quarters of the shared space that the other pipelines leave.
func (s *State) admissionCapacity(j *Jobs) int {
	return s.openReserve()/2 + s.sharedBytesAvailable(j, maxAcceptBytes)/4*3
}

// backlogCapacity returns the size that a pipeline's unfinished jobs may reach, given the other pipelines' backlogs.
func (s *State) backlogCapacity(j *Jobs) int64 {
	free := int64(maxTotalBacklogBytes)
	for i := range s.Pipelines {
		if other := s.Pipelines[i].Jobs; other != nil && other != j {
			free -= other.Backlog.accountedBytes()
		}
	}
	if s.Rules < featureReserves {
		return free
	}
	// Set aside a reserve for every pipeline that may exist, but leave this one its own reserve if that much is free.
	return max(free-(maxPipelines+maxProcessorPipelines)*backlogReserveBytes, min(free, backlogReserveBytes))
}

// NeedsReserves reports whether pipelines are crowding each other out at the current feature version, and would not
// with reserves. The leader then raises the version.
func (s *State) NeedsReserves() bool {
	if s.Rules >= featureReserves {
		return false
	}
	for i := range s.Pipelines {
		p := &s.Pipelines[i]
		// The limit on the number of open jobs allows this ready job, so only a lack of space keeps it from being open.
		if w := p.nextReady(); w != nil && p.Jobs.openBytes+w.accountedBytes() <= openReserveBytes/2 {
			return true
		}
	}
	return s.BacklogBytes() > maxTotalBacklogBytes/4*3
}
