package pipefile

// Roles that merge, and roles that keep an order. Pure.

import (
	"time"

	"weir/internal/configkey"
	"weir/topology"
)

// waitMax is the longest timeout of a merge: the tap waits as long.
const waitMax = 24 * time.Hour

// Merge says how what became of a record on several branches is put together.
type Merge struct {
	As       string        // object, array or text; parts: the program of the role does it
	Conflict bool          `json:",omitempty"` // of object: two values of one member are an error
	Sep      string        `json:",omitempty"` // of text
	Any      bool          `json:",omitempty"` // also where a branch gave nothing
	Timeout  time.Duration `json:",omitempty"` // of what a branch has not answered; 0 = none
}

// mergeParts is the Merge.As of a program.
const mergeParts = "parts"

// gatherKeys declares the keys of a role that merges or keeps an order.
func (r *Role) gatherKeys() keys.Set {
	m := &Merge{Sep: "\n"}
	forms := keys.OneOf("object", "array", "text", mergeParts)
	anyText := keys.NewType(keys.TextSchema, func(d *keys.Decoder, n keys.Node, key string) (string, error) {
		if text, ok := keys.Scalar(n); ok {
			return text, nil
		}
		return d.Text(n, key) // It says what is wrong.
	})
	return keys.Set{
		"order":    keys.EnumBool("source", "source").Bind(&r.Order, keys.ChangesResults, "The role gets records in the order in which the tap read them."),
		"merge":    forms.Bind(&m.As, keys.ChangesResults, "How the parts of a record from several branches become one.").OnPresent(func() { r.Merge = m }),
		"conflict": keys.EnumBool("fail", "last", "fail").Bind(&m.Conflict, keys.ChangesResults, "What a merge does where two branches change one field (default: last)."),
		"wait":     keys.EnumBool("any", "all", "any").Bind(&m.Any, keys.ChangesResults, "Whether a merge needs a part from every branch (default: all)."),
		"sep":      anyText.Bind(&m.Sep, keys.ChangesResults, "The text between the parts of merge: text (default: a newline)."),
		"timeout":  keys.Duration(waitMax).Bind(&m.Timeout, keys.TuningOnly, "How long a merge waits for a branch after the first one, as in 30s."),
	}
}

// fitsGather checks the keys of roles that merge or keep an order.
func fitsGather(d *keys.Decoder, what string, r Role, seen map[string]keys.Node) error {
	switch n := seen["timeout"]; {
	case n == nil || r.Merge != nil:
	case r.HTTP != nil:
		return d.Errorf(n, "%s has timeout, which goes within http, as in {http: {url: URL, timeout: 2m}}", what)
	case r.program():
		return d.Errorf(n, "%s has timeout, which goes with merge: a program has a deadline, as in deadline: 2m", what)
	}
	for _, key := range []string{"conflict", "wait", "sep", "timeout"} {
		if n := seen[key]; n != nil && r.Merge == nil {
			return d.Errorf(n, "%s has %s, which goes with merge", what, key)
		}
	}
	switch m := r.Merge; {
	case m == nil:
	case r.Order && r.program():
		return d.Errorf(seen["order"], "%s has merge and order: let a role behind it keep the order", what)
	case m.As == mergeParts && r.Mode != topology.KindFrame:
		return d.Errorf(seen["merge"], "%s has merge: parts, which goes with a program of mode: frame", what)
	case m.As != mergeParts && r.program():
		return d.Errorf(seen["merge"], "%s has merge: %s and a program: let a role merge, and lead to one with the program", what, m.As)
	case seen["conflict"] != nil && m.As != "object":
		return d.Errorf(seen["conflict"], "%s has conflict, which goes with merge: object", what)
	case seen["sep"] != nil && m.As != "text":
		return d.Errorf(seen["sep"], "%s has sep, which goes with merge: text", what)
	}
	return nil
}
