package project

// This file finds the files that a requirements.txt depends on.

import (
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
)

// maxRequirementFiles bounds the search for included files.
const maxRequirementFiles = 1000

var (
	requirementCommentPattern = regexp.MustCompile(`(?m)(^|\s)#.*$`)
	// includePattern matches a line with -r or -c. Group 1 is the file's name, which may be in quotes.
	includePattern = regexp.MustCompile(`^(?:-[rc]\s*|--(?:requirement|constraint)(?:=|\s+))("[^"]*"|'[^']*'|\S+)`)
	// localPackagePattern matches a line that installs a path. Group 1 is the path.
	localPackagePattern = regexp.MustCompile(`^(?:-e\s*|--editable(?:=|\s+))?(?:[\w.-]+\s*@\s*)?(?:file:)?([^\s\[;#]+)`)
)

// requirementFiles returns requirements.txt, the files that it includes, and the wheels and the metadata of the local
// packages that they install. Some of the names may not exist.
func (r *recipeReader) requirementFiles() []string {
	lists, packageFiles := []string{"requirements.txt"}, []string(nil)
	for i := 0; i < min(len(lists), maxRequirementFiles); i++ {
		included, packages := parseRequirements(lists[i], string(r.read(lists[i])))
		for _, name := range included {
			if !slices.Contains(lists, name) {
				lists = append(lists, name)
			}
		}
		for _, name := range packages {
			if info, err := fs.Stat(r.files, name); err == nil && info.IsDir() {
				packageFiles = append(packageFiles, path.Join(name, "pyproject.toml"), path.Join(name, "setup.py"), path.Join(name, "setup.cfg"))
			} else if err == nil && info.Size() <= maxLockFileBytes {
				packageFiles = append(packageFiles, name)
			}
		}
	}
	return append(lists, packageFiles...)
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
	return strings.HasPrefix(word, ".") || strings.Contains(word, "/") || strings.HasSuffix(word, ".whl") || strings.HasSuffix(word, ".tar.gz")
}
