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

// The processors that have registered, and the pipelines whose work they do.

const (
	// processorsMax is how many processors a cluster may have.
	processorsMax = 256
	// chainsMax is how many pipelines with processors a cluster may have. Each is small.
	chainsMax = 256
	// processorKept is how long a processor that does not answer is remembered.
	processorKept = time.Hour
)

// Processor is an HTTP endpoint that has registered, and does the work of roles.
type Processor struct {
	Name string `json:"name"` // of the roles
	ID   string `json:"id"`   // tells it from others of that name
	URL  string `json:"url"`

	Node    topology.NodeID `json:"node"`              // asks the processor whether it is there
	Index   uint64          `json:"index"`             // of the entry that changed it last; 0 in a command: it registers
	SinceMS int64           `json:"since_ms"`          // Unix milliseconds: it is connected since then
	AwayMS  int64           `json:"away_ms,omitempty"` // it does not answer since then; 0 = it answers
}

// Register adds a processor, or changes it. A change is skipped if the processor has changed after p.Index.
func Register(p Processor) Command {
	return Command{Version: commandVersion, Kind: kindRegister, Processor: &p}
}

// Unregister removes a processor.
func Unregister(name, id string) Command { return Register(Processor{Name: name, ID: id}) }

// Compare orders processors by name, then by ID.
func (p Processor) Compare(other Processor) int {
	return cmp.Or(cmp.Compare(p.Name, other.Name), cmp.Compare(p.ID, other.ID))
}

// register carries out Register and Unregister. It forgets processors that have been away for long, or at all if there is no room.
func (s *State) register(p *Processor) error {
	if p == nil {
		return errors.New("register a processor: none is named")
	}
	i, known := slices.BinarySearchFunc(s.Processors, *p, Processor.Compare)
	if p.Index != 0 && (!known || s.Processors[i].Index != p.Index) {
		return nil
	}
	full := !known && len(s.Processors) >= processorsMax
	next := slices.DeleteFunc(slices.Clone(s.Processors), func(old Processor) bool {
		return old.Compare(*p) == 0 || p.Index == 0 && old.AwayMS > 0 && (full || old.AwayMS < p.SinceMS-processorKept.Milliseconds())
	})
	if p.URL == "" {
		s.Processors = next
		return nil
	}
	if len(next) >= processorsMax {
		return fmt.Errorf("register processor %s: the cluster has %d, the most it holds", p.Name, processorsMax)
	}
	changed := *p
	changed.Index = s.Index
	i, _ = slices.BinarySearchFunc(next, changed, Processor.Compare)
	s.Processors = slices.Insert(next, i, changed)
	return nil
}

// setHomes gives each pipeline with processors a home, and each processor a node that asks for it. Both stay where they are while that node
// is in the roster. Else they go to the node that has the fewest.
func (s *State) setHomes() {
	if len(s.Roster) == 0 {
		return
	}
	has := make(map[topology.NodeID]int, len(s.Roster))
	for _, n := range s.Roster {
		has[n.ID] = 1
	}
	var homeless []*topology.NodeID
	look := func(id *topology.NodeID) {
		if has[*id] > 0 {
			has[*id]++
		} else {
			homeless = append(homeless, id)
		}
	}
	s.Pipelines, s.Processors = slices.Clone(s.Pipelines), slices.Clone(s.Processors)
	for i := range s.Pipelines {
		if p := &s.Pipelines[i]; p.HasProcessors() {
			look(&p.Home)
		}
	}
	for i := range s.Processors {
		look(&s.Processors[i].Node)
	}
	for _, id := range homeless {
		*id = slices.MinFunc(s.Roster, func(a, b topology.Node) int { return cmp.Compare(has[a.ID], has[b.ID]) }).ID
		has[*id]++
	}
}

// makeRoom returns an error if there is no room for a pipeline. Among those with processors, it takes the place of the one without
// unfinished jobs that was used the longest ago.
func (s *State) makeRoom(p *topology.Pipeline) error {
	n, oldest, unused := 0, int64(math.MaxInt64), ""
	for _, other := range s.Pipelines {
		if other.HasProcessors() != p.HasProcessors() {
			continue
		}
		n++
		if used := other.Jobs.used(); used < oldest && !(s.keepsCalling() && other.Jobs.AwaitsCallbacks()) {
			oldest, unused = used, other.Name
		}
	}
	switch {
	case !p.HasProcessors() && n >= pipelinesMax:
		return fmt.Errorf("create pipeline %s: the cluster has %d, the most it holds", p.Name, pipelinesMax)
	case !p.HasProcessors() || n < chainsMax:
	case unused == "":
		return fmt.Errorf("the cluster has %d lists of processors that are at work, the most it holds: try again later", chainsMax)
	default:
		s.deletePipeline(unused)
	}
	return nil
}

// used returns when the last job ended, in Unix milliseconds. While jobs wait or are open, that is never. A pipeline without any
// job goes last, since its first one may be on the way.
func (j *Jobs) used() int64 {
	switch {
	case j == nil:
		return math.MaxInt64 - 1
	case len(j.Open)+j.Backlog.Len() > 0:
		return math.MaxInt64
	case len(j.Ended) == 0:
		return 0 // its jobs have left the history
	}
	return j.EndedMS
}
