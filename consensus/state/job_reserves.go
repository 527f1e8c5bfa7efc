package state

import "weir/internal/formatversion"

// All pipelines share the limited space for jobs in the State. Without isolation, stalled pipelines could fill that
// space and stop a healthy one.
//
// From formatversion.JobReserves on, each pipeline therefore has reserves, which are amounts of space that no
// other pipeline can use. Only its bytes beyond them count against the shared limits. Stalled pipelines can then slow a
// healthy one down, but cannot stop it.
//
// A job first waits in the backlog. It is then opened, which means that it is released to the pipeline's tap, and stays
// open until it ends. A pipeline has one reserve for its waiting jobs, and one for its open jobs. In this file, a *Jobs
// holds the jobs of one pipeline.

const (
	// openReserveBytes is the reserve for open jobs. One half is for the submitted documents, and fits one of the maximum
	// size. The other half is for the results that are stored for those jobs.
	openReserveBytes = 256 << 10
	// backlogReserveBytes is the reserve for waiting jobs. Unlike the reserve for open jobs, it is not extra space, but is
	// deducted from maxTotalBacklogBytes, the limit for the backlogs of all pipelines together.
	backlogReserveBytes = 1 << 20
)

// openReserve returns each pipeline's reserve for open jobs at the current feature version, in bytes.
func (s *State) openReserve() int {
	if s.FeatureVersion < formatversion.JobReserves {
		return 0
	}
	return openReserveBytes
}

// sharedBytesUsed returns how many bytes of a pipeline's open jobs count against the shared limits.
func (s *State) sharedBytesUsed(jobs *Jobs) int { return max(jobs.openBytes-s.openReserve(), 0) }

// sharedBytesAvailable returns how much of a shared limit on open jobs is left for the pipeline that has jobs, after
// subtracting what the other pipelines use.
func (s *State) sharedBytesAvailable(jobs *Jobs, limit int) int {
	open, _ := s.totalJobBytes()
	return max(limit-(open-s.sharedBytesUsed(jobs)), 0)
}

// openCapacity returns the size that a pipeline's open jobs may reach under the given shared limit.
func (s *State) openCapacity(jobs *Jobs, limit int) int {
	return s.openReserve() + s.sharedBytesAvailable(jobs, limit)
}

// admissionCapacity returns the total size of open jobs, in bytes, up to which a pipeline may open more. It has two
// parts. The first is the half of the reserve that is meant for documents. The second is three quarters of what the other
// pipelines leave of maxAcceptBytes, the shared limit for opening jobs, so that one pipeline never takes all of that.
func (s *State) admissionCapacity(jobs *Jobs) int {
	return s.openReserve()/2 + s.sharedBytesAvailable(jobs, maxAcceptBytes)/4*3
}

// backlogCapacity returns the size in bytes that a pipeline's unfinished jobs may reach. It is what the backlogs and
// reserves of the other pipelines leave of maxTotalBacklogBytes.
func (s *State) backlogCapacity(jobs *Jobs) int64 {
	free := int64(maxTotalBacklogBytes)
	for i := range s.Pipelines {
		if other := s.Pipelines[i].Jobs; other != nil && other != jobs {
			free -= other.Backlog.accountedBytes()
		}
	}
	if s.FeatureVersion < formatversion.JobReserves {
		return free
	}
	// Set aside a reserve for as many pipelines as a cluster can have. That is the sum of two limits, because pipelines that
	// call registered HTTP workers (processors) are counted separately. If less than one reserve remains after that, this
	// pipeline still gets its own, as far as space is free.
	return max(free-(maxPipelines+maxProcessorPipelines)*backlogReserveBytes, min(free, backlogReserveBytes))
}

// NeedsReserves reports whether pipelines are crowding each other out at the current feature version, and would not
// with reserves. The leader then raises the version.
func (s *State) NeedsReserves() bool {
	if s.FeatureVersion >= formatversion.JobReserves {
		return false
	}
	for i := range s.Pipelines {
		p := &s.Pipelines[i]
		// nextReady returns the waiting job that is next to be opened, if nothing but a lack of space holds it back. Reserves
		// would help if that job fits into the half of a reserve that is meant for documents.
		if job := p.nextReady(); job != nil && p.Jobs.openBytes+job.accountedBytes() <= openReserveBytes/2 {
			return true
		}
	}
	// Reserves are also needed once the backlogs together are close to their limit.
	return s.BacklogBytes() > maxTotalBacklogBytes/4*3
}
