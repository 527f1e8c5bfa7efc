package pipefile

// A program that is shipped to another node needs its scripts and data files in its working directory there. This file
// finds those files. Unlike the parser, it inspects the directory of the pipeline file.

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"weir/internal/base/glob"
	"weir/internal/base/shellcmd"
	"weir/internal/configkey"
)

// parentPrefixPattern matches the ../ at the start of a name, as often as it occurs.
var parentPrefixPattern = regexp.MustCompile(`^(\.\./)+`)

const outsideFilesFormat = "files has %s, which is not within the directory of the pipeline file: write a relative name without .."

// readFilePatterns parses the value of the key `files` in a pipeline file. Its glob patterns may leave the directory of that
// file only at their start, which checkFilePatterns compares with the project.
func readFilePatterns(d *configkey.Decoder, n configkey.Node, _ string) ([]string, error) {
	return configkey.DecodeList(d, configkey.AsList(n), "files", "[model.bin, 'lib/**']", func(v configkey.Node) (string, error) {
		pattern, err := d.Text(v, "an entry of files")
		below := parentPrefixPattern.ReplaceAllString(pattern, "")
		switch {
		case err != nil:
			return "", err
		case strings.Contains(pattern, "${"):
			return "", d.Errorf(v, "files does not support variables: write the name as it is in the directory of the pipeline file")
		case !filepath.IsLocal(below) || slices.Contains(strings.Split(below, "/"), ".."):
			return "", d.Errorf(v, outsideFilesFormat, configkey.Truncate(pattern))
		}
		if err := glob.Validate(pattern); err != nil {
			return "", d.Errorf(v, "files: %v", err)
		}
		return pattern, nil
	})
}

// RequiredFiles returns glob patterns for the files that a role's program needs. They are relative to f.Dir, the directory of
// the pipeline file. They cover what the key `files` lists, at the top level or in the role, and each file that the role's
// command or its `env` names by a relative path. The inputs of taps and the outputs of sinks are always excluded.
//
// A function also needs its loaderFiles. A role without a program needs files only if it is a `lookup` step, which reads a
// table from a file.
func (f *File) RequiredFiles(role string) []string {
	patterns := f.namedFiles(role)
	for _, name := range f.loaderFiles(role) {
		if !f.isInProject(name) { // There, the project's rules decide.
			patterns = append(patterns, glob.Quote(name))
		}
	}
	return configkey.SortedUnique(patterns)
}

// namedFiles returns the RequiredFiles that the pipeline file names.
func (f *File) namedFiles(role string) (patterns []string) {
	r := f.Roles[role]
	if !r.runsProgram() {
		return f.lookupTableFiles(r)
	}
	for _, pattern := range configkey.SortedUnique(slices.Concat(f.Files, r.Files, f.filesNamedByCommand(role))) {
		names := f.expandPattern(pattern)
		if !slices.ContainsFunc(names, f.isInputOrOutput) {
			patterns = append(patterns, pattern)
			continue
		}
		// The pattern also matches an input or output, so list its other files one by one.
		for _, name := range slices.DeleteFunc(names, f.isInputOrOutput) {
			patterns = append(patterns, glob.Quote(name))
		}
	}
	return configkey.SortedUnique(patterns)
}

var (
	// outputRedirectPattern matches a file that a command writes with > or tee. Group 3 is the name.
	outputRedirectPattern = regexp.MustCompile(`(>\|?|\btee( +-\S+)*\s)\s*("[^"]*"|'[^']*'|[^\s;|&()<>]+)`)
	// fileNamePattern matches what could be a file name in a command, in a flag such as --from=a.txt, or in an inline
	// awk or Python script.
	fileNamePattern = regexp.MustCompile("[^\\s;|&()<>=,:'\"`]+")
	// quotedNamePattern matches a quoted string, which could be a file name with spaces.
	quotedNamePattern = regexp.MustCompile(`"[^"]*"|'[^']*'`)
)

// filesNamedByCommand returns the patterns of the files that a role's command mentions. It is a heuristic that knows no
// program's flags: every word that names an existing file counts, unless the command writes that file.
func (f *File) filesNamedByCommand(role string) (patterns []string) {
	r := f.Roles[role]
	if program := f.relativeProgram(role); program != "" {
		patterns = append(patterns, glob.Quote(program)) // included even if it is missing, which is reported later
	}
	// A role gives its command either as a list of arguments (the key `exec`) or as a shell script (the key `sh`).
	command := strings.Join(append(slices.Clone(r.Exec), r.Sh), " ")
	outputs := outputRedirectPattern.FindAllStringSubmatch(command, -1)
	command = strings.NewReplacer("$PWD/", "./", "${PWD}/", "./", "$(pwd)/", "./").Replace(command)
	words := slices.Concat(r.Exec, fileNamePattern.FindAllString(command, -1))
	for _, word := range quotedNamePattern.FindAllString(command, -1) {
		words = append(words, word[1:len(word)-1])
	}
	for _, c := range shellcmd.Commands(r.Exec, r.Sh) {
		words = append(words, c.Words...)
	}
	for _, value := range r.Env {
		words = append(words, string(value))
	}
	for _, word := range configkey.SortedUnique(words) {
		if len(word) > 2 && word[0] == '-' { // as in -fprog.awk
			word = word[2:]
		}
		word = strings.TrimPrefix(word, "@") // as in curl -d @body.json
		if filepath.IsAbs(word) || slices.ContainsFunc(outputs, func(m []string) bool { return strings.Trim(m[3], `"'`) == word }) {
			continue
		}
		if info, err := os.Stat(filepath.Join(f.Dir, word)); err == nil && info.Mode().IsRegular() {
			patterns = append(patterns, glob.Quote(filepath.Clean(word)))
		} else if f.isShellGlob(r, word) {
			patterns = append(patterns, filepath.Clean(word))
		}
	}
	return patterns
}

