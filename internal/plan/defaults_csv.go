package plan

// This file has the defaults for CSV: which taps parse it, which sinks write it, and which of its columns are numbers.

import (
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"weir/internal/base/fileformat"
	"weir/internal/connector/csv"
	"weir/internal/pipefile"
	"weir/internal/record/docbuffer"
	"weir/internal/step"
	"weir/topology"
)

// inputNames returns the paths and patterns of the files or objects that a tap reads.
func (r *roleInfo) inputNames() []string {
	if r.tapTraits.File != "" {
		return []string{r.tapTraits.File}
	}
	return pipefile.ExpandBraces(r.inputPatterns())
}

// readsOnly reports whether a role is a tap all of whose files are named as one of the formats.
func (r *roleInfo) readsOnly(formats ...fileformat.Format) bool {
	return r.readsFiles() && !slices.ContainsFunc(r.inputNames(), func(name string) bool {
		return !slices.Contains(formats, fileformat.Of(name))
	})
}

// defaultCSVTap parses the files of a tap that are named as CSV, if each role after it needs documents or writes CSV. Copying
// lines would repeat the header of each file, and mix up their columns.
func (p *Plan) defaultCSVTap(name string) []pipefile.Default {
	r := p.role(name)
	needsRows, needsDocuments := p.needsCSVRows(name)
	if !r.readsOnly(fileformat.CSV, fileformat.TSV) || !needsRows {
		return nil
	}
	d := pipefile.Default{Role: name, Key: "tap.csv", Value: "true", Reason: "its files are named as CSV, and the next role needs documents"}
	if !needsDocuments {
		d.Reason, d.LaterSet = "its files are named as CSV, and so is the output", 2
	}
	if r.readsOnly(fileformat.TSV) {
		d.Value = "{sep: tab}"
	}
	return []pipefile.Default{d}
}

// needsCSVRows reports whether a tap without the key csv should turn CSV into rows, and whether that is because some role after
// it needs documents.
func (p *Plan) needsCSVRows(tap string) (needsRows, needsDocuments bool) {
	r, writesRows := p.role(tap), false
	if !r.readsFiles() || p.file.HasKey(tap, "tap.csv") {
		return false, false
	}
	for _, e := range p.index.Out(tap) {
		switch to := p.role(e.To); {
		case !IsResultEdge(e), to.Sink != nil && to.Sink.Discard:
		case p.needsDocuments(e):
			needsDocuments = true
		case !p.acceptsRowsAndLines(e.To):
			return false, false
		case !p.file.HasKey(e.To, "sink.header"): // With that key, the lines may have no header of their own.
			writesRows = true
		}
	}
	return needsDocuments || writesRows && r.Records != Files && !r.tapTraits.Endless, needsDocuments
}

// wouldMisreadCSV reports whether a tap needs the rows of a CSV file that its paths do not announce, as in a directory.
func (p *Plan) wouldMisreadCSV(tap string) bool {
	r := p.role(tap)
	needsRows, _ := p.needsCSVRows(tap)
	isParsedOtherwise := r.Tap.CSV || r.Tap.Events != nil || r.Tap.JSON != ""
	return needsRows && !isParsedOtherwise && !r.readsOnly(fileformat.CSV, fileformat.TSV)
}

// needsDocuments reports whether an edge or the role at its end makes sense only with JSON.
func (p *Plan) needsDocuments(e topology.Edge) bool {
	to := p.role(e.To)
	key, _ := p.index.Key(e)
	isNamedAsJSON := fileformat.Of(to.outputName()) == fileformat.JSONLines
	takesFields := slices.ContainsFunc(slices.Collect(maps.Values(to.sinkTraits.Columns)), isFieldSource)
	return to.readsJSON() || to.Function != nil || to.Body != "" || key.Kind == topology.KeyJSON || isNamedAsJSON || takesFields
}

// isFieldSource reports whether the value of a table's column is taken from the JSON of a line.
func isFieldSource(source string) bool { return strings.HasPrefix(source, "json:") }

// outputName returns the template for the names of a sink's files or objects, or "".
func (r *roleInfo) outputName() string { return cmp.Or(r.sinkTraits.File, r.sinkTraits.Objects) }

