package state

import (
	"encoding/json"
	"fmt"
	"hash/fnv"
)

// Hash returns a digest that is the same on all nodes that have applied the same log entries. Nodes compare it with the
// leader's to detect a diverged State. It excludes the parts that change constantly: the index, checkpoints and jobs.
func (s *State) Hash() string {
	hashed := s.Agreed() // a copy of s without the checkpoints, which observers do not receive
	// JobsHash covers Fences, the list of rejected job submissions that serves to reject their delayed copies too.
	hashed.Index, hashed.Fences = 0, nil
	// Stored replicas may lack the following fields, which no command reads, and which came without a feature version.
	hashed.Gaps, hashed.Vanished = nil, nil
	hashed.RestoredOn, hashed.RestoredUpTo, hashed.AbsentSinks = "", 0, nil
	for i := range hashed.Pipelines {
		hashed.Pipelines[i].Jobs = nil
		hashed.Pipelines[i].PlanFingerprint = "" // the pipeline's stored plan
		if f := hashed.Pipelines[i].Failed; f != nil {
			hashed.Pipelines[i].Failed = &Failure{Reason: f.Reason, ExitCode: f.ExitCode} // without Role
		}
	}
	return hashJSON(hashed)
}

// JobsHash returns a digest of the jobs, which Hash excludes. Two collections are too large to encode each time: the
// backlog of waiting jobs, and the IDs of past jobs, which are kept to detect repeated submissions. Each maintains a
// running sum of the checksums of its entries (checksumSum), and that sum is hashed in its place.
func JobsHash(s *State) string {
	var parts []any
	for _, f := range s.Fences {
		parts = append(parts, f)
	}
	for _, p := range s.Pipelines {
		jobs := p.Jobs
		if jobs != nil && jobs.Backlog != nil {
			parts = append(parts, jobs.Backlog.checksumSum)
			jobs = new(*jobs) // copy, so that s is not modified
			jobs.Backlog = nil
		}
		if jobs != nil && jobs.IDs != nil {
			parts = append(parts, jobs.IDs.checksumSum)
			jobs = new(*jobs)
			jobs.IDs = nil
		}
		parts = append(parts, jobs)
	}
	return hashJSON(parts)
}

// hashJSON returns the FNV-1a hash of v's JSON encoding, in hexadecimal.
func hashJSON(v any) string {
	h := fnv.New64a()
	_ = json.NewEncoder(h).Encode(v) // cannot fail: everything in a State was decoded from JSON
	return fmt.Sprintf("%016x", h.Sum64())
}
