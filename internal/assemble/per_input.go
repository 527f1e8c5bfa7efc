package assemble

// This file connects a sink with {input} to its tap.

import (
	"cmp"
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"github.com/zeebo/xxh3"

	"weir/internal/connector"
	"weir/internal/connector/file/perinput"
	"weir/internal/connector/filetable"
	"weir/internal/connector/kinds"
	"weir/internal/connector/text"
	"weir/internal/plan"
	"weir/stream"
)

// perInputSinks describes the sinks with {input} of a tap, or returns nil if it has none. In a trial, no such sink is opened.
func perInputSinks(p *plan.Plan, tap string) *text.PerInputSinks {
	roles := p.PerInputSinksOf(tap)
	if len(roles) == 0 || p.RunMode().Trial {
		return nil
	}
	f := p.File()
	deleted := kinds.TapDeleted(f.Roles[tap].Tap)
	sinks := &text.PerInputSinks{Roles: roles, FreesNames: !p.RunMode().DataDir || deleted == connector.DropDeleted,
		KeepsDeleted: p.RunMode().DataDir && deleted == connector.KeepDeleted}
	for role := range p.Downstream(tap) {
		sink := f.Roles[role].Sink
		sinks.HasOtherSinks = sinks.HasOtherSinks || sink != nil && !sink.Discard && !slices.Contains(roles, role)
	}
	settings := []any{roles}
	for _, role := range roles {
		sink := *f.Roles[role].Sink
		sinks.Templates, sinks.NeedSchemas = append(sinks.Templates, p.Traits(role).Sink.Template()), sinks.NeedSchemas || sink.InputTypes
		sink.File = strings.TrimPrefix(sink.File, f.Dir)
		settings = append(settings, sink)
	}
	encoded, _ := json.Marshal(settings) // cannot fail for a file sink
	sinks.SettingsDigest = xxh3.Hash(encoded)
	return sinks
}

// ScratchTableDir returns the directory of the file table that a tap and its sinks with {input} share in a run without a data
// directory. It is beside the outputs, where all processes of the run find it. The result is "" for any other role or run.
func ScratchTableDir(p *plan.Plan, role string) string {
	sinks := perInputSinks(p, cmp.Or(p.InputTapOf(role), role))
	if sinks == nil || p.RunMode().DataDir {
		return ""
	}
	return perinput.ScratchDir(sinks.Templates[0])
}

// scratchTable returns the table in ScratchTableDir, or nil.
func (b *roleBuilder) scratchTable() *filetable.Table {
	if dir := ScratchTableDir(b.plan, b.name); dir != "" {
		return filetable.New(dir, "scratch", b.plan.File().Dir)
	}
	return nil
}

// connectToInputTap completes the environment of a sink with {input}. A caller may have skipped lint, so it repeats those checks.
func (b *roleBuilder) connectToInputTap(env *connector.SinkEnv) error {
	if !b.plan.Traits(b.name).Sink.PerInput {
		return nil
	}
	if obstacle := b.plan.PerInputObstacle(b.name); obstacle != "" {
		return &stream.ConfigError{Err: errors.New("it has {input} in its name, " + obstacle)}
	}
	env.InputTap = b.plan.InputTapOf(b.name)
	if sinks := perInputSinks(b.plan, env.InputTap); sinks != nil {
		env.InputSettingsDigest = sinks.SettingsDigest
	}
	return nil
}