// acceptsRowsAndLines reports whether a role is a sink that is named as CSV, and leaves its format to the default.
func (p *Plan) acceptsRowsAndLines(name string) bool {
	r := p.role(name)
	isDefault := slices.ContainsFunc(p.file.Defaults(), func(d pipefile.Default) bool { return d.Role == name && d.Key == "sink.csv" })
	return fileformat.Of(r.outputName()).IsDelimited() && r.sinkTraits.RecordName == "" && (isDefault || !p.file.HasKey(name, "sink.csv"))
}

// defaultCSVSink makes a sink that is named as CSV write objects as rows, unless it is known to get only text.
func (p *Plan) defaultCSVSink(name string) []pipefile.Default {
	mayCarryObjects := func(e topology.Edge) bool {
		from := p.role(e.From)
		isUnparsed := from.readsOnly(fileformat.CSV, fileformat.TSV) && !from.Tap.CSV
		return !isUnparsed && (from.Step == nil || !from.Step.Raw)
	}
	if !p.acceptsRowsAndLines(name) || !slices.ContainsFunc(p.index.In(name), mayCarryObjects) {
		return nil
	}
	defaults := []pipefile.Default{{Role: name, Key: "sink.csv", Value: "auto", Reason: "its files are named as CSV"}}
	isFromOtherSource := func(e topology.Edge) bool {
		return !slices.ContainsFunc(p.file.Defaults(), func(d pipefile.Default) bool {
			return d.Role == e.From && d.Key == "tap.csv" && d.LaterSet > 0
		})
	}
	if !slices.ContainsFunc(p.index.In(name), isFromOtherSource) && !p.file.HasKey(name, "sink.formulas") {
		defaults = append(defaults, pipefile.Default{Role: name, Key: "sink.formulas", Value: "keep", Reason: "it only copies cells of CSV"})
	}
	return defaults
}

// defaultHeaderFirst keeps the order of a CSV file that passes through programs into a CSV file. Otherwise a later block could
// overtake the one with the header.
func (p *Plan) defaultHeaderFirst(name string) []pipefile.Default {
	r := p.role(name)
	if !fileformat.Of(r.sinkTraits.File).IsDelimited() || r.sinkTraits.PerInput || p.file.HasKey(name, "order") || r.Nodes > 1 {
		return nil
	}
	to := name
	for range p.names { // The graph has not been validated yet, and may have a cycle.
		if len(p.index.In(to)) != 1 || p.hasKeyedInput(to) {
			return nil
		}
		e := p.index.In(to)[0]
		switch from := p.role(e.From); {
		case !IsResultEdge(e), from.Send == topology.SendSplit:
			return nil
		case from.kind == KindProgram && from.Function == nil:
			to = e.From
		case to != name && from.readsOnly(fileformat.CSV, fileformat.TSV) && !from.Tap.CSV && from.Records != Files && !from.Shared:
			return []pipefile.Default{{Role: name, Key: "order", Value: "source", Reason: "the header of its input must stay first", LaterSet: 2}}
		default:
			return nil
		}
	}
	return nil
}

// fieldsReadAfter returns the fields of a glob's CSV rows that the next steps read, whose spelling its columns take.
func (p *Plan) fieldsReadAfter(tap string) (fields []string) {
	if r := p.role(tap); !r.Tap.CSV || len(r.inputPatterns()) == 0 {
		return nil
	}
	passesRows := func(name string) bool {
		return name == tap || p.role(name).Step != nil && step.FieldsRead(p.role(name).Step).Passes
	}
	roles := []string{tap}
	for i := 0; i < len(roles); i++ {
		for _, e := range p.index.Out(roles[i]) {
			if to := p.role(e.To); passesRows(e.From) && IsResultEdge(e) && to.Step != nil && !slices.Contains(roles, e.To) {
				roles = append(roles, e.To)
				if reads := step.FieldsRead(to.Step); reads.Known {
					fields = append(fields, reads.Fields...)
				}
			}
		}
	}
	return fields
}

// makesTextColumns reports whether a role turns text into objects whose values are strings, unless `numbers` lists them.
func (r *roleInfo) makesTextColumns() bool {
	return r.Tap != nil && r.Tap.CSV || r.Step != nil && r.Step.Parse != nil && r.Step.Parse.Format != "json"
}

