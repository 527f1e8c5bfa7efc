package node

import (
	"log/slog"
	"maps"
	"strings"

	"weir/internal/connector/kinds"
	"weir/node/spec"
	"weir/stream"
	"weir/topology"
)

// Adopting is Assemble for a role that behaves as the cluster's pipeline says, whatever f says: see spec.File.Adopt. The node may
// assemble such a role again, so changes that the caller makes to the Role do not last. It does so for each run of a schedule.
func Adopting(f *spec.File, role string, opt AssembleOptions) (Role, error) {
	if err := checkScheduled(f, role, opt); err != nil {
		return Role{}, &stream.ConfigError{Err: err}
	}
	own, err := Assemble(f, role, opt)
	if err != nil {
		return Role{}, err
	}
	own.Digests = digests(f, strings.TrimPrefix(role, f.Pipeline.Name+"/"))
	log := opt.Log
	if log == nil {
		log = slog.New(slog.DiscardHandler)
	}
	_, inFile := f.Pipeline.Role(strings.TrimPrefix(role, f.Pipeline.Name+"/"))
	made := own
	made.With = nil
	for _, with := range own.With {
		if with, err = Adopting(f, with.Name, opt); err != nil {
			return Role{}, err
		}
		made.With = append(made.With, with)
	}
	made.Adopt = func(p topology.Pipeline, r topology.Role) (Role, error) {
		adopted, err := f.Adopt(p, r.Name)
		switch {
		case adopted == f && p.Schedule.Reads(): // Each run lists its files and loads its tables anew.
		case err != nil || adopted == f:
			return own, err
		case inFile:
			log.Warn("role has other settings in the cluster than in this node's file, and uses the cluster's: weir plan shows them",
				"pipeline", p.Name, "role", r.Name)
		case r.Settings == nil && r.Kind != topology.KindGo:
			log.Warn("the cluster knows only the mode of this role: if its file has output or other settings, weir apply that file",
				"pipeline", p.Name, "role", r.Name)
		}
		return reassemble(adopted, r.Name, own, opt)
	}
	return made, nil
}

// digests returns the Digests of a role. A program that stays has read its files when it began. Any other reads them for each run.
func digests(f *spec.File, name string) func() map[string]string {
	if mode := f.Roles[name].Mode; mode == topology.KindLine || mode == topology.KindFrame {
		began := f.Digests(name)
		return func() map[string]string { return began }
	}
	return func() map[string]string { return f.Digests(name) }
}

// reassemble makes the role own anew from a file with other settings. A sink of files stays, since it holds their locks.
func reassemble(f *spec.File, name string, own Role, opt AssembleOptions) (Role, error) {
	r := f.Roles[name]
	locks := kinds.OfSink(r.Sink).Locks
	if locks {
		without := *f
		r.Sink, without.Roles = &spec.Sink{Discard: true}, maps.Clone(f.Roles)
		without.Roles[name], f = r, &without
	}
	made, err := Assemble(f, name, opt)
	if made.Name = own.Name; locks {
		made.Sink, made.Program = own.Sink, own.Program
	}
	return made, err
}
