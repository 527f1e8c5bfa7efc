package assemble

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"

	"weir/internal/plan"
)

// versionFunc returns the hook roleconfig.Role.Version, which hashes everything that determines a role's outputs. A role
// with that hook journals its outputs to avoid repeating expensive calls, and the hash identifies the code that produced
// them. The result is nil for roles whose calls are never expensive: all but programs, endpoints and Go functions.
func versionFunc(p *plan.Plan, name string) func() [16]byte {
	kind := p.Kind(name)
	isGoFunc := kind == plan.KindStep && p.Traits(name).Step.Func != ""
	if kind != plan.KindProgram && kind != plan.KindEndpoint && !isGoFunc {
		return nil
	}
	return func() [16]byte {
		r, sum := p.File().Roles[name], sha256.New()
		if r.NonIdempotent() { // Not even an edit of the role may repeat a call.
			return [16]byte(sum.Sum(nil))
		}
		document, _ := json.Marshal(r.Document) // cannot fail for these settings
		// Hash the role's fingerprint, its settings for JSON documents, and r.OK, the exit codes that count as success.
		fmt.Fprintln(sum, p.File().RoleFingerprint(name).Digest, string(document), r.OK)
		if r.Accept != "" { // A journal holds outputs after their merge, which the filter cannot check again.
			fmt.Fprintf(sum, "accept %q\n", r.Accept)
		}
		if r.InputPath || r.OutputFiles {
			fmt.Fprintln(sum, "files", r.InputPath, r.OutputFiles)
		}
		if isGoFunc {
			fmt.Fprintln(sum, p.Traits(name).Step.Func, executableVersion())
		}
		return [16]byte(sum.Sum(nil))
	}
}

// executableVersion returns a string that changes when the running executable is rebuilt.
func executableVersion() string {
	path, _ := os.Executable() // On error, Stat fails below.
	info, err := os.Stat(path)
	if err != nil {
		return ""
	}
	return fmt.Sprint(info.Size(), info.ModTime().UnixNano())
}
