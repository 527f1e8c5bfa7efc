package plan

// This file has the lint checks for input and output names. They concern the templates by which sinks name their files,
// sinks whose output a tap of the same pipeline would read back, and whole-file records, each of which holds an entire
// file. The latter are unrelated to whole-input roles (`mode: whole`, KindWhole), which process all their input at once.
//
// In the traits of a tap or sink, Objects holds the patterns or the address of its S3 objects. The string that is
// passed to findUpstreamTap only names the search, so that its results can be cached.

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
		report("looks up rows in a file that role %s writes: give each its own", writer)
	}
	afterWholeInput := p.downstreamOfMode[topology.KindWhole][role]
	// The rest checks RecordName, the name template of a sink that writes one file per record. Placeholders such as {name}
	// need the headers of a whole-file record. A program in mode: frame, which prints JSON messages, can also set those.
	if r.sinkTraits.RecordName == "" || fileTap != "" && !afterWholeInput || p.downstreamOfMode[topology.KindFrame][role] {
		return messages
	}
	const numberedObjectsRemedy = "end the address with a name such as part-{n}.gz for objects of many lines"
	onlyLines := afterWholeInput || p.findUpstreamTap(role, "lines", func(tap string) bool { return !p.role(tap).tapTraits.WholeFiles }) != ""
	remedy := "set records: file at the tap, or use {id}"
	switch {
	case r.sinkTraits.Objects != "" && onlyLines:
		remedy = numberedObjectsRemedy
	case r.sinkTraits.Objects != "":
		remedy = numberedObjectsRemedy + ", or set records: file at the tap"
	case afterWholeInput:
		remedy = "what mode: whole makes is none, so use {id}"
	case onlyLines:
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

// wholeFileTapOf returns the first tap upstream of a role that emits each file as one record, or "" if there is none.
func (p *Plan) wholeFileTapOf(role string) string {
	return p.findUpstreamTap(role, "files", func(tap string) bool { return p.role(tap).Records == Files })
}

// getsOnlyWholeFiles reports whether all taps upstream of a role emit each file as one record.
func (p *Plan) getsOnlyWholeFiles(role string) bool {
	return p.wholeFileTapOf(role) != "" && p.findUpstreamTap(role, "text", func(tap string) bool { return p.role(tap).Records != Files }) == ""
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
		// datedSinkFiles are the sinks whose file names contain a time, so that no single name represents them. A Series is
		// the set of names that a template can produce. Typical fills its placeholders other than the time with sample
		// values, and Meets reports whether any of the remaining names matches a regular expression.
		for _, sink := range p.datedSinkFiles {
			names := fileseries.Series{Name: sink.path}.Typical()
			prefixesOverlap := strings.HasPrefix(literal, names.Prefix()) || strings.HasPrefix(names.Prefix(), literal)
			if prefixesOverlap && names.Meets(glob.Regexp(pattern)) {
				sinks = append(sinks, sink.role)
			}
		}
	}
	slices.Sort(sinks)
	return slices.Compact(sinks)
}

// sinksHidingInput returns the sinks that derive file or object names from their lines, and could thereby produce the
// name of an input of r, sorted. A tap skips everything that is named like an output, so it would miss that input.
func (p *Plan) sinksHidingInput(r *roleInfo) (sinks []string) {
	for _, pattern := range pipefile.ExpandBraces(slices.Concat(r.tapTraits.Globs, r.tapTraits.Objects)) {
		// perLineSinks are the sinks that choose the file name or the encoding for each line.
		for _, role := range p.perLineSinks {
			s := p.role(role).sinkTraits
			hidesFiles := s.File != "" && templateOverlapsPattern(pattern, s.File) && s.IsHiddenFromGlob(pattern)
			checkObjects := strings.Contains(s.Objects, "{n}") && !matchesSinkObjects(pattern, s.Objects) // A direct match has its own message.
			if hidesFiles || checkObjects && templateOverlapsPattern(pattern, s.Objects) {
				sinks = append(sinks, role)
			}
		}
	}
	slices.Sort(sinks)
	return slices.Compact(sinks)
}

// templateOverlapsPattern reports whether pattern matches a name that a sink's template can produce, and no literal
// prefix of the template distinguishes the output from the input.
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
	name := wildcardPattern.ReplaceAllString(path.Base(pattern), "x")
	sample := fileseries.SampleName(address, time.Now())
	return slices.ContainsFunc([]string{"", "x/"}, func(dir string) bool {
		objectKey := strings.NewReplacer("{dir}/", dir, "{name}", name, "{stem}", strings.TrimSuffix(name, path.Ext(name))).Replace(sample)
		return glob.Match(pattern, wildcardPattern.ReplaceAllString(objectKey, "x"))
	})
}

// tapsReadingSinkTopic returns the taps upstream of a sink that may read the sink's topic. With certainOnly, it returns
// only taps with a topic pattern that matches regardless of the content of the lines. A tap that names the topic
// explicitly is then omitted, because that loop may be intended, for example for retries.
func (p *Plan) tapsReadingSinkTopic(sink string, certainOnly bool) (taps []string) {
	s := p.role(sink).sinkTraits
	if s.Topic == "" {
		return nil
	}
	topics := fileseries.Series{Name: s.Topic}
	// A topic name may contain fields of the line. If it starts with one, it could be almost anything, so the fields are
	// replaced with sample values even without certainOnly.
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
	if table == nil || table.Path == "" || table.Database {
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
