package pipefile

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"weir/internal/base/shellcmd"
)

// maxScriptBytes is the size of the largest program that ScriptDigests reads. Each run waits for the digests.
const maxScriptBytes = 64 << 20

// scriptNamePattern matches source files that a command may name in any position, as in awk -f prices.awk.
var scriptNamePattern = regexp.MustCompile(`\.(sh|bash|py|[cm]?js|ts|rb|pl|php|lua|R|jl|awk|sed|jq|go|jar)$`)

// ScriptDigests returns a digest of each program and script of the user that a role's command names, by file name. It
// omits other files, because the program may write those.
func (f *File) ScriptDigests(role string) map[string]string {
	r := f.Roles[role]
	if !r.runsProgram() {
		return nil
	}
	names := slices.Clone(programAndScript(r.Exec))
	for _, c := range shellcmd.Commands(r.Exec, r.Sh) {
		names = append(names, programAndScript(c.Words)...)
	}
	names = append(names, slices.DeleteFunc(f.fingerprintedFiles(role), func(name string) bool { return !scriptNamePattern.MatchString(name) })...)
	digests := make(map[string]string)
	for _, name := range names {
		name = strings.TrimPrefix(filepath.Clean(name), filepath.Clean(f.Dir)+"/")
		isSystemPath := slices.ContainsFunc(systemDirs, func(dir string) bool { return strings.HasPrefix(name, dir) })
		if size := f.statFile(name).size; isSystemPath || size == 0 || size > maxScriptBytes || digests[name] != "" {
			continue
		}
		if digest, ok := f.hashFiles([]string{name}); ok {
			digests[name] = digest
		}
	}
	return digests
}