// downstreamOfTextColumns returns the roles that may get such objects, also from a lookup. There are none in a run that continues
// without its defaults, because that run must treat the rest of its input like the first part.
func (p *Plan) downstreamOfTextColumns() map[string]bool {
	if p.file.CompleteDefaultSet() == 0 {
		return nil
	}
	return p.Downstream(slices.DeleteFunc(slices.Clone(p.names), func(name string) bool {
		r := p.role(name)
		looksUpCSV := r.Step != nil && r.Step.Lookup != nil && r.Step.Lookup.CSV
		return !r.makesTextColumns() && !looksUpCSV
	})...)
}

// defaultNumbers adds to `numbers` the columns that later steps use as numbers.
func (p *Plan) defaultNumbers(name string) (defaults []pipefile.Default) {
	r := p.role(name)
	if !r.makesTextColumns() {
		return nil
	}
	var key string
	var listed []string
	var canAdd func(column string) bool
	if r.Tap != nil {
		key, listed = "tap.csv.numbers", cmp.Or(r.Tap.Dialect, new(csv.Dialect)).Numbers
		canAdd = func(column string) bool { return r.Tap.Columns == nil || slices.Contains(r.Tap.Columns, column) }
	} else {
		key, listed = "parse.numbers", r.Step.Parse.Numbers
		canAdd = r.Step.Parse.CanMakeNumber
	}
	numbers := slices.Clone(listed)
	for _, column := range p.numericColumns(name) {
		if !slices.Contains(numbers, column) && canAdd(column) {
			numbers = append(numbers, column)
		}
	}
	if len(numbers) == len(listed) {
		return nil
	}
	list, _ := json.Marshal(numbers) // Strings always encode, and the result is valid YAML.
	return []pipefile.Default{{Role: name, Key: key, Value: string(list), Reason: "later steps compare or compute with them"}}
}

// defaultCellTypes gives the columns of a CSV tap types if a function takes its rows as frames.
func (p *Plan) defaultCellTypes(name string) []pipefile.Default {
	if !p.feedsCSVToFrames(name) || p.file.HasKey(name, "tap.types") {
		return nil
	}
	return []pipefile.Default{{Role: name, Key: "tap.types", Value: "auto", Reason: "a function takes its rows as frames", IsForNewResults: true}}
}

func (p *Plan) feedsCSVToFrames(name string) bool {
	r := p.role(name)
	return r.Tap != nil && r.Tap.CSV && p.anyRole(p.Downstream(name), func(r *roleInfo) bool { return r.TakesBatchFrames() })
}

// marksCells reports whether a role is a tap that marks the cells of CSV with their types.
func (p *Plan) marksCells(name string) bool {
	return p.feedsCSVToFrames(name) && p.role(name).Tap.Types != nil
}

// cellSpelling returns what becomes of the cells of a tap that a function with frames returns unchanged. They must stay text where
// a number would count as a change: in a merge of branches, and with body or under, where a frame that is changed in place would
// add them as further fields.
func (p *Plan) cellSpelling(tap string) docbuffer.Spelling {
	needsText := func(r *roleInfo) bool {
		d := r.Document
		return r.Merge != nil || r.TakesBatchFrames() && d != nil && d.Merge && (d.Under != "" || r.Body != "")
	}
	switch downstream := p.Downstream(tap); {
	case p.anyRole(downstream, needsText):
		return docbuffer.AsText
	case p.anyRole(downstream, func(r *roleInfo) bool { return r.Sink != nil && r.Sink.CSV }):
		return docbuffer.AsCSV
	}
	return docbuffer.AsValue
}

// numericColumns returns the fields of a role's rows that the steps after it use as numbers, and never compare with text.
func (p *Plan) numericColumns(role string) []string {
	var numbers, texts []string
	visited := make(map[string]bool)
	var visit func(from string, replaced []string)
	visit = func(from string, replaced []string) {
		isReplaced := func(field string) bool { return slices.Contains(replaced, field) }
		for _, e := range p.index.Out(from) {
			to := p.role(e.To)
			if visited[e.To] || !IsResultEdge(e) || to.Step == nil {
				continue
			}
			visited[e.To] = true
			use := step.NumberUse(to.Step)
			numbers = append(numbers, slices.DeleteFunc(use.Numbers, isReplaced)...)
			texts = append(texts, slices.DeleteFunc(use.Texts, isReplaced)...)
			if use.KeepsFields {
				visit(e.To, slices.Concat(replaced, use.Replaced))
			}
		}
	}
	visit(role, nil)
	slices.Sort(numbers)
	return slices.DeleteFunc(slices.Compact(numbers), func(field string) bool { return slices.Contains(texts, field) })
}
