package project

// This file finds the files that a requirements.txt depends on.

import (
	"bytes"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/htmlindex"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/encoding/unicode/utf32"
)

const requirementsFile = "requirements.txt"

// maxRequirementFiles bounds the search for included files.
const maxRequirementFiles = 1000

var (
	requirementCommentPattern = regexp.MustCompile(`(?m)(^|\s)#.*$`)
	// includePattern matches a line with -r or -c. Group 1 is the file's name, which may be in quotes.
	includePattern = regexp.MustCompile(`^(?:-[rc]\s*|--(?:requirement|constraint)(?:=|\s+))("[^"]*"|'[^']*'|\S+)`)
	// localPackagePattern matches a line that installs a path. Group 1 is the path.
	localPackagePattern = regexp.MustCompile(`^(?:-e\s*|--editable(?:=|\s+))?(?:[\w.-]+\s*@\s*)?(?:file:)?([^\s\[;#]+)`)
	// findLinksPattern matches a line that names a folder of packages. Group 1 is its path.
	findLinksPattern = regexp.MustCompile(`(?m)^\s*(?:-f\s*|--find-links(?:=|\s+))(?:file:)?("[^"]*"|'[^']*'|\S+)`)
	// codingPattern matches the declaration of an encoding in the first two lines (PEP 263). Group 1 is its name.
	codingPattern = regexp.MustCompile(`^(?:.*\n)??#.*?coding[:=]\s*([-\w.]+)`)
)

// byteOrderMarks has those that pip knows, except for UTF-8. The mark of UTF-32LE starts with that of UTF-16LE.
var byteOrderMarks = []struct {
	mark     string
	encoding encoding.Encoding
}{
	{"\xff\xfe\x00\x00", utf32.UTF32(utf32.LittleEndian, utf32.IgnoreBOM)},
	{"\x00\x00\xfe\xff", utf32.UTF32(utf32.BigEndian, utf32.IgnoreBOM)},
	{"\xff\xfe", unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM)},
	{"\xfe\xff", unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM)},
}

// decodeRequirements converts a requirements file to UTF-8, as pip does.
func decodeRequirements(text []byte) string {
	found := encoding.Nop
	if match := codingPattern.FindSubmatch(text); match != nil {
		name := string(match[1])
		// Python also accepts spellings such as latin-1 and euc_jp.
		for _, spelling := range []string{name, strings.ReplaceAll(name, "_", "-"), strings.NewReplacer("-", "", "_", "").Replace(name)} {
			if declared, err := htmlindex.Get(spelling); err == nil {
				found = declared
			}
		}
	}
	for _, bom := range byteOrderMarks {
		if bytes.HasPrefix(text, []byte(bom.mark)) {
			found = bom.encoding
			break
		}
	}
	decoded, _ := found.NewDecoder().Bytes(text) // These decoders replace what is invalid.
	return string(decoded)
}

// addRequirements adds all that pip reads for requirements.txt. What only a decoded file names is a further input.
func (r *recipeReader) addRequirements(step *Step) {
	r.addLockFiles(step, slices.Concat(r.requirementFiles(func(text []byte) string { return string(text) }))...)
	lists, packageFiles := r.requirementFiles(decodeRequirements)
	r.addFurtherLockFiles(step, slices.DeleteFunc(slices.Concat(lists, packageFiles), func(name string) bool { return step.LockFiles[name] != "" })...)
	for _, list := range lists {
		for _, match := range findLinksPattern.FindAllStringSubmatch(decodeRequirements(r.read(list)), -1) {
			folder := strings.Trim(match[1], `"'`)
			r.addArchivesIn(step, path.Join(path.Dir(list), folder)) // pip tries both.
			r.addArchivesIn(step, path.Clean(folder))
		}
	}
}

// addArchivesIn adds the packed packages in a folder, if the project has it.
func (r *recipeReader) addArchivesIn(step *Step, folder string) {
	entries, _ := fs.ReadDir(r.files, folder) // The folder may be a URL.
	for _, entry := range entries {
		if isArchive(entry.Name()) {
			r.addArchive(step, path.Join(folder, entry.Name()))
		}
	}
}

// requirementFiles returns requirements.txt with the files that it includes, and the wheels and the metadata of the local
// packages that they install. Some of the names may not exist.
func (r *recipeReader) requirementFiles(decode func([]byte) string) (lists, packageFiles []string) {
	lists = []string{requirementsFile}
	for i := 0; i < min(len(lists), maxRequirementFiles); i++ {
		included, packages := parseRequirements(lists[i], decode(r.read(lists[i])))
		for _, name := range included {
			if !slices.Contains(lists, name) {
				lists = append(lists, name)
			}
		}
		for _, name := range packages {
			if info, err := fs.Stat(r.files, name); err == nil && info.IsDir() {
				packageFiles = append(packageFiles, pythonManifests(name)...)
			} else if err == nil && info.Size() <= maxLockFileBytes {
				packageFiles = append(packageFiles, name)
			}
		}
	}
	return lists, packageFiles
}

// parseRequirements returns the names that the file called name includes, and the paths that it installs. It omits URLs, and
// what lies outside the project. As in pip, an include is relative to the file, and a package to the project.
func parseRequirements(name, text string) (included, packages []string) {
	text = strings.NewReplacer("\ufeff", "", "\\\r\n", "", "\\\n", "").Replace(text)
	add := func(names []string, dir, word string) []string {
		if joined := path.Join(dir, word); fs.ValidPath(joined) && !path.IsAbs(word) && !strings.Contains(word, "://") {
			return append(names, joined)
		}
		return names
	}
	for line := range strings.Lines(requirementCommentPattern.ReplaceAllString(text, "$1")) {
		line = strings.TrimSpace(line)
		if match := includePattern.FindStringSubmatch(line); match != nil {
			included = add(included, path.Dir(name), strings.Trim(match[1], `"'`))
		} else if match := localPackagePattern.FindStringSubmatch(line); match != nil && isPackagePath(match[1]) {
			packages = add(packages, ".", match[1])
		}
	}
	return included, packages
}

// isPackagePath reports whether pip takes a requirement for a path, and not for the name of a package.
func isPackagePath(word string) bool {
	return strings.HasPrefix(word, ".") || strings.Contains(word, "/") || isArchive(word)
}

func isArchive(name string) bool {
	return strings.HasSuffix(name, ".whl") || strings.HasSuffix(name, ".tar.gz")
}
