package pipefile

import (
	"weir/internal/configkey"
	"weir/topology"
)

// usesFileKey reports whether the role has the given key as `input: path` or `output: files`. Such a key is shipped as text,
// so that a release without it rejects the role.
func (r Role) usesFileKey(key string) bool {
	return key == "input" && r.InputPath || key == "output" && r.OutputFiles
}

// checkFileKeys verifies that a role with `input: path` or `output: files` starts a program or calls a function for
// each record, and needs neither its input nor its output in memory.
func checkFileKeys(d *configkey.Decoder, subject string, r Role, keyNodes map[string]configkey.Node) error {
	key, setting := "input", "input: path"
	if r.OutputFiles {
		key, setting = "output", "output: files"
	}
	conflict, runsOncePerRecord := "", r.runsProgram() && (r.Mode == "" || r.Mode == topology.KindEach)
	switch {
	case !r.usesFileKey(key):
		return nil
	case r.Function == nil && !runsOncePerRecord:
		return d.Errorf(keyNodes[key], "%s has %s, which needs exec or sh in mode: each, or a function", subject, setting)
	case r.Function != nil && r.Batch != nil:
		conflict = "batch"
	case r.Remember != nil:
		conflict = "remember"
	case r.Merge != nil:
		conflict = "merge"
	case r.Document != nil && r.Document.Merge:
		conflict = "output: merge"
	case r.Document != nil:
		conflict = "requires"
	case r.Body != "":
		conflict = "body"
	case r.OutputFiles && r.Accept != "":
		conflict = "accept"
	default:
		return nil
	}
	return d.Errorf(keyNodes[key], "%s has %s, which cannot be combined with %s: remove one of them", subject, setting, conflict)
}
