package pipefile

// This file parses the keys of the roles that wait for related records before they process one. A merge waits for the
// results of a record on several branches. An ordered role processes records in the order in which the tap read them,
// so a record that arrives early waits for its predecessors.

import (
	"time"

	"weir/internal/configkey"
	"weir/topology"
)

// maxMergeTimeout is the largest allowed value of a merge's key "timeout". While a merge waits for a branch, the tap's
// record stays unacked.
const maxMergeTimeout = 24 * time.Hour

// Merge configures how the results that several branches produced from one record are combined into one record.
type Merge struct {
	As       string        // the form of the result: "object", "array" or "text"; or "parts", if the role's program combines them
	Conflict bool          `json:",omitempty"` // "conflict: fail": it is an error if two branches give one field of an object different values
	Sep      string        `json:",omitempty"` // the separator between the parts, if As is "text"
	Any      bool          `json:",omitempty"` // "wait: any": emit a result even if a branch produced nothing
	Timeout  time.Duration `json:",omitempty"` // how long to wait for the remaining branches; 0 means no limit
}

// mergeAsParts is the value of Merge.As for a role whose program combines the parts.
const mergeAsParts = "parts"

// mergeAndOrderKeys declares the keys of a merge and of an ordered role. ChangesResults and TuningOnly say whether an
// edit of a key affects the role's output.
func (r *Role) mergeAndOrderKeys() configkey.Set {
	m := &Merge{Sep: "\n"}
	resultForms := configkey.OneOf("object", "array", "text", mergeAsParts)
	// Unlike other text, a separator may be empty or blank.
	separatorType := configkey.NewType(configkey.TextSchema, func(d *configkey.Decoder, n configkey.Node, key string) (string, error) {
		if text, ok := configkey.Scalar(n); ok {
			return text, nil
		}
		return d.Text(n, key) // n is no scalar, so Text returns the usual error for that.
	})
	return configkey.Set{
		// EnumBool(trueWord, allowedWords...) stores a word as a bool.
		"order": configkey.EnumBool("source", "source", "any").Bind(&r.Order, configkey.ChangesResults,
			"With source, the role gets records in the order in which the tap read them (default: any, but see mode: whole).").Unlogged(),
		"merge": resultForms.Bind(&m.As, configkey.ChangesResults,
			"How the parts of a record from several branches are combined.").OnPresent(func() { r.Merge = m }),
		"conflict": configkey.EnumBool("fail", "last", "fail").Bind(&m.Conflict, configkey.ChangesResults,
			"What a merge does when two branches change one field (default: last)."),
		"wait": configkey.EnumBool("any", "all", "any").Bind(&m.Any, configkey.ChangesResults,
			"Whether a merge needs a part from every branch (default: all)."),
		"sep": separatorType.Bind(&m.Sep, configkey.ChangesResults, "The text between the parts of merge: text (default: a newline)."),
		"timeout": configkey.Duration(maxMergeTimeout).Bind(&m.Timeout, configkey.TuningOnly,
			"How long a merge waits for a branch after the first one, as in 30s."),
	}
}

// checkMergeAndOrderKeys verifies that the merge and order keys of a role are consistent with its other keys. subject
// names the role in errors, and keyNodes has the YAML node of each key that is present.
func checkMergeAndOrderKeys(d *configkey.Decoder, subject string, r Role, keyNodes map[string]configkey.Node) error {
	switch n := keyNodes["timeout"]; {
	case n == nil || r.Merge != nil:
	case r.HTTP != nil:
		return d.Errorf(n, "%s has timeout, which belongs inside http, as in {http: {url: URL, timeout: 2m}}", subject)
	case r.runsProgram():
		return d.Errorf(n, "%s has timeout, which is valid only with merge: a program has a deadline, as in deadline: 2m", subject)
	}
	for _, key := range []string{"conflict", "wait", "sep", "timeout"} {
		if n := keyNodes[key]; n != nil && r.Merge == nil {
			return d.Errorf(n, "%s has %s, which is valid only with merge", subject, key)
		}
	}
	switch m := r.Merge; {
	case m == nil:
	case r.Order && r.runsProgram():
		return d.Errorf(keyNodes["order"], "%s has merge and order: move order to a downstream role", subject)
	case m.As == mergeAsParts && r.Mode != topology.KindFrame:
		return d.Errorf(keyNodes["merge"], "%s has merge: parts, which is valid only with a program of mode: frame", subject)
	case m.As != mergeAsParts && r.runsProgram():
		return d.Errorf(keyNodes["merge"], "%s has merge: %s and a program: merge in one role, and run the program in the next", subject, m.As)
	case keyNodes["conflict"] != nil && m.As != "object":
		return d.Errorf(keyNodes["conflict"], "%s has conflict, which is valid only with merge: object", subject)
	case keyNodes["sep"] != nil && m.As != "text":
		return d.Errorf(keyNodes["sep"], "%s has sep, which is valid only with merge: text", subject)
	}
	return nil
}
