package pipefile

import (
	"cmp"

	"weir/internal/configkey"
	"weir/internal/worker/function"
	"weir/internal/worker/workerconfig"
	"weir/topology"
)

// inputType parses the key input to Role.InputPath. What only a function can take goes into Role.Function.
func (r *Role) inputType() configkey.Type[bool] {
	words := []string{"stdin", "path", "python", "json", "numpy", "arrow", "pandas", "polars"}
	return configkey.NewType(configkey.Schema{"enum": words}, func(d *configkey.Decoder, n configkey.Node, key string) (bool, error) {
		word, err := d.Enum(n, key, words)
		if err != nil || word == "stdin" || word == "path" {
			return word == "path", err
		}
		switch r.Function = cmp.Or(r.Function, new(workerconfig.Function)); word {
		case "python":
			r.Function.TakesValues = true
		case "json":
			r.Function.TakesJSON = true
		default:
			r.Function.Input = word
		}
		return false, nil
	})
}

// takesFrames reports whether the key input names a library.
func (r Role) takesFrames() bool { return r.Function != nil && r.Function.Input != "" }

// TakesBatchFrames reports whether the role's function gets each batch of lines in the form of a library.
func (r Role) TakesBatchFrames() bool { return r.takesFrames() && r.Batch != nil }

// TakesValues reports whether the rows of Parquet become Python's own values: with `input: python`, or on their way into a frame.
func (r Role) TakesValues() bool {
	return r.Function != nil && r.Function.TakesValues || r.TakesBatchFrames()
}

// usesFileKey reports whether the role has the given key as an input other than stdin or json, or as `output: files`. Such a
// key is shipped as text, so that a release without it rejects the role.
func (r Role) usesFileKey(key string) bool {
	return key == "input" && (r.InputPath || r.takesFrames() || r.TakesValues()) || key == "output" && r.OutputFiles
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
	case r.takesFrames() && (keyNodes["function"] == nil || function.IsJavaScript(r.Exec[0])):
		return d.Errorf(keyNodes["input"], "%s has input: %s, which needs a Python function", subject, r.Function.Input)
	case r.TakesValues() && (keyNodes["function"] == nil || function.IsJavaScript(r.Exec[0])):
		return d.Errorf(keyNodes["input"], "%s has input: python, which needs a Python function", subject)
	case r.Function != nil && r.Function.TakesJSON && keyNodes["function"] == nil:
		return d.Errorf(keyNodes["input"], "%s has input: json, which needs a function", subject)
	case !r.InputPath && !r.OutputFiles:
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