// isShellGlob reports whether a shell would expand word to files, as it does tables/*.txt. A word without a directory
// does not count, because it could well be a regular expression.
func (f *File) isShellGlob(r Role, word string) bool {
	dir, _, found := strings.Cut(filepath.Clean(word), "/")
	_, literal := glob.LiteralPrefix(dir)
	return r.Sh != "" && found && literal && dir != ".." && strings.Contains(word, "*") && glob.Validate(word) == nil && len(f.expandPattern(word)) > 0
}

// relativeProgram returns the program in a role's key `exec`, or the file in its key `function`, if the pipeline file
// names it by a relative path, and "" otherwise.
func (f *File) relativeProgram(role string) string {
	r := f.Roles[role]
	if len(r.Exec) == 0 {
		return ""
	}
	program := r.Exec[0]
	// The parser has joined a relative path to f.Dir, so r.Exec no longer shows how it was written. Go back to the role's YAML,
	// and expand its variables again. A File that was built in Go has no YAML.
	if source, hasSource := f.sources[role]; hasSource {
		d := &configkey.Decoder{Lookup: func(name string) (string, bool) { return lookupVariable(f.overrides, name) }}
		if argv := configkey.ValueOf(source.node, "exec"); argv != nil {
			program, _ = d.Expand(argv, argv.Content[0].Value) // cannot fail, because the same text was parsed before
		} else if reference := configkey.ValueOf(source.node, "function"); reference != nil {
			program = functionFileAsProgram(d, reference)
		}
		if len(d.Unset) > 0 { // A variable has no value, so the path is unknown.
			return ""
		}
	}
	if filepath.IsAbs(program) || !strings.Contains(program, "/") {
		return ""
	}
	return filepath.Clean(program)
}

// expandPattern returns the files that a pattern matches, relative to Dir. A directory matches all files below it.
func (f *File) expandPattern(pattern string) (names []string) {
	dir, _ := filepath.Abs(f.Dir) // Without a working directory, nothing matches.
	for _, expanded := range ExpandBraces([]string{glob.Quote(dir) + "/" + pattern}) {
		for _, path := range glob.FindIn("", expanded) {
			_ = filepath.WalkDir(path, func(path string, entry fs.DirEntry, err error) error { // Errors surface when the files are read.
				if name, relErr := filepath.Rel(dir, path); err == nil && relErr == nil && !entry.IsDir() {
					names = append(names, name)
				}
				return nil
			})
		}
	}
	return configkey.SortedUnique(names)
}

// isInputOrOutput reports whether a tap of the pipeline reads the named file, or a sink writes it.
func (f *File) isInputOrOutput(name string) bool {
	path := filepath.Join(f.Dir, name)
	matches := func(pattern string) bool { return glob.Match(pattern, path) }
	for _, r := range f.Roles {
		switch tap, sink := r.tapTraits(), r.sinkTraits(); {
		case tap.File == path, slices.ContainsFunc(ExpandBraces(tap.Globs), matches),
			sink.File != "" && matches(templateToGlob(sink.File)),
			sink.Database != "" && matches(templateToGlob(sink.Database)+"*"), // includes the database's journal files
			sink.Directory != "" && sink.Directory != f.Dir && matches(templateToGlob(sink.Directory)+"/**"):
			return true
		}
	}
	return false
}

// placeholderPattern matches a placeholder in the path of a sink, such as {node}.
var placeholderPattern = regexp.MustCompile(`\{\w+\}`)

// templateToGlob returns a glob that matches all paths that a sink can generate from a path with placeholders.
func templateToGlob(path string) string {
	return glob.JoinByWildcards(placeholderPattern.Split(path, -1))
}

// ExpandBraces returns the patterns with their {a,b} alternatives expanded.
func ExpandBraces(patterns []string) (expanded []string) {
	for _, pattern := range patterns {
		alternatives, _ := glob.ExpandBraces(pattern) // Invalid patterns were rejected during parsing.
		expanded = append(expanded, alternatives...)
	}
	return expanded
}

// lookupTableFiles returns the patterns of the files that must be shipped for a step's lookup table. A table with an
// absolute path is assumed to exist on each node.
func (f *File) lookupTableFiles(r Role) []string {
	table := r.stepTraits().Table
	if table == nil || table.Path == "" || filepath.IsAbs(table.Path) {
		return nil
	}
	patterns := []string{glob.Quote(table.Path)}
	if wal := glob.Quote(table.Path + "-wal"); table.Database && len(f.expandPattern(wal)) > 0 {
		patterns = append(patterns, wal) // SQLite's write-ahead log holds the newest rows.
	}
	return patterns
}
