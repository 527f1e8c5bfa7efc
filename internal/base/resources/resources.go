// Package resources decides how many processes of a role fit on a machine, and which GPUs each of them gets.
//
// It is no scheduler. Cores and memory are counted for each role as if it were alone. GPUs are divided among the roles,
// because two models on one GPU usually fail, whereas two processes on one core are only slower.
package resources

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"weir/internal/base/bytesize"
)

// An Amount is a number of cores or GPUs, in thousandths.
type Amount int

// One is one core or GPU.
const One Amount = 1000

func (a Amount) String() string { return strconv.FormatFloat(float64(a)/float64(One), 'f', -1, 64) }

// Needs describes one process. A zero field is not declared.
type Needs struct {
	CPUs   Amount `json:",omitempty"`
	Memory int64  `json:",omitempty"` // in bytes
	GPUs   Amount `json:",omitempty"` // below One, or a multiple of it
}

// SetsCount reports whether the needs replace the default of one process for each core.
func (n Needs) SetsCount() bool { return n.CPUs > 0 || n.GPUs > 0 }

// String lists the declared needs as a pipeline file has them.
func (n Needs) String() string {
	var keys []string
	if n.CPUs > 0 {
		keys = append(keys, "cpus: "+n.CPUs.String())
	}
	if n.Memory > 0 {
		keys = append(keys, "memory: "+bytesize.Bytes(n.Memory).String())
	}
	if n.GPUs > 0 {
		keys = append(keys, "gpus: "+n.GPUs.String())
	}
	return strings.Join(keys, ", ")
}

// A Machine is what the processes of a node may use.
type Machine struct {
	CPUs   int
	Memory int64    // in bytes; 0 if it is unknown, and so sets no limit
	GPUs   []string // as CUDA_VISIBLE_DEVICES names them
	// GPUProblem is GPUList.Problem.
	GPUProblem string
}

// Describe lists how much the machine has of each resource that n declares.
func (m Machine) Describe(n Needs) string {
	var parts []string
	if n.CPUs > 0 {
		parts = append(parts, counted(m.CPUs, "core"))
	}
	if n.Memory > 0 {
		parts = append(parts, fmt.Sprintf("%.1f GiB of memory", float64(m.Memory)/(1<<30)))
	}
	if n.GPUs > 0 {
		gpus := counted(len(m.GPUs), "GPU")
		if m.GPUProblem != "" {
			gpus += " (" + m.GPUProblem + ")"
		}
		parts = append(parts, gpus)
	}
	return strings.Join(parts, ", ")
}

func counted(count int, noun string) string {
	if count != 1 {
		noun += "s"
	}
	return fmt.Sprint(count, " ", noun)
}

// A Request asks for up to MaxProcesses processes of one role.
type Request struct {
	Needs
	MaxProcesses int
}

// A Grant is the result of a Request.
type Grant struct {
	Processes int
	GPUs      [][]string // those of each process; nil if the role needs none
}

// Divide returns a Grant for each request. The requests take turns, one process at a time, so that no role gets a second
// process before each has had the chance of a first. Larger needs go first in each round, since a fraction would
// otherwise occupy a GPU that another role needs entirely.
func (m Machine) Divide(requests []Request) []Grant {
	grants, order := make([]Grant, len(requests)), []int{}
	for i, r := range requests {
		if r.GPUs == 0 {
			grants[i].Processes = m.countFitting(r)
		} else {
			order = append(order, i)
		}
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(requests[b].GPUs, requests[a].GPUs) })
	used := make([]Amount, len(m.GPUs))
	for len(order) > 0 {
		var unfinished []int
		for _, i := range order {
			if grants[i].Processes == m.countFitting(requests[i]) {
				continue
			}
			if gpus := m.takeGPUs(used, requests[i].GPUs); gpus != nil {
				grants[i] = Grant{grants[i].Processes + 1, append(grants[i].GPUs, gpus)}
				unfinished = append(unfinished, i)
			}
		}
		order = unfinished
	}
	return grants
}

// countFitting returns how many processes fit by their cores and memory.
func (m Machine) countFitting(r Request) int {
	count := r.MaxProcesses
	if r.CPUs > 0 {
		count = min(count, int(Amount(m.CPUs)*One/r.CPUs))
	}
	if r.Memory > 0 && m.Memory > 0 {
		count = int(min(int64(count), m.Memory/r.Memory))
	}
	return count
}

// takeGPUs adds one process to the least used GPUs, and returns their names. It returns nil if the process does not fit.
func (m Machine) takeGPUs(used []Amount, need Amount) (names []string) {
	share, count := min(need, One), int(max(need/One, 1))
	var free []int
	for i := range used {
		if used[i]+share <= One {
			free = append(free, i)
		}
	}
	if len(free) < count {
		return nil
	}
	slices.SortStableFunc(free, func(a, b int) int { return cmp.Compare(used[a], used[b]) })
	for _, i := range free[:count] {
		used[i] += share
		names = append(names, m.GPUs[i])
	}
	return names
}
