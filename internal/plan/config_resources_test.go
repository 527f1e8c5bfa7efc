package plan

import (
	"fmt"
	"testing"

	"weir/internal/base/resources"
)

func TestProcessesFitTheMachine(t *testing.T) {
	machine := func(gibibytes int64, gpus ...string) Machine {
		return Machine{CPUs: 8, Threads: 8, TotalMemory: gibibytes << 30, ListGPUs: func() resources.GPUList { return resources.GPUList{Names: gpus} }}
	}
	large, small := machine(64, "0", "1", "2", "3"), machine(12, "7")
	for _, c := range []struct {
		a, b string // the keys of two roles
		mode RunMode
		want string // the processes of b, their GPUs and their threads
	}{
		{"", "memory: 1GiB", RunMode{Machine: large}, "8 [] 0"},
		{"", "memory: 1GiB, procs: 20", RunMode{Machine: large}, "20 [] 0"},
		{"", "memory: 1GiB, procs: 20", RunMode{Machine: small}, "12 [] 0"},
		{"", "cpus: 0.5", RunMode{Machine: large}, "16 [] 1"},
		{"cpus: 8", "cpus: 3, nodes: 4", RunMode{Machine: large, Place: SingleNode}, "2 [] 3"},
		{"", "gpus: 1, memory: 20GiB", RunMode{Machine: large}, "3 [[0] [1] [2]] 0"},
		{"", "gpus: 1, memory: 20GiB", RunMode{Machine: small}, "a process needs memory: 20GiB, gpus: 1, but this machine has 12.0 GiB of memory, 1 GPU"},
		{"", "gpus: 0.3333", RunMode{Machine: small}, "3 [[7] [7] [7]] 0"},
		{"gpus: 1", "gpus: 1", RunMode{Machine: large}, "2 [[1] [3]] 0"},
		{"gpus: 1, mode: whole", "gpus: 1", RunMode{Machine: large}, "3 [[1] [2] [3]] 0"},
		{"gpus: 1", "gpus: 1", RunMode{Machine: small, ServedRoles: []string{"b"}}, "1 [[7]] 0"},
		{"gpus: 1", "gpus: 1", RunMode{Machine: small},
			"a process needs gpus: 1, but this machine has 1 GPU, and gives GPUs to a too: to share a GPU, give the roles a fraction, as in gpus: 0.5"},
		{"", "gpus: 1, nodes: 2", RunMode{Machine: large, Place: LocalProcesses, NodeIndex: LocalNodeIndex("b-2")}, "2 [[1] [3]] 0"},
		{"", "gpus: 1, nodes: 2", RunMode{Machine: small, Place: LocalProcesses},
			"with gpus: 1, this machine fits only 1 of the role's 2 nodes, since it has 1 GPU: lower nodes"},
	} {
		p := New(mustParse(t, fmt.Sprintf(`
pipeline: p
graph: in -> a -> b -> out
roles: {in: {tap: {file: in}}, a: {exec: [./a], %s}, b: {exec: [./b], %s}, out: {sink: stdout}}`, c.a, c.b)), c.mode)
		cfg := p.ProgramConfig("b")
		got := fmt.Sprint(cfg.Procs, cfg.GPUs, cfg.LibraryThreads)
		if err := p.CheckResources("b"); err != nil {
			got = err.Error()
		}
		if got != c.want {
			t.Errorf("a: {%s}, b: {%s}\n got %s\nwant %s", c.a, c.b, got, c.want)
		}
	}
}

func TestFunctionOfProjectGetsItsShareOfCores(t *testing.T) {
	for keys, want := range map[string]int{"function: 't.py:f'": 1, "function: 't.py:f', procs: 2": 4, "function: 't.py:f', procs: 2, cpus: 1": 1, "exec: [./f]": 0} {
		p := New(mustParse(t, fmt.Sprintf(`
pipeline: p
project: .
graph: in -> work -> out
roles: {in: {tap: {file: in}}, work: {%s}, out: {sink: stdout}}`, keys)), RunMode{Machine: Machine{CPUs: 8, Threads: 8}})
		if got := p.ProgramConfig("work").LibraryThreads; got != want {
			t.Errorf("%s: got %d threads, want %d", keys, got, want)
		}
	}
}
