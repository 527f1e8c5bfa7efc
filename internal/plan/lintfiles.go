package plan

// Records that are whole files, and how a sink names the files of a directory.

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

// lintFiles returns what cannot work with records that are whole files, and with the names of a sink's files.
func (p *Plan) lintFiles(role string) (texts []string) {
	say := func(format string, args ...any) { texts = append(texts, fmt.Sprintf(format, args...)) }
	r, files := p.of(role), p.filesFrom(role)
	if files != "" && r.Mode == topology.KindLine {
		say("has mode: line, and gets whole files from role %s: use mode: each", files)
	}
	for _, sink := range p.objectSinksMatched(r.tap.Objects) {
		say("would read the objects that role %s writes: write them below another prefix, or narrow the pattern", sink)
	}
	for _, sink := range p.sinksAmongInputs(r) {
		say("cannot tell its input from the output of role %s, which may get the same names: write that to another directory", sink)
	}
	for _, tap := range p.topicLoops(role, true) {
		say("writes a topic that a pattern of role %s matches, so its output would come back as input: narrow the pattern", tap)
	}
	if writer := p.writerOfTable(r); writer != "" {
		say("looks up rows in a file that role %s writes: give each its own", writer)
	}
	whole := p.follows[topology.KindWhole][role]
	if r.sink.RecordName == "" || files != "" && !whole || p.follows[topology.KindFrame][role] { // frame can set headers
		return texts
	}
	const manyLines = "end the address with a name such as part-{n}.gz for objects of many lines"
	onlyLines := whole || p.tapAbove(role, "lines", func(tap string) bool { return !p.of(tap).tap.WholeFiles }) != ""
	remedy := "set records: file at the tap, or use {id}"
	switch {
	case r.sink.Objects != "" && onlyLines:
		remedy = manyLines
	case r.sink.Objects != "":
		remedy = manyLines + ", or set records: file at the tap"
	case whole:
		remedy = "what mode: whole makes is none, so use {id}"
	case onlyLines:
		remedy = "use {id}"
	}
	for _, word := range []string{"{name}", "{stem}", "{dir}"} {
		if strings.Contains(r.sink.RecordName, word) {
			say("names files by %s, which only records of whole files have: %s", word, remedy)
			break
		}
	}
	return texts
}

// filesFrom returns the first tap from which a role gets whole files; "" = none.
func (p *Plan) filesFrom(role string) string {
	return p.tapAbove(role, "files", func(tap string) bool { return p.of(tap).Records == Files })
}

// onlyFiles reports whether all that a role gets is whole files.
func (p *Plan) onlyFiles(role string) bool {
	return p.filesFrom(role) != "" && p.tapAbove(role, "text", func(tap string) bool { return p.of(tap).Records != Files }) == ""
}

// oneDirectory reports whether all files that the patterns match are in one directory.
func oneDirectory(patterns []string) bool {
	dirs := make(map[string]bool)
	for _, word := range pipefile.ExpandBraces(patterns) {
		dir, plain := glob.LiteralPrefix(filepath.Dir(word))
		if dirs[dir] = true; !plain || filepath.Base(word) == "**" {
			return false
		}
	}
	return len(dirs) <= 1
}

// sameNames returns the tap whose files a sink may give the same name, as they are in several directories; "" = none.
func (p *Plan) sameNames(role string) string {
	name := p.of(role).sink.RecordName
	for _, word := range []string{"{dir}", "{id}", "{key}", "{header:"} {
		if strings.Contains(name, word) {
			return ""
		}
	}
	return p.tapAbove(role, "directories", func(tap string) bool {
		globs := p.of(tap).patterns()
		return len(globs) > 1 || !oneDirectory(globs)
	})
}

// sinksMatched returns the sinks whose files one of the patterns matches, sorted.
func (p *Plan) sinksMatched(globs []string) (sinks []string) {
	for _, word := range pipefile.ExpandBraces(globs) {
		literal, _ := glob.LiteralPrefix(word)
		literal = strings.TrimSuffix(literal, "/") // a/** matches a
		i, _ := slices.BinarySearchFunc(p.sinks, literal, func(w written, path string) int { return strings.Compare(w.path, path) })
		for ; i < len(p.sinks) && strings.HasPrefix(p.sinks[i].path, literal); i++ {
			if glob.Match(word, p.sinks[i].path) {
				sinks = append(sinks, p.sinks[i].role)
			}
		}
		for _, w := range p.dated {
			names := fileseries.Series{Name: w.path}.Typical()
			near := strings.HasPrefix(literal, names.Prefix()) || strings.HasPrefix(names.Prefix(), literal)
			if near && names.Meets(glob.Regexp(word)) {
				sinks = append(sinks, w.role)
			}
		}
	}
	slices.Sort(sinks)
	return slices.Compact(sinks)
}

