package plan

// This file has the defaults with which the rows of Parquet and Postgres keep their columns and their types.

import (
	"path"
	"slices"
	"strings"

	"weir/internal/base/fileformat"
	"weir/internal/base/glob"
	"weir/internal/connector"
	"weir/internal/connector/text"
	"weir/internal/pipefile"
	"weir/topology"
)

// mayHaveTypes reports whether a tap reads a database, or files whose names do not say that they are text.
func (r *roleInfo) mayHaveTypes() bool {
	mayBeParquet := func(name string) bool { return !fileformat.Of(name).IsText() && fileformat.Compression(name) == "" }
	return r.tapTraits.HasTypes && (!r.readsFiles() || slices.ContainsFunc(r.inputNames(), mayBeParquet))
}

// defaultInputTypes gives a Parquet sink without declared columns the types of its taps.
func (p *Plan) defaultInputTypes(name string) []pipefile.Default {
	r := p.role(name)
	if !connector.IsParquet(r.outputName()) || r.Sink.Columns != nil || p.file.HasKey(name, "sink.types") || p.willGetSlices(name) {
		return nil
	}
	if !slices.ContainsFunc(p.TypedTapsOf(name), func(tap string) bool { return p.role(tap).mayHaveTypes() }) {
		return nil
	}
	return []pipefile.Default{{Role: name, Key: "sink.types", Value: "input", Reason: "its input may state the types of its columns"}}
}

// defaultPythonValues gives a Python function the rows of files that are named as Parquet as Python's own values.
func (p *Plan) defaultPythonValues(name string) []pipefile.Default {
	r := p.role(name)
	if r.Function == nil || p.file.HasKey(name, "input") || p.willGetSlices(name) { // SetDefault rejects JavaScript.
		return nil
	}
	if !slices.ContainsFunc(p.FileTapsWithTypes(name), func(tap string) bool { return p.role(tap).readsOnly(fileformat.Parquet) }) {
		return nil
	}
	return []pipefile.Default{{Role: name, Key: "input", Value: "python", Reason: "it gets the rows of Parquet files"}}
}

// bufferUse returns which binary values a tap emits as buffers: none unless its files are named as Parquet, and it leads to a
// role that can use bytes.
func (p *Plan) bufferUse(tap string) text.BufferUse {
	takesBytes := func(r *roleInfo) bool { return r.Function != nil || connector.IsParquet(r.outputName()) }
	lacksTypes := func(r *roleInfo) bool {
		if r.Function != nil {
			return !r.Function.TakesValues
		}
		return takesBytes(r) && !r.Sink.InputTypes && r.Sink.Columns == nil
	}
	switch {
	case !p.role(tap).readsOnly(fileformat.Parquet) || !p.anyRole(p.Downstream(tap), takesBytes):
		return text.NoBuffers
	case p.anyRole(p.Downstream(tap), lacksTypes):
		return text.AllBuffers
	}
	return text.LongBuffers
}

// willGetSlices is takesSlices for a file that resolveTables has yet to see. Slices carry their own types.
func (p *Plan) willGetSlices(name string) bool {
	upstream := p.upstreamRoles(name)
	hasOtherPort := func(role string) bool {
		return slices.ContainsFunc(p.index.In(role), func(e topology.Edge) bool { return !IsResultEdge(e) })
	}
	emitsLines := func(role string) bool {
		r := p.role(role)
		return r.Records != Tables && (r.Function == nil || r.Records != "" || r.TakesBatchFrames())
	}
	return p.role(name).canTakeSlices() && !slices.ContainsFunc(upstream, emitsLines) && !slices.ContainsFunc(append(upstream, name), hasOtherPort)
}

// defaultRangeIndex adds a named index of pandas to the rows of a Parquet tap. Slices keep it anyway, until they are converted.
func (p *Plan) defaultRangeIndex(name string) []pipefile.Default {
	r := p.role(name)
	if !p.ReadsOnlyParquet(name) || r.Tap == nil || r.Tap.Columns != nil || r.Records == Files || p.file.HasKey(name, "tap.index") {
		return nil
	}
	if r.Records == Tables && !slices.ContainsFunc(p.index.Out(name), func(e topology.Edge) bool { return !p.willGetSlices(e.To) }) {
		return nil
	}
	return []pipefile.Default{{Role: name, Key: "tap.index", Value: "true", Reason: "its files may have a named index of pandas"}}
}

