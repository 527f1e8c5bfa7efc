package plan

// This file decides how many processes of a program a node runs, and what each of them gets.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"weir/internal/base/resources"
	"weir/internal/pipefile"
	"weir/topology"
)

// processLimit returns the most processes that a node may run for r, if all of them fit.
func processLimit(r pipefile.Role, cpus int) int {
	if r.Resources.SetsCount() {
		return cmp.Or(r.Procs, pipefile.MaxProcs)
	}
	return cmp.Or(r.Procs, cpus)
}

// processCount returns how many processes of a role's program a node runs concurrently. It is at least 1, even where
// CheckResources fails, because a command plans roles that only other machines can run.
func (p *Plan) processCount(name string) int {
	if r := p.role(name); r.Resources == (resources.Needs{}) {
		return processLimit(r.Role, p.runMode.CPUs)
	}
	return max(p.nodeGrant(name).Processes, 1)
}

// nodesOnMachine returns how many nodes of a role are known to share this machine.
func (p *Plan) nodesOnMachine(r *roleInfo) int {
	if p.runMode.Place == LocalProcesses {
		return max(r.Nodes, 1)
	}
	return 1
}

// nodeGrant returns this node's part of what the machine has for a role.
func (p *Plan) nodeGrant(name string) resources.Grant {
	nodes := p.nodesOnMachine(p.role(name))
	grant, _ := p.machineGrant(name)
	part := resources.Grant{}
	for i := p.runMode.NodeIndex % nodes; i < grant.Processes; i += nodes {
		if part.Processes++; grant.GPUs != nil {
			part.GPUs = append(part.GPUs, grant.GPUs[i])
		}
	}
	return part
}

// machineGrant returns what the machine has for all nodes of a role, and the other roles that have got GPUs.
func (p *Plan) machineGrant(name string) (grant resources.Grant, gpuRoles []string) {
	needs, names := p.role(name).Resources, []string{name}
	if needs.GPUs > 0 {
		names = slices.DeleteFunc(slices.Clone(p.names), func(other string) bool {
			isServed := other == name || p.runMode.ServedRoles == nil || slices.Contains(p.runMode.ServedRoles, other)
			return !isServed || p.role(other).Resources.GPUs == 0
		})
	}
	var requests []resources.Request
	for _, other := range names {
		r := p.role(other)
		limit := processLimit(r.Role, p.runMode.CPUs)
		if r.Mode == topology.KindWhole {
			limit = 1
		}
		requests = append(requests, resources.Request{Needs: r.Resources, MaxProcesses: limit * p.nodesOnMachine(r)})
	}
	for i, g := range p.machineFor(needs).Divide(requests) {
		if names[i] == name {
			grant = g
		} else if g.Processes > 0 {
			gpuRoles = append(gpuRoles, names[i])
		}
	}
	return grant, gpuRoles
}

// machineFor looks for GPUs only if they are needed, since that may run a program.
func (p *Plan) machineFor(needs resources.Needs) resources.Machine {
	m := resources.Machine{CPUs: p.runMode.CPUs, Memory: p.runMode.TotalMemory}
	if needs.GPUs > 0 && p.runMode.ListGPUs != nil {
		list := p.runMode.ListGPUs()
		m.GPUs, m.GPUProblem = list.Names, list.Problem
	}
	return m
}

// CheckResources returns an error unless each node of the role on this machine can run a process.
func (p *Plan) CheckResources(name string) error {
	r := p.role(name)
	if r.Resources == (resources.Needs{}) {
		return nil
	}
	grant, gpuRoles := p.machineGrant(name)
	nodes, has := p.nodesOnMachine(r), p.machineFor(r.Resources).Describe(r.Resources)
	switch {
	case grant.Processes >= nodes, grant.Processes > 0 && r.Resources.GPUs == 0: // Only GPUs are exclusive.
		return nil
	case grant.Processes > 0:
		return fmt.Errorf("with %v, this machine fits only %d of the role's %d nodes, since it has %s: lower nodes",
			r.Resources, grant.Processes, nodes, has)
	case len(gpuRoles) > 0:
		return fmt.Errorf("a process needs %v, but this machine has %s, and gives GPUs to %s too: to share a GPU, "+
			"give the roles a fraction, as in gpus: 0.5", r.Resources, has, strings.Join(gpuRoles, " and "))
	}
	return fmt.Errorf("a process needs %v, but this machine has %s", r.Resources, has)
}

// threadsPerProcess returns how many threads the numeric libraries of one process should start, or 0 to leave that to them.
func (p *Plan) threadsPerProcess(name string) int {
	switch r := p.role(name); {
	case r.Resources.CPUs > 0:
		return max(int(r.Resources.CPUs/resources.One), 1)
	case r.Function != nil && p.file.HasProject():
		return max(p.runMode.CPUs/(p.processCount(name)*p.nodesOnMachine(r)), 1)
	}
	return 0
}