// sinksAmongInputs returns the sinks whose lines may name a file or an object like an input of r, sorted. A tap leaves out what has the
// name of an output, so it would lose that input.
func (p *Plan) sinksAmongInputs(r *role) (sinks []string) {
	for _, word := range pipefile.ExpandBraces(slices.Concat(r.tap.Globs, r.tap.Objects)) {
		for _, role := range p.byLine {
			s := p.of(role).sink
			files := s.File != "" && namesAmong(word, s.File) && s.IsHiddenFromGlob(word)
			objects := strings.Contains(s.Objects, "{n}") && !matchesObjects(word, s.Objects) // A plain match has its own message.
			if files || objects && namesAmong(word, s.Objects) {
				sinks = append(sinks, role)
			}
		}
	}
	slices.Sort(sinks)
	return slices.Compact(sinks)
}

// namesAmong reports whether a pattern matches something that fits a sink's name, and no fixed start of that name sets it apart.
func namesAmong(word, name string) bool {
	literal, _ := glob.LiteralPrefix(word)
	names := fileseries.Series{Name: name}
	return strings.HasPrefix(literal, names.Prefix()) && names.Meets(glob.Regexp(word))
}

// wildcards matches what stands for several texts in a pattern, or in the key of a sink.
var wildcards = regexp.MustCompile(`\*+|\?|\{[^}]*\}`)

// objectSinksMatched returns the sinks whose objects one of the patterns matches, sorted.
func (p *Plan) objectSinksMatched(patterns []string) (sinks []string) {
	for _, pattern := range pipefile.ExpandBraces(patterns) {
		for role, r := range p.roles {
			if address := r.sink.Objects; address != "" && matchesObjects(pattern, address) {
				sinks = append(sinks, role)
			}
		}
	}
	return configkey.SortedUnique(sinks)
}

// matchesObjects reports whether a pattern matches an object that a sink might write today, also of an object that the pattern has read.
func matchesObjects(pattern, address string) bool {
	name := wildcards.ReplaceAllString(path.Base(pattern), "x")
	like := fileseries.SampleName(address, time.Now())
	return slices.ContainsFunc([]string{"", "x/"}, func(dir string) bool {
		named := strings.NewReplacer("{dir}/", dir, "{name}", name, "{stem}", strings.TrimSuffix(name, path.Ext(name))).Replace(like)
		return glob.Match(pattern, wildcards.ReplaceAllString(named, "x"))
	})
}

// topicLoops returns the taps upstream of a sink that may read its topic. With sure, it returns only those with a pattern that matches
// whatever the lines hold. A topic that a tap names may be meant as a loop, as for retries.
func (p *Plan) topicLoops(sink string, sure bool) (taps []string) {
	s := p.of(sink).sink
	if s.Topic == "" {
		return nil
	}
	topics := fileseries.Series{Name: s.Topic}
	if sure || topics.Prefix() == "" { // A name that begins with a field could be nearly any.
		topics = topics.Typical()
	}
	for _, tap := range p.consumers {
		t := p.of(tap).tap
		if !slices.ContainsFunc(t.Brokers, func(broker string) bool { return slices.Contains(s.Brokers, broker) }) {
			continue
		}
		named := !sure && slices.ContainsFunc(t.Topics, fileseries.Matcher(topics.Name))
		if (named || slices.ContainsFunc(t.TopicPatterns, topics.Meets)) && p.index.Downstream(nil, tap)[sink] {
			taps = append(taps, tap)
		}
	}
	return taps
}

// writerOfTable returns the sink that would replace the file of a lookup; "" = none.
func (p *Plan) writerOfTable(r *role) string {
	table := r.step.Table
	if table == nil || table.Path == "" || table.Database {
		return ""
	}
	path := table.Path
	if !filepath.IsAbs(path) {
		path = filepath.Join(p.file.Dir, path)
	}
	if i := slices.IndexFunc(p.names, func(name string) bool { return p.of(name).sink.File == path }); i >= 0 {
		return p.names[i]
	}
	return ""
}
