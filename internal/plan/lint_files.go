package plan

// This file has the lint checks for input and output names. They concern the templates by which sinks name their files,
// sinks whose output a tap of the same pipeline would read back, and whole-file records, each of which holds an entire
// file. The latter are unrelated to whole-input roles (`mode: whole`, KindWhole), which process all their input at once.
//
// A fileseries.Series is the set of names that a sink's template can produce. Its method Meets reports whether a regular
// expression matches any of those names.

import (
	"fmt"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"weir/internal/base/glob"
	"weir/internal/configkey"
	"weir/internal/connector/fileseries"
	"weir/internal/pipefile"
	"weir/topology"
)

// lintFiles returns the errors of a role that concern whole-file records, output names, or loops through files and
// topics. Each message completes the sentence "role NAME ...".
func (p *Plan) lintFiles(role string) (messages []string) {
	report := func(format string, args ...any) { messages = append(messages, fmt.Sprintf(format, args...)) }
	r, fileTap := p.role(role), p.wholeFileTapOf(role)
	if fileTap != "" && r.Mode == topology.KindLine {
		report("has mode: line, and gets whole files from role %s: use mode: each", fileTap)
	}
	for _, e := range p.index.Out(role) {
		if obstacle := p.outputFileObstacle(e); obstacle != "" {
			report("has output: files, which cannot be combined with %s: remove one of them", obstacle)
		}
	}
	// The trait Objects holds the patterns of the S3 objects that a tap reads, or the address to which a sink writes.
	for _, sink := range p.objectSinksMatching(r.tapTraits.Objects) {
		report("would read the objects that role %s writes: write them below another prefix, or narrow the pattern", sink)
	}
	for _, sink := range p.sinksHidingInput(r) {
		report("cannot tell its input from the output of role %s, which may get the same names: write that to another directory", sink)
	}
	for _, tap := range p.tapsReadingSinkTopic(role, true) { // true: only the taps that are certain to read it
		report("writes a topic that a pattern of role %s matches, so its output would come back as input: narrow the pattern", tap)
	}
	if writer := p.lookupTableWriter(r); writer != "" {
		report("looks up rows in a file that role %s writes: use a separate one for each", writer)
	}
	afterWholeInput := p.downstreamOfMode[topology.KindWhole][role]
	// The rest checks RecordName, the name template of a sink that writes one file per record. Placeholders such as {name}
	// are filled from the headers of a whole-file record. The sink gets those headers from a tap of whole files, unless a
	// whole-input role lies between them. It may also get them from a program in mode: frame, which can set any header.
	if r.sinkTraits.RecordName == "" || fileTap != "" && (!afterWholeInput || slices.Contains(p.InputFramings(role), Files)) ||
		p.downstreamOfMode[topology.KindFrame][role] {
		return messages
	}
	const numberedObjectsRemedy = "end the address with a name such as part-{n}.gz for objects of many lines"
	// Suggest whole-file records only if they could reach the sink. The string argument of findUpstreamTap, here and
	// below, is just the name under which it caches the search.
	cannotUseWholeFiles := afterWholeInput || p.findUpstreamTap(role, "lines", func(tap string) bool { return !p.role(tap).tapTraits.WholeFiles }) != ""
	remedy := "set records: file at the tap, or use {id}"
	switch {
	case r.sinkTraits.Objects != "" && cannotUseWholeFiles:
		remedy = numberedObjectsRemedy
	case r.sinkTraits.Objects != "":
		remedy = numberedObjectsRemedy + ", or set records: file at the tap"
	case afterWholeInput:
		remedy = "the output of mode: whole is not a file, so use {id}"
	case cannotUseWholeFiles:
		remedy = "use {id}"
	}
	for _, placeholder := range []string{"{name}", "{stem}", "{dir}"} {
		if strings.Contains(r.sinkTraits.RecordName, placeholder) {
			report("names files by %s, which only records of whole files have: %s", placeholder, remedy)
			break
		}
	}
	return messages
}

// fileVariablePattern matches the names of the variables that `input: path` and `output: files` set.
var fileVariablePattern = regexp.MustCompile(`\bWEIR_(INPUT|OUTPUT)\b`)

// lintFileVariables warns about each of those variables that a role's command mentions, although its setting is missing.
func (r *roleInfo) lintFileVariables() (messages []string) {
	tap, sink := r.tapTraits.Program, r.sinkTraits.Program
	command := strings.Join(slices.Concat(r.Exec, tap.Exec, sink.Exec, []string{r.Sh, tap.Sh, sink.Sh}), " ")
	for _, name := range configkey.SortedUnique(fileVariablePattern.FindAllString(command, -1)) {
		setting, hasSetting := "input: path", r.InputPath
		if name == "WEIR_OUTPUT" {
			setting, hasSetting = "output: files", r.OutputFiles
		}
		if hasSetting {
			continue
		}
		remedy := "add " + setting
		if tap.IsSet() || sink.IsSet() {
			remedy = "move the command to a role of its own, with " + setting
		}
		messages = append(messages, fmt.Sprintf("uses $%s, which will be empty: %s", name, remedy))
	}
	return messages
}

