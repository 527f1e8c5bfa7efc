package pipefile

// The files that a role needs in its working directory. Unlike the rest of the package, this looks at the file's directory.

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

// readFiles reads the key files.
func readFiles(d *configkey.Decoder, n configkey.Node, _ string) ([]string, error) {
	return configkey.DecodeList(d, configkey.AsList(n), "files", "[model.bin, 'lib/**']", func(v configkey.Node) (string, error) {
		pattern, err := d.Text(v, "a name of files")
		switch {
		case err != nil:
			return "", err
		case strings.Contains(pattern, "${"):
			return "", d.Errorf(v, "files takes no variable: write the name as it is in the directory of the pipeline file")
		case !filepath.IsLocal(pattern) || slices.Contains(strings.Split(pattern, "/"), ".."):
			return "", d.Errorf(v, "files has %s, which is not within the directory of the pipeline file: write a relative name without ..", configkey.Truncate(pattern))
		}
		if err := glob.Validate(pattern); err != nil {
			return "", d.Errorf(v, "files: %v", err)
		}
		return pattern, nil
	})
}

// RequiredFiles returns the patterns, relative to Dir, of the files that the program of a role needs: those of the key files, and each file that
// its command or env names by a relative path. What a tap reads or a sink writes is never among them. A lookup needs its table.
func (f *File) RequiredFiles(role string) (patterns []string) {
	r := f.Roles[role]
	if !r.program() {
		return f.tableFiles(r)
	}
	for _, pattern := range configkey.SortedUnique(slices.Concat(f.Files, r.Files, f.named(role))) {
		names := f.matches(pattern)
		if !slices.ContainsFunc(names, f.isData) {
			patterns = append(patterns, pattern)
			continue
		}
		for _, name := range slices.DeleteFunc(names, f.isData) {
			patterns = append(patterns, glob.Quote(name))
		}
	}
	return configkey.SortedUnique(patterns)
}

var (
	// redirected matches the file that a command writes by > or tee.
	redirected = regexp.MustCompile(`(>\|?|\btee( +-\S+)*\s)\s*("[^"]*"|'[^']*'|[^\s;|&()<>]+)`)
	// nameLike matches what may be the name of a file within a command, a flag such as --from=a.txt, or a script for awk or Python.
	nameLike = regexp.MustCompile("[^\\s;|&()<>=,:'\"`]+")
	// quoted matches the same where the name has blanks.
	quoted = regexp.MustCompile(`"[^"]*"|'[^']*'`)
)

// named returns the patterns of the files that a role's command names. It knows no program's flags, so it takes each word that names a file.
func (f *File) named(role string) (patterns []string) {
	r := f.Roles[role]
	if program := f.relativeProgram(role); program != "" {
		patterns = append(patterns, glob.Quote(program)) // also if it is missing, which is then refused
	}
	text := strings.Join(append(slices.Clone(r.Exec), r.Sh), " ")
	written := redirected.FindAllStringSubmatch(text, -1)
	text = strings.NewReplacer("$PWD/", "./", "${PWD}/", "./", "$(pwd)/", "./").Replace(text)
	words := slices.Concat(r.Exec, nameLike.FindAllString(text, -1))
	for _, word := range quoted.FindAllString(text, -1) {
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
		if filepath.IsAbs(word) || slices.ContainsFunc(written, func(m []string) bool { return strings.Trim(m[3], `"'`) == word }) {
			continue
		}
		if info, err := os.Stat(filepath.Join(f.Dir, word)); err == nil && info.Mode().IsRegular() {
			patterns = append(patterns, glob.Quote(filepath.Clean(word)))
		} else if f.isPattern(r, word) {
			patterns = append(patterns, filepath.Clean(word))
		}
	}
	return patterns
}

// isPattern reports whether a shell would expand a word, as tables/*.txt. A word without a directory may well be a regular expression.
func (f *File) isPattern(r Role, word string) bool {
	dir, _, found := strings.Cut(filepath.Clean(word), "/")
	_, literal := glob.LiteralPrefix(dir)
	return r.Sh != "" && found && literal && dir != ".." && strings.Contains(word, "*") && glob.Validate(word) == nil && len(f.matches(word)) > 0
}

// relativeProgram returns the program of exec, if the file names it by a relative path.
func (f *File) relativeProgram(role string) string {
	r := f.Roles[role]
	if len(r.Exec) == 0 {
		return ""
	}
	program := r.Exec[0]
	if s, parsed := f.sections[role]; parsed { // Exec has it joined to Dir
		d := &configkey.Decoder{Lookup: func(name string) (string, bool) { return variable(f.set, name) }}
		if argv := configkey.ValueOf(s.node, "exec"); argv != nil {
			program, _ = d.Expand(argv, argv.Content[0].Value) // It was read before.
		}
		if len(d.Unset) > 0 {
			return ""
		}
	}
	if filepath.IsAbs(program) || !strings.Contains(program, "/") {
		return ""
	}
	return filepath.Clean(program)
}

// matches returns the files that a pattern stands for, relative to Dir. A directory stands for all files below it.
func (f *File) matches(pattern string) (names []string) {
	dir, _ := filepath.Abs(f.Dir) // without a working directory nothing matches
	for _, word := range ExpandBraces([]string{glob.Quote(dir) + "/" + pattern}) {
		for _, path := range glob.FindIn("", word) {
			_ = filepath.WalkDir(path, func(path string, entry fs.DirEntry, err error) error { // who reads the files says what is wrong
				if name, relErr := filepath.Rel(dir, path); err == nil && relErr == nil && !entry.IsDir() {
					names = append(names, name)
				}
				return nil
			})
		}
	}
	return configkey.SortedUnique(names)
}

// isData reports whether a tap reads a file, or a sink writes it.
func (f *File) isData(name string) bool {
	path := filepath.Join(f.Dir, name)
	matches := func(word string) bool { return glob.Match(word, path) }
	for _, r := range f.Roles {
		switch t, s := r.tap(), r.sink(); {
		case t.File == path, slices.ContainsFunc(ExpandBraces(t.Globs), matches),
			s.File != "" && matches(anyFor(s.File)),
			s.Database != "" && matches(anyFor(s.Database)+"*"), // with its journal
			s.Directory != "" && s.Directory != f.Dir && matches(anyFor(s.Directory)+"/**"):
			return true
		}
	}
	return false
}

// placeholder matches what a sink fills in, such as {node}.
var placeholder = regexp.MustCompile(`\{\w+\}`)

// anyFor returns the pattern of the paths that a sink may make of a path with placeholders.
func anyFor(path string) string {
	parts := placeholder.Split(path, -1)
	for i, part := range parts {
		parts[i] = glob.Quote(part)
	}
	return strings.Join(parts, "*")
}

// ExpandBraces returns the patterns with their braces expanded.
func ExpandBraces(patterns []string) (all []string) {
	for _, pattern := range patterns {
		some, _ := glob.ExpandBraces(pattern) // a wrong pattern is refused before
		all = append(all, some...)
	}
	return all
}

// tableFiles returns the patterns of the files that are shipped with a step's table. An absolute path names a file that each node has.
func (f *File) tableFiles(r Role) []string {
	table := r.step().Table
	if table == nil || table.Path == "" || filepath.IsAbs(table.Path) {
		return nil
	}
	patterns := []string{glob.Quote(table.Path)}
	if log := glob.Quote(table.Path + "-wal"); table.Database && len(f.matches(log)) > 0 {
		patterns = append(patterns, log) // It has the newest rows.
	}
	return patterns
}
