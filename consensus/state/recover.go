package state

import (
	"cmp"
	"encoding/binary"
	"slices"
)

// minIndexGap is the minimum number of log indexes that a recovery skips. A recovery starts a new Raft log from the
// States of the surviving nodes, after a cluster has permanently lost its quorum. State.Began is the new log's first
// index.
//
// Unreachable nodes cannot have written minIndexGap further entries to the old log. Nodes follow the log with the
// higher index, so a random number below 2^32 is added to break the tie between two concurrent recoveries. After a
// million recoveries, the index is still below 2^53, the limit for exact JSON numbers in all parsers.
const minIndexGap = 1 << 32

// maxGaps is how many of the most recent Gaps a State retains.
const maxGaps = 16

// Gap is the range of indexes that a recovery skipped. Both bounds are exclusive: After is the index of the State that
// the recovery started from, and Before is the first index of the new log.
type Gap struct {
	After  uint64 `json:"after"`
	Before uint64 `json:"before"`
}

// Lacks reports whether the entry with this index was lost in a recovery.
func (s *State) Lacks(index uint64) bool {
	return slices.ContainsFunc(s.Gaps, func(g Gap) bool { return g.After < index && index < g.Before })
}

// Recovered returns the first State of a new log. states are the States of the reachable nodes, server is the Raft
// server ID of the new log's only voter, and random is the number that is added to minIndexGap.
//
// The result is based on the newest of the states. For each partition, it has the furthest checkpoint that any of them
// has. The old log may have committed further entries, which some nodes have acted on. The new log therefore jumps
// ahead in the index, in shard epochs and in job numbers, so that it never reuses a value from those lost entries.
func Recovered(states []*State, server Server, random uint32) *State {
	newest := slices.MaxFunc(states, func(a, b *State) int { return cmp.Compare(a.Index, b.Index) })
	next := *newest
	for _, s := range states {
		next = *WithCheckpointsOf(&next, s)
	}
	// Began is the first index of the new log.
	next.Began = next.Index + minIndexGap + uint64(random)
	next.applyVoters(&Entry{Index: next.Began, Servers: []Server{server}})
	next.Gaps = append(slices.Clone(next.Gaps[max(0, len(next.Gaps)+1-maxGaps):]), Gap{After: next.Index, Before: next.Began})
	next.Index = next.Began
	next.advanceShardEpochs()
	// Renumber the jobs only if the feature version allows it. At version 0, a node takes a job's number from its record's
	// sequence number alone, so the numbers cannot jump.
	if next.FeatureVersion >= 1 {
		next.restartJobs()
	}
	return &next
}

// advanceShardEpochs gives each shard an epoch above those of the lost entries, which its replicas may have stored. It
// also raises the shard's Term, which counts changes of owner, so that the shard's role restarts.
func (s *State) advanceShardEpochs() {
	for _, old := range s.Sharded() { // everything that has shards: the pipelines, and the response cache
		p := s.mutableShardedPipeline(old.Name)
		p.Shards = slices.Clone(p.Shards)
		for i := range p.Shards {
			p.Shards[i].Epoch = s.Began
			p.Shards[i].Term = s.Began
		}
	}
}

// WithCheckpointsOf returns a copy of s that adopts those checkpoints of other that are further ahead.
func WithCheckpointsOf(s, other *State) *State {
	merged := *s
	for _, p := range other.Pipelines {
		for _, cp := range other.currentCheckpoints(p.Name, p.Claims) {
			// Do not adopt Done, which marks a partition that was read to its end. A committed end is sent to all nodes, so s
			// should have it already. If it does not, the tap simply reaches the end again.
			cp.Done = false
			merged.applyCheckpoints([]Checkpoint{cp})
		}
	}
	return &merged
}

// A job is open from when it is handed to the job tap, which turns jobs into records, until it ends. Each open job has a
// number.
//
// Job numbers need special care after a recovery. Nodes may still hold records, results and positions for numbers that
// the lost entries assigned, and that the new log would assign to different jobs. They may also have acked a job whose
// results the new log lacks. A recovery therefore starts a new series of job numbers, identified by the high bits, and
// restarts each open job under a number from that series.

const (
	// seriesBits is the number of low bits that count the jobs within a series: enough for 1,000 a second for 35 years.
	seriesBits = 40
	// maxSeriesSkip is the maximum number of series that a recovery skips. The entries of a recovery can themselves be
	// lost, and the next recovery then starts from the same series. Each one skips a pseudo-random number of series, so
	// that the two are unlikely to choose the same one.
	maxSeriesSkip = 1024
)

// Base returns the number just below the current series of job numbers. Job Base+1+n is record n of the job tap.
func (j *Jobs) Base() uint64 {
	if j == nil {
		return 0
	}
	return j.Last >> seriesBits << seriesBits
}

// restartJobs starts a new series of job numbers in each pipeline that has a job tap.
func (s *State) restartJobs() {
	for _, p := range s.Pipelines {
		for _, r := range p.WithDraining().Roles {
			if r.Jobs != nil {
				s.restartPipelineJobs(p.Name, r.Name)
			}
		}
	}
}

// restartPipelineJobs starts a new series in one pipeline. It moves the tap's claim to a new generation at the start of
// the series, and renumbers the open jobs, discarding their partial results.
func (s *State) restartPipelineJobs(pipeline, tap string) {
	p, _ := s.mutableJobs(pipeline) // cannot fail: the pipeline exists
	jobs := p.Jobs
	// jobs.Last is the most recently assigned job number. Move it into a new series, chosen by the random part of s.Began.
	//
	// The final +1 skips the first number of the series, so that the tap continues with record 1 instead of record 0. If
	// the next record were 0, the taps of some weir releases would not resume from the position that is stored below.
	jobs.Last = jobs.Base() + (1+s.Began%maxSeriesSkip)<<seriesBits + 1
	p.Claims = slices.Clone(p.Claims)
	for i, c := range p.Claims {
		if c.Role != tap {
			continue
		}
		// If a node holds the claim, record its number as that of the previous claim.
		if c.Holder != "" {
			c.PreviousNumber = c.Number
		}
		// Begin a new claim and a new generation, both numbered above any that the lost entries may have used. The checkpoint
		// says that the next record is number 1, and that the tap's position is the skipped job number.
		c.Number, c.Gen, c.Next, c.Position = s.Began, c.Gen+s.Began, 1, binary.BigEndian.AppendUint64(nil, jobs.Last)
		p.Claims[i] = c
	}
	for i, old := range jobs.Open {
		job := *old
		jobs.Last++
		job.Number, job.Results, job.Failure, job.Steps = jobs.Last, nil, nil, nil // Steps are the job's timings in each role.
		jobs.Open[i], jobs.openBytes = &job, jobs.openBytes-old.accountedBytes()+job.accountedBytes()
	}
}