// isResultPort reports whether an edge carries what a function with `output: files` returns.
func (p *Plan) isResultPort(e topology.Edge) bool {
	return e.Port == "result" && p.role(e.From).OutputFiles && p.role(e.From).Function != nil
}

// outputFileObstacle names the setting that keeps an edge from carrying the large files of `output: files`, or returns "". With
// each of these settings, a record may outlive the scratch file that it refers to.
func (p *Plan) outputFileObstacle(e topology.Edge) string {
	switch {
	case !p.role(e.From).OutputFiles || e.Port != "":
	case p.index.LossyOf(e) != "":
		return fmt.Sprintf("lossy on the edge %s", e)
	case p.role(e.To).Merge != nil:
		return "merge in role " + e.To
	case p.file.AsWritten(e.To).Order:
		return "order: source in role " + e.To
	}
	return ""
}

// wholeFileTapOf returns the first role upstream of a role that emits each file as one record, or "" if there is none. That is
// a tap, or a program with `output: files`.
func (p *Plan) wholeFileTapOf(role string) string {
	return p.firstUpstream(role, searchKey{"files", false}, func(from string) bool { return p.role(from).Records == Files || p.role(from).OutputFiles })
}

// getsOnlyWholeFiles reports whether all taps upstream of a role emit each file as one record, or programs turn
// their records into files.
func (p *Plan) getsOnlyWholeFiles(role string) bool {
	return p.wholeFileTapOf(role) != "" && (slices.Equal(p.InputFramings(role), []string{Files}) ||
		p.findUpstreamTap(role, "text", func(tap string) bool { return p.role(tap).Records != Files }) == "")
}

// areInOneDirectory reports whether all files that the patterns can match are in the same directory.
func areInOneDirectory(patterns []string) bool {
	dirs := make(map[string]bool)
	for _, pattern := range pipefile.ExpandBraces(patterns) {
		dir, isLiteral := glob.LiteralPrefix(filepath.Dir(pattern))
		if dirs[dir] = true; !isLiteral || filepath.Base(pattern) == "**" {
			return false
		}
	}
	return len(dirs) <= 1
}

// tapWithNameCollisions returns a tap that reads files from several directories, if the sink's name template could map
// two of them to the same output name. It returns "" if there is none.
func (p *Plan) tapWithNameCollisions(role string) string {
	template := p.role(role).sinkTraits.RecordName
	for _, placeholder := range []string{"{dir}", "{id}", "{key}", "{header:"} {
		if strings.Contains(template, placeholder) {
			return ""
		}
	}
	return p.findUpstreamTap(role, "directories", func(tap string) bool {
		globs := p.role(tap).inputPatterns()
		return len(globs) > 1 || !areInOneDirectory(globs)
	})
}

// fileSinksMatching returns the sinks whose files match one of the globs, sorted.
func (p *Plan) fileSinksMatching(globs []string) (sinks []string) {
	for _, pattern := range pipefile.ExpandBraces(globs) {
		literal, _ := glob.LiteralPrefix(pattern)
		literal = strings.TrimSuffix(literal, "/") // a/** matches a
		i, _ := slices.BinarySearchFunc(p.sinkFiles, literal, func(file sinkFile, path string) int { return strings.Compare(file.path, path) })
		for ; i < len(p.sinkFiles) && strings.HasPrefix(p.sinkFiles[i].path, literal); i++ {
			if glob.Match(pattern, p.sinkFiles[i].path) {
				sinks = append(sinks, p.sinkFiles[i].role)
			}
		}
		// datedSinkFiles are the sinks whose file names contain a time, so the pattern is compared with all their possible
		// names. Typical first replaces the other placeholders with a sample value, because those could match anything.
		for _, sink := range p.datedSinkFiles {
			names := fileseries.Series{Name: sink.path}.Typical()
			prefixesOverlap := strings.HasPrefix(literal, names.Prefix()) || strings.HasPrefix(names.Prefix(), literal)
			if prefixesOverlap && names.Meets(glob.Regexp(pattern)) {
				sinks = append(sinks, sink.role)
			}
		}
	}
	return configkey.SortedUnique(sinks)
}

