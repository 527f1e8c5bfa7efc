package plan

// This file says what the file table may do for a tap with `records: file`, or with a sink that has {input}.

import (
	"path"
	"regexp"
	"slices"
	"strings"

	"weir/internal/base/glob"
	"weir/topology"
)

// FileTaps returns the taps that have rows in the file table: those that make a record of each file or object, and PerInputTaps.
func (p *Plan) FileTaps() []string {
	return slices.DeleteFunc(slices.Clone(p.names), func(name string) bool {
		r := p.role(name)
		return (r.Records != Files || !r.tapTraits.WholeFiles) && len(p.PerInputSinksOf(name)) == 0
	})
}

// FilesAreIndependent reports whether no role downstream of a tap keeps state, or depends on the order of a key. A file can
// then be skipped, removed or repeated without regard to the others.
func (p *Plan) FilesAreIndependent(tap string) bool {
	downstream := p.Downstream(tap)
	return !slices.ContainsFunc(p.names, func(name string) bool { return downstream[name] && p.Kind(name).HasState() }) &&
		!slices.ContainsFunc(p.file.Pipeline.Keys, func(k topology.EdgeKey) bool { return downstream[k.To] })
}

// MayRunOnOtherMachines reports whether the roles run on a cluster.
func (p *Plan) MayRunOnOtherMachines() bool {
	return !p.runMode.Trial && (p.runMode.Place == RemoteCluster || p.runMode.Place == LongRunning)
}

// SendsObjectRefs reports whether a tap with `records: file` leaves it to the next roles to download its objects. It does not if
// the tap's node needs their content anyway, to route them or for a role that is no program or endpoint.
func (p *Plan) SendsObjectRefs(tap string) bool {
	needsContent := func(e topology.Edge) bool {
		key, isKeyed := p.index.Key(e)
		isWorker := p.Kind(e.To) == KindProgram || p.Kind(e.To) == KindEndpoint
		return e.Port == "" && (!isWorker || isKeyed && key.Kind != topology.KeyHeader)
	}
	return p.MayRunOnOtherMachines() && len(p.role(tap).tapTraits.Objects) > 0 && !slices.ContainsFunc(p.index.Out(tap), needsContent)
}

// CollectsRows reports whether a sink may delay the upload of acked rows until the end of the run. The run must have an end, its
// process must have the sink, and the rows must not be the only copy of their input.
func (p *Plan) CollectsRows(sink string) bool {
	r, isInProcess := p.role(sink), p.runMode.Place == SingleNode || p.runMode.Place == RemoteCluster
	isNumbered := r.sinkTraits.Objects != "" && r.sinkTraits.Rotates
	return isNumbered && isInProcess && r.Sink.Rotate.Every == 0 && !p.Endless() && !p.ReadsOnce(sink)
}

// MayGetFiles reports whether a role upstream emits entire files, or may mark its records as such.
func (p *Plan) MayGetFiles(role string) bool {
	setsHeaders := func(r *roleInfo) bool { return r.Mode == topology.KindFrame && r.Function == nil }
	return p.wholeFileTapOf(role) != "" || p.anyRole(p.Upstream(role), setsHeaders)
}

// placeholderRE matches adjacent placeholders in the name template of a directory sink.
var placeholderRE = regexp.MustCompile(`(\{[^}]*\})+`)

// DirectoryOutputPatterns returns, for each directory sink, a glob that matches all names that it can produce.
func (p *Plan) DirectoryOutputPatterns() (patterns []string) {
	for _, name := range p.names {
		if s := p.role(name).sinkTraits; s.Directory != "" {
			dir, file := strings.Split(s.Directory, "{node}"), placeholderRE.Split(path.Base(s.RecordName), -1)
			patterns = append(patterns, glob.JoinByWildcards(dir)+"/**/"+glob.JoinByWildcards(file))
		}
	}
	return patterns
}
