package pipefile

// This file finds the variables that a program reads according to its text, and their values in a file such as .env.

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"weir/internal/base/shellcmd"
	"weir/internal/pipefile/roleversion"
	"weir/internal/responsecache/readlist"
)

// maxParsedScriptBytes is the size of the largest shell script whose variables count.
const maxParsedScriptBytes = 1 << 20

var (
	dotEnvPattern      = regexp.MustCompile(`(^|/)\.env(\.[^/]*)?$`)
	shellScriptPattern = regexp.MustCompile(`\.(ba)?sh$`)
)

// dotEnvValues returns a function that gives what counts of a variable in the file at path. If weir cannot parse the file, the
// role's loader may, so all of it counts.
func (f *File) dotEnvValues(path string) func(name string) string {
	values, err := newVariableSources(f.Dir, nil).readDotEnv(path)
	if err != nil {
		digest, _ := f.hashFiles([]string{path})
		return func(string) string { return digest }
	}
	return func(name string) string {
		value, isSet := values[name]
		return readlist.VariableValue(value, isSet)
	}
}

// NamedVariables returns a notice for each variable that a role's shell command or shell script names. Nothing shows what a program
// takes from a file such as .env that its command names, so all variables of that file count.
func (f *File) NamedVariables(role string) (notices []readlist.Notice) {
	r := f.Roles[role]
	names := shellcmd.Variables(r.Exec, r.Sh)
	for _, file := range f.commandFiles(role).Names(roleversion.Script|roleversion.Argument, 0) {
		switch path := resolvePath(f.Dir, file); {
		case dotEnvPattern.MatchString(file):
			values, _ := newVariableSources(f.Dir, nil).readDotEnv(path) // The names in an invalid file are unknown.
			names = slices.AppendSeq(names, maps.Keys(values))
			notices = append(notices, readlist.Notice{Kind: readlist.DotEnv, Name: filepath.Join(realPath(filepath.Dir(path)), filepath.Base(path))})
		case shellScriptPattern.MatchString(file) && f.statFile(file).size <= maxParsedScriptBytes:
			text, _ := os.ReadFile(path) // The shell reports the error.
			names = append(names, shellcmd.Variables(nil, string(text))...)
		}
	}
	for _, name := range names {
		notices = append(notices, readlist.Notice{Kind: readlist.Variable, Name: name})
	}
	return notices
}
