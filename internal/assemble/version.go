package assemble

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"

	"weir/internal/plan"
)

// version returns the Version of a role, or nil if its calls cannot be costly.
func version(p *plan.Plan, name string) func() [16]byte {
	kind := p.Kind(name)
	inGo := kind == plan.KindStep && p.StepTraits(name).Func != ""
	if kind != plan.KindProgram && kind != plan.KindEndpoint && !inGo {
		return nil
	}
	return func() [16]byte {
		r, sum := p.File().Roles[name], sha256.New()
		document, _ := json.Marshal(r.Document) // It can be encoded.
		fmt.Fprintln(sum, p.File().RoleFingerprint(name).Digest, string(document), r.OK)
		if inGo {
			fmt.Fprintln(sum, p.StepTraits(name).Func, thisBuild())
		}
		return [16]byte(sum.Sum(nil))
	}
}

// thisBuild returns a text that changes when the running program is built anew.
func thisBuild() string {
	path, _ := os.Executable() // Then Stat fails.
	info, err := os.Stat(path)
	if err != nil {
		return ""
	}
	return fmt.Sprint(info.Size(), info.ModTime().UnixNano())
}