// rangeIndexUse returns what a tap does with such an index. Without the key, it rejects one unless the default was withheld.
func (p *Plan) rangeIndexUse(tap string) text.RangeIndexUse {
	switch {
	case p.role(tap).Tap.Index:
		return text.ReadRangeIndex
	case p.ReadsOnlyParquet(tap), p.file.HasKey(tap, "tap.index"):
		return text.DropRangeIndex
	}
	return text.RejectRangeIndex
}

// defaultHiveTap reads the key=value directories that the pattern of a tap of rows leaves open.
func (p *Plan) defaultHiveTap(name string) []pipefile.Default {
	r := p.role(name)
	hasOpenDirectories := func(pattern string) bool {
		return strings.Count(pattern, "/") > strings.Count(glob.FixedDir(pattern), "/")+1
	}
	if r.Tap == nil || p.file.HasKey(name, "tap.hive") || !slices.ContainsFunc(r.inputPatterns(), hasOpenDirectories) {
		return nil
	}
	d := pipefile.Default{Role: name, Key: "tap.hive", Value: "auto", Reason: "its pattern may match key=value directories"}
	switch hasTextRows := r.Tap.CSV || r.readsOnly(fileformat.JSONLines); {
	case r.readsOnly(fileformat.Parquet):
	case hasTextRows && r.Records != Files:
		d.LaterSet, d.IsForNewResults = 2, true
	default:
		return nil
	}
	return []pipefile.Default{d}
}

// defaultHiveSink keeps those columns out of outputs whose names repeat the directories, because readers reject having both.
func (p *Plan) defaultHiveSink(name string) []pipefile.Default {
	r := p.role(name)
	addsColumns := func(tap *roleInfo) bool { return tap.Tap != nil && tap.Tap.HiveBelowPattern }
	if !r.sinkTraits.PerInput || !r.writesRows() || p.file.HasKey(name, "sink.hive") || !p.anyRole(p.Upstream(name), addsColumns) {
		return nil
	}
	d := pipefile.Default{Role: name, Key: "sink.hive", Value: "true", Reason: "its names have the key=value directories of its input"}
	if !connector.IsParquet(r.outputName()) {
		d.LaterSet, d.IsForNewResults = 2, true
	}
	return []pipefile.Default{d}
}

// writesRows reports whether a role is a sink that puts rows into files of Parquet, CSV or JSON Lines.
func (r *roleInfo) writesRows() bool {
	format := fileformat.Of(r.outputName())
	return format.HasRows() && r.sinkTraits.RecordName == "" && (!format.IsDelimited() || r.Sink.CSV)
}

// defaultFieldDirectories keeps a field out of the files if a directory such as app={json:app} has it, because readers reject
// having both. A directory with any other value is no copy of a field, so such a name gets no default.
func (p *Plan) defaultFieldDirectories(name string) []pipefile.Default {
	r := p.role(name)
	if !r.writesRows() || p.file.HasKey(name, "sink.hive") {
		return nil
	}
	hasFieldDirectory := false
	for dir := range strings.SplitSeq(path.Dir(strings.TrimPrefix(r.outputName(), p.file.Dir)), "/") {
		key, value, isKeyValue := strings.Cut(dir, "=")
		if isKeyValue && (value != "{json:"+key+"}" || strings.Contains(key, ".")) {
			return nil
		}
		hasFieldDirectory = hasFieldDirectory || isKeyValue
	}
	if !hasFieldDirectory {
		return nil
	}
	return []pipefile.Default{{Role: name, Key: "sink.hive", Value: "true", Reason: "its directories have fields of the rows",
		LaterSet: 2, IsForNewResults: !connector.IsParquet(r.outputName())}}
}
