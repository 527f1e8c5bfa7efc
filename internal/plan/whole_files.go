package plan

// This file says what the file table may do for a tap with `records: file`.

import (
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"weir/internal/base/glob"
	"weir/topology"
)

// FileTaps returns the taps that make a record of each file or object.
func (p *Plan) FileTaps() []string {
	return slices.DeleteFunc(slices.Clone(p.names), func(name string) bool {
		r := p.role(name)
		return r.Records != Files || !r.tapTraits.WholeFiles
	})
}

// FilesAreIndependent reports whether no role downstream of a tap keeps state, or depends on the order of a key. A file can
// then be skipped, removed or repeated without regard to the others.
func (p *Plan) FilesAreIndependent(tap string) bool {
	downstream := p.Downstream(tap)
	return !slices.ContainsFunc(p.names, func(name string) bool { return downstream[name] && p.Kind(name).HasState() }) &&
		!slices.ContainsFunc(p.file.Pipeline.Keys, func(k topology.EdgeKey) bool { return downstream[k.To] })
}

// RoleHarmedByRepeats returns a role that would count or store a file twice if a tap sent it again, or "".
func (p *Plan) RoleHarmedByRepeats(tap string) string {
	for _, name := range slices.Sorted(maps.Keys(p.Downstream(tap))) {
		r := p.role(name)
		if r.kind.HasState() || r.kind == KindSink && !r.replacesResults() && !r.Sink.Discard {
			return p.declaredRoleOf(name)
		}
	}
	return ""
}

// ReplacesResults reports whether some sink downstream of a tap replaces the earlier result of a file.
func (p *Plan) ReplacesResults(tap string) bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(p.Downstream(tap))), func(name string) bool { return p.role(name).replacesResults() })
}

func (r *roleInfo) replacesResults() bool {
	return r.sinkTraits.RecordName != "" || r.sinkTraits.Upserts
}

// placeholderRE matches adjacent placeholders in the name template of a directory sink.
var placeholderRE = regexp.MustCompile(`(\{[^}]*\})+`)

// DirectoryOutputPatterns returns, for each directory sink, a glob that matches all names that it can produce.
func (p *Plan) DirectoryOutputPatterns() (patterns []string) {
	joinByWildcards := func(literals []string) string {
		for i := range literals {
			literals[i] = glob.Quote(literals[i])
		}
		return strings.Join(literals, "*")
	}
	for _, name := range p.names {
		if s := p.role(name).sinkTraits; s.Directory != "" {
			dir, file := strings.Split(s.Directory, "{node}"), placeholderRE.Split(path.Base(s.RecordName), -1)
			patterns = append(patterns, joinByWildcards(dir)+"/**/"+joinByWildcards(file))
		}
	}
	return patterns
}