// sinksHidingInput returns the sinks that derive file or object names from their lines, and could thereby produce the
// name of an input of r, sorted. A tap skips everything that is named like an output, so it would miss that input.
func (p *Plan) sinksHidingInput(r *roleInfo) (sinks []string) {
	for _, pattern := range pipefile.ExpandBraces(slices.Concat(r.tapTraits.Globs, r.tapTraits.Objects)) {
		// perLineSinks are the sinks that choose the file name or the encoding for each line.
		for _, role := range p.perLineSinks {
			s := p.role(role).sinkTraits
			// IsHiddenFromGlob reports whether a tap with this pattern skips the files that fit the sink's template.
			hidesFiles := s.File != "" && templateOverlapsPattern(pattern, s.File) && s.IsHiddenFromGlob(pattern)
			// An address with {n} is that of a sink that writes numbered objects. If the pattern plainly matches those objects,
			// lintFiles reports that with another message.
			checkObjects := strings.Contains(s.Objects, "{n}") && !matchesSinkObjects(pattern, s.Objects)
			if hidesFiles || checkObjects && templateOverlapsPattern(pattern, s.Objects) {
				sinks = append(sinks, role)
			}
		}
	}
	return configkey.SortedUnique(sinks)
}

// templateOverlapsPattern reports whether an input that pattern matches could be mistaken for an output of a sink's
// template. The pattern must match a name that the template can produce. Its fixed beginning must also start with that of
// the template, because otherwise that beginning tells outputs from inputs.
func templateOverlapsPattern(pattern, template string) bool {
	literal, _ := glob.LiteralPrefix(pattern)
	names := fileseries.Series{Name: template}
	return strings.HasPrefix(literal, names.Prefix()) && names.Meets(glob.Regexp(pattern))
}

// wildcardPattern matches the wildcards of a glob, and the placeholders in the object key of a sink.
var wildcardPattern = regexp.MustCompile(`\*+|\?|\{[^}]*\}`)

// objectSinksMatching returns the sinks whose S3 objects match one of the patterns, sorted.
func (p *Plan) objectSinksMatching(patterns []string) (sinks []string) {
	for _, pattern := range pipefile.ExpandBraces(patterns) {
		for role, r := range p.roles {
			if address := r.sinkTraits.Objects; address != "" && matchesSinkObjects(pattern, address) {
				sinks = append(sinks, role)
			}
		}
	}
	return configkey.SortedUnique(sinks)
}

// matchesSinkObjects reports whether pattern matches an object that a sink could write to address on the current date.
// That includes objects which the sink names after an input that the pattern matched.
func matchesSinkObjects(pattern, address string) bool {
	// Build a sample of the sink's object key, with "x" in place of each wildcard and unknown placeholder, and try it with
	// and without a directory.
	name := wildcardPattern.ReplaceAllString(path.Base(pattern), "x")
	sample := fileseries.SampleName(address, time.Now())
	return slices.ContainsFunc([]string{"", "x/"}, func(dir string) bool {
		objectKey := strings.NewReplacer("{dir}/", dir, "{name}", name, "{stem}", strings.TrimSuffix(name, path.Ext(name))).Replace(sample)
		return glob.Match(pattern, wildcardPattern.ReplaceAllString(objectKey, "x"))
	})
}

// tapsReadingSinkTopic returns the taps upstream of a sink that may read the sink's topic. The name of that topic may
// contain fields of each line. With certainOnly, the result has only the taps with a topic pattern that matches whatever
// those fields hold. A tap that names the topic explicitly is then omitted, because that loop may be intended, for
// example for retries.
func (p *Plan) tapsReadingSinkTopic(sink string, certainOnly bool) (taps []string) {
	s := p.role(sink).sinkTraits
	if s.Topic == "" {
		return nil
	}
	topics := fileseries.Series{Name: s.Topic}
	// Typical replaces the fields in the name with a sample value. That is also necessary if the name starts with a field,
	// because almost any pattern could match it otherwise.
	if certainOnly || topics.Prefix() == "" {
		topics = topics.Typical()
	}
	for _, tap := range p.topicTaps {
		t := p.role(tap).tapTraits
		if !slices.ContainsFunc(t.Brokers, func(broker string) bool { return slices.Contains(s.Brokers, broker) }) {
			continue
		}
		namesTopic := !certainOnly && slices.ContainsFunc(t.Topics, fileseries.Matcher(topics.Name))
		if (namesTopic || slices.ContainsFunc(t.TopicPatterns, topics.Meets)) && p.index.Downstream(nil, tap)[sink] {
			taps = append(taps, tap)
		}
	}
	return taps
}

// lookupTableWriter returns the sink that would replace the file from which r looks up rows, or "" if there is none.
func (p *Plan) lookupTableWriter(r *roleInfo) string {
	table := r.stepTraits.Table
	if table == nil || table.Path == "" || table.Database { // only a table in a plain file is checked, and not one in a database
		return ""
	}
	path := table.Path
	if !filepath.IsAbs(path) {
		path = filepath.Join(p.file.Dir, path)
	}
	if i := slices.IndexFunc(p.names, func(name string) bool { return p.role(name).sinkTraits.File == path }); i >= 0 {
		return p.names[i]
	}
	return ""
}
