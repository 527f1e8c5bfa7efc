package pipefile

import "slices"

// maxDigestedScriptBytes is the size of the largest program that ScriptDigests reads. Each run waits for the digests.
const maxDigestedScriptBytes = 64 << 20

// ScriptDigests returns a digest of each of the user's programs and source files among ProgramFiles, by name. It omits
// data files, because the program may write those.
func (f *File) ScriptDigests(role string) map[string]string {
	if r := f.Roles[role]; !r.runsProgram() {
		return nil
	}
	scripts, _ := f.commandPaths(role)
	return f.digestScripts(f.ProgramFiles(role), scripts)
}

// RunScriptDigests is ScriptDigests for a run. Of a package that the role names, it has the data instead of the source.
func (f *File) RunScriptDigests(role string) map[string]string {
	if !f.Roles[role].namesModule() {
		return f.ScriptDigests(role)
	}
	return f.digestScripts(f.withoutPackageSource(role, f.ProgramFiles(role)), f.moduleFiles(role))
}

// digestScripts hashes those of names that are source files, or among included.
func (f *File) digestScripts(names, included []string) map[string]string {
	digests := make(map[string]string)
	for _, name := range names {
		if size := f.statFile(name).size; size == 0 || size > maxDigestedScriptBytes || !IsSourceFile(name) && !slices.Contains(included, name) {
			continue
		}
		if digest, ok := f.hashFiles([]string{name}); ok {
			digests[name] = digest
		}
	}
	return digests
}
