package plan

// This file says which tap feeds a sink with {input}, and rejects the pipelines in which no single file accounts for a row.

import (
	"fmt"
	"slices"

	"weir/internal/connector/fileseries"
	"weir/internal/connector/kinds"
	"weir/topology"
)

// PerInputSinksOf returns the sinks with {input} that the rows of a tap reach, sorted by name.
func (p *Plan) PerInputSinksOf(tap string) []string {
	if p.role(tap).kind != KindTap {
		return nil
	}
	sinks := slices.DeleteFunc(slices.Clone(p.perLineSinks), func(name string) bool { return !p.role(name).sinkTraits.PerInput })
	if len(sinks) == 0 {
		return nil
	}
	slices.Sort(sinks)
	downstream := p.Downstream(tap)
	return slices.DeleteFunc(sinks, func(name string) bool { return !downstream[name] })
}

// PerInputTaps returns the taps that have a sink with {input}, sorted by name.
func (p *Plan) PerInputTaps() []string {
	return slices.DeleteFunc(p.Roles(), func(name string) bool { return len(p.PerInputSinksOf(name)) == 0 })
}

// InputTapOf returns the tap of a sink with {input}, or "" for any other role.
func (p *Plan) InputTapOf(sink string) string {
	if !p.role(sink).sinkTraits.PerInput {
		return ""
	}
	return p.findUpstreamTap(sink, "any", func(string) bool { return true })
}

// lintPerInput returns the first reason why a sink cannot have {input}.
func (p *Plan) lintPerInput(sink string) []string {
	if !p.role(sink).sinkTraits.PerInput {
		return nil
	}
	if obstacle := p.PerInputObstacle(sink); obstacle != "" {
		return []string{"has {input} in its name, " + obstacle}
	}
	return nil
}

// PerInputObstacle completes the sentence "role NAME has {input} in its name, ..." for a sink that cannot work, or returns "".
func (p *Plan) PerInputObstacle(sink string) string {
	r, upstream := p.role(sink), p.upstreamRoles(sink)
	taps := slices.DeleteFunc(slices.Clone(upstream), func(name string) bool { return p.role(name).kind != KindTap })
	for _, name := range upstream {
		if p.role(name).kind.HasState() {
			return fmt.Sprintf("but the rows of role %s come from no single file: give the sink a fixed name", name)
		}
	}
	for _, name := range append(upstream, sink) {
		if i := slices.IndexFunc(p.index.In(name), func(e topology.Edge) bool { return p.index.LossyOf(e) != "" }); i >= 0 {
			return fmt.Sprintf("but with the lossy edge %s no output is known to be complete: remove lossy", p.index.In(name)[i])
		}
	}
	switch placeholder := fileseries.OtherPlaceholder(r.sinkTraits.Template()); {
	case placeholder != "":
		return "which cannot be combined with " + placeholder + ": remove one of them"
	case r.Sink.Rotate.Size > 0 || r.Sink.Rotate.Every > 0:
		return "which cannot be combined with rotate: remove one of them"
	case r.Sink.Append:
		return "so each output is replaced as a whole: remove append"
	case p.file.AsWritten(sink).Nodes > 1:
		return "so one node must write all its files: set nodes: 1"
	case len(taps) > 1:
		return fmt.Sprintf("but gets rows from both role %s and role %s: give each tap a sink of its own", taps[0], taps[1])
	case p.file.Pipeline.Schedule.Reads():
		return "which cannot be combined with schedule: let cron start weir run instead"
	case p.runMode.Keep:
		return "which works only under weir run and weir up: use one of those, with --join for the nodes of a cluster"
	case len(taps) == 0: // The graph is invalid.
		return ""
	}
	return p.perInputTapObstacle(taps[0])
}

func (p *Plan) perInputTapObstacle(name string) string {
	switch tap := p.role(name); {
	case tap.tapTraits.File == "" && len(tap.tapTraits.Globs)+len(tap.tapTraits.Objects) == 0:
		return fmt.Sprintf("but role %s reads no files: use a file, glob, directory or s3 tap", name)
	case tap.Tap.Follow:
		return fmt.Sprintf("but with follow no file of role %s is ever complete: remove follow", name)
	case tap.Tap.Watch:
		return fmt.Sprintf("which cannot be combined with watch in role %s: remove watch, and start weir run periodically", name)
	case p.file.PartitionsInput(name):
		return fmt.Sprintf("so one node must read all files of role %s: remove shared and nodes there", name)
	case tap.Records == Files:
		return fmt.Sprintf("but role %s has records: file: remove that, or use a directory sink with name: '{dir}/{stem}.EXT'", name)
	}
	return ""
}

// lintPerInputNeighbors warns of a role that keeps the files of a sink with {input} from being redone one by one.
func (p *Plan) lintPerInputNeighbors(sink string) []string {
	tap := p.InputTapOf(sink)
	if tap == "" || p.PerInputSinksOf(tap)[0] != sink || p.PerInputObstacle(sink) != "" {
		return nil
	}
	downstream := p.Downstream(tap)
	for _, name := range p.names {
		if r := p.role(name); downstream[name] && r.kind == KindSink && !r.sinkTraits.PerInput && !r.Sink.Discard {
			remedy := "move that sink to a pipeline that reads these outputs"
			if t := kinds.SinkTraits(r.Sink); (t.File != "" || t.Objects != "" && t.Rotates) && !p.anyRole(p.Upstream(name), func(r *roleInfo) bool { return r.kind.HasState() }) {
				remedy = "put {input} into that name too"
			}
			return []string{fmt.Sprintf("has {input} in its name, but role %s has not, so redoing one file of role %s means starting over: %s",
				name, tap, remedy)}
		}
	}
	return nil
}
