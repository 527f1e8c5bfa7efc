package state

import (
	"cmp"
	"encoding/binary"
	"slices"
)

// indexGap is how many indexes the new log skips at least. Nodes that do not answer cannot have written so many entries.
// A random number below 2^32 is added, so that one of two recoveries at once is newer. After a million recoveries the index
// is still below 2^53, up to which JSON numbers are exact everywhere.
const indexGap = 1 << 32

// gapsKept is how many recoveries a State remembers.
const gapsKept = 16

// Gap is the indexes between the State from which a recovery began, and its new log.
type Gap struct {
	After  uint64 `json:"after"`
	Before uint64 `json:"before"`
}

// Lacks reports whether a recovery has lost the entry with this index.
func (s *State) Lacks(index uint64) bool {
	return slices.ContainsFunc(s.Gaps, func(g Gap) bool { return g.After < index && index < g.Before })
}

// Recovered returns the first State of a new log with one voter.
func Recovered(states []*State, server Server, random uint32) *State {
	newest := slices.MaxFunc(states, func(a, b *State) int { return cmp.Compare(a.Index, b.Index) })
	n := *newest
	for _, s := range states {
		n = *WithCheckpointsOf(&n, s)
	}
	n.Began = n.Index + indexGap + uint64(random)
	n.setServers(&Entry{Index: n.Began, Servers: []Server{server}})
	n.Gaps = append(slices.Clone(n.Gaps[max(0, len(n.Gaps)+1-gapsKept):]), Gap{After: n.Index, Before: n.Began})
	n.Index = n.Began
	n.restartShards()
	if n.Rules >= 1 { // an older program finds a job by the number of its record alone
		n.restartJobs()
	}
	return &n
}

// restartShards gives each shard an epoch above those of the lost entries, which its replicas may have stored. The new term restarts its role.
func (s *State) restartShards() {
	for _, old := range s.Sharded() {
		p := s.editSharded(old.Name)
		p.Shards = slices.Clone(p.Shards)
		for i := range p.Shards {
			p.Shards[i].Epoch = s.Began
			p.Shards[i].Term = s.Began
		}
	}
}

// WithCheckpointsOf returns the State with those checkpoints of o that are higher.
func WithCheckpointsOf(s, o *State) *State {
	n := *s
	for _, p := range o.Pipelines {
		for _, m := range o.checkpointsOf(p.Name, p.Claims) {
			m.Done = false // the State has it if it was committed; otherwise the tap finds the end again
			n.checkpoint([]Checkpoint{m})
		}
	}
	return &n
}

// The jobs of a recovered log. The old log may have gone further. Nodes may then still have records, results and positions of
// numbers that the new log would give to other jobs, and may have acked a job whose results the new log lacks. So a recovery begins a
// new series of numbers, and each open job starts again under a number of that series.

const (
	// seriesBits is how many of the low bits of a number count the jobs of a series: a thousand a second for 35 years.
	seriesBits = 40
	// seriesSkip is how many series a recovery skips at most. It chooses at random, since a recovery may be lost like any entry.
	seriesSkip = 1024
)

// Base returns the number before the first one of the present series. The job of the number Base+1+n is record n of its tap.
func (j *Jobs) Base() uint64 {
	if j == nil {
		return 0
	}
	return j.Last >> seriesBits << seriesBits
}

// restartJobs begins a new series in each pipeline of the first State of a recovered log.
func (s *State) restartJobs() {
	for _, p := range s.Pipelines {
		for _, r := range p.Whole().Roles {
			if r.Jobs != nil {
				s.restartJobsOf(p.Name, r.Name)
			}
		}
	}
}

func (s *State) restartJobsOf(pipeline, tap string) {
	p, _ := s.editJobs(pipeline) // it is there
	jobs := p.Jobs
	// The first number stays unused: only a claim whose Next is above 0 makes a tap of any release read on behind its Position.
	jobs.Last = jobs.Base() + (1+s.Began%seriesSkip)<<seriesBits + 1
	p.Claims = slices.Clone(p.Claims)
	for i, c := range p.Claims {
		if c.Role != tap {
			continue
		}
		if c.Holder != "" {
			c.Before = c.Number
		}
		c.Number, c.Gen, c.Next, c.Position = s.Began, c.Gen+s.Began, 1, binary.BigEndian.AppendUint64(nil, jobs.Last)
		p.Claims[i] = c
	}
	for i, old := range jobs.Open {
		job := *old
		jobs.Last++
		job.Number, job.Results, job.Failure, job.Steps = jobs.Last, nil, nil, nil
		jobs.Open[i], jobs.openBytes = &job, jobs.openBytes-old.bytes()+job.bytes()
	}
}
