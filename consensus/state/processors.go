package state

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"weir/topology"
)

// A processor is an external HTTP worker that registers itself with the cluster. A client can submit a job together with
// the list of processors that it must pass through, and weir creates one small pipeline for each distinct list. This
// file holds the registry of processors, assigns processors and their pipelines to nodes, and deletes unused pipelines.

const (
	// maxProcessors is the maximum number of registered processors in a cluster.
	maxProcessors = 256
	// maxProcessorPipelines is the maximum number of pipelines that call processors. They are small, and do not count
	// against maxPipelines.
	maxProcessorPipelines = 256
	// processorRetention is how long an unreachable processor stays registered.
	processorRetention = time.Hour
)

// Processor is a registered HTTP endpoint that does the work of pipeline roles.
type Processor struct {
	Name string `json:"name"` // what roles refer to; shared by equivalent processors
	ID   string `json:"id"`   // distinguishes processors of the same name
	URL  string `json:"url"`

	Node    topology.NodeID `json:"node"`              // the node that runs its health checks
	Index   uint64          `json:"index"`             // index of the Raft log entry that last changed it; 0 in a new registration
	SinceMS int64           `json:"since_ms"`          // Unix ms at which it became reachable
	AwayMS  int64           `json:"away_ms,omitempty"` // Unix ms at which it became unreachable; 0 if reachable
}

// Register returns a command that adds or updates a processor. An update, which has a non-zero p.Index, is skipped if
// the processor has changed since that index.
func Register(p Processor) Command {
	return Command{Version: commandVersion, Kind: kindRegisterProcessor, Processor: &p}
}

// Unregister returns a command that removes a processor. It is encoded as a registration without a URL.
func Unregister(name, id string) Command { return Register(Processor{Name: name, ID: id}) }

// Compare orders processors by name, then by ID.
func (p Processor) Compare(other Processor) int {
	return cmp.Or(cmp.Compare(p.Name, other.Name), cmp.Compare(p.ID, other.ID))
}

// applyRegister applies Register and Unregister. A new registration also removes the processors that have been
// unreachable for longer than processorRetention, or all unreachable ones if the registry is full.
func (s *State) applyRegister(p *Processor) error {
	if p == nil {
		return errors.New("register a processor: none is named")
	}
	i, exists := slices.BinarySearchFunc(s.Processors, *p, Processor.Compare)
	if p.Index != 0 && (!exists || s.Processors[i].Index != p.Index) {
		return nil
	}
	full := !exists && len(s.Processors) >= maxProcessors
	// Drop the old registration of p and, if p is newly registered, the unreachable processors. In that case p.SinceMS is the
	// time of the registration, and serves as the current time.
	next := slices.DeleteFunc(slices.Clone(s.Processors), func(old Processor) bool {
		return old.Compare(*p) == 0 || p.Index == 0 && old.AwayMS > 0 && (full || old.AwayMS < p.SinceMS-processorRetention.Milliseconds())
	})
	if p.URL == "" { // Unregister
		s.Processors = next
		return nil
	}
	if len(next) >= maxProcessors {
		return fmt.Errorf("register processor %s: the cluster has %d, the most it holds", p.Name, maxProcessors)
	}
	changed := *p
	changed.Index = s.Index
	i, _ = slices.BinarySearchFunc(next, changed, Processor.Compare)
	s.Processors = slices.Insert(next, i, changed)
	return nil
}

// assignProcessorNodes gives each processor pipeline the one node that runs all its roles (Pipeline.PinnedNode), and each
// processor a node that checks its health. An assignment lasts as long as its node is in the roster. New ones go to the
// node that has the fewest.
func (s *State) assignProcessorNodes() {
	if len(s.Roster) == 0 {
		return
	}
	// load counts the assignments of each node plus one, so that 0 means that a node is not in the roster.
	load := make(map[topology.NodeID]int, len(s.Roster))
	for _, n := range s.Roster {
		load[n.ID] = 1
	}
	var unassigned []*topology.NodeID
	countOrCollect := func(id *topology.NodeID) {
		if load[*id] > 0 {
			load[*id]++
		} else {
			unassigned = append(unassigned, id)
		}
	}
	s.Pipelines, s.Processors = slices.Clone(s.Pipelines), slices.Clone(s.Processors)
	for i := range s.Pipelines {
		if p := &s.Pipelines[i]; p.HasProcessors() {
			countOrCollect(&p.PinnedNode)
		}
	}
	for i := range s.Processors {
		countOrCollect(&s.Processors[i].Node)
	}
	for _, id := range unassigned {
		*id = slices.MinFunc(s.Roster, func(a, b topology.Node) int { return cmp.Compare(load[a.ID], load[b.ID]) }).ID
		load[*id]++
	}
}

// ensurePipelineCapacity returns an error if the cluster cannot hold the new pipeline p. If p calls processors and
// there are already maxProcessorPipelines such pipelines, it makes room by deleting the least recently used one that has
// no unfinished jobs or callbacks.
func (s *State) ensurePipelineCapacity(p *topology.Pipeline) error {
	n, victimLastUsed, victim := 0, int64(math.MaxInt64), ""
	for _, other := range s.Pipelines {
		if other.HasProcessors() != p.HasProcessors() {
			continue
		}
		n++
		// A job's callback is the HTTP request that announces its end. A pipeline with pending callbacks must not be deleted.
		// That rule applies only from the feature version that tracks pending callbacks in the State.
		if lastUsed := other.Jobs.lastUsedMS(); lastUsed < victimLastUsed && !(s.retainsForCallbacks() && other.Jobs.AwaitsCallbacks()) {
			victimLastUsed, victim = lastUsed, other.Name
		}
	}
	switch {
	case !p.HasProcessors() && n >= maxPipelines:
		return fmt.Errorf("create pipeline %s: the cluster has %d, the most it holds", p.Name, maxPipelines)
	case !p.HasProcessors() || n < maxProcessorPipelines:
	case victim == "":
		return fmt.Errorf("the cluster has %d lists of processors that are at work, the most it holds: try again later", maxProcessorPipelines)
	default:
		s.deletePipeline(victim)
	}
	return nil
}

// lastUsedMS returns the time, in Unix milliseconds, at which a pipeline's last job ended. The pipeline with the lowest
// value is deleted first, so two special values protect a pipeline. While any job is unfinished, the result is
// math.MaxInt64, and the pipeline is never deleted. For a pipeline that has never had a job, the result is one less. It
// is deleted last, because its first job may be about to arrive.
func (j *Jobs) lastUsedMS() int64 {
	switch {
	case j == nil:
		return math.MaxInt64 - 1
	case len(j.Open)+j.Backlog.Len() > 0: // Open holds the accepted jobs, and Backlog the waiting ones
		return math.MaxInt64
	case len(j.Ended) == 0:
		return 0 // it has had jobs, but so long ago that none is still listed among the ended ones
	}
	return j.EndedMS
}
