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
	digests := make(map[string]string)
	for _, name := range f.ProgramFiles(role) {
		if size := f.statFile(name).size; size == 0 || size > maxDigestedScriptBytes || !IsSourceFile(name) && !slices.Contains(scripts, name) {
			continue
		}
		if digest, ok := f.hashFiles([]string{name}); ok {
			digests[name] = digest
		}
	}
	return digests
}
