package state

import (
	"slices"

	"weir/topology"
)

// A role's framing (Role.Records) determines whether it splits its input into lines, blocks or files. Unless the
// pipeline file sets it, weir chooses between lines and blocks from the graph, so an edit of the graph can imply a
// different framing. That is not always safe: a running role continues with the framing that it has, and a stored
// position is valid for only one framing.

// preserveFraming returns the roles of next, the new version of the pipeline old. Where a role's framing cannot change
// now, the role keeps its old framing if it accepts both lines and blocks (Role.AnyRecords), and otherwise
// preserveFraming returns an error. isRunning means that nodes serve the pipeline's roles. resumes means that the new
// version continues from the stored positions.
func preserveFraming(old Pipeline, next topology.Pipeline, isRunning, resumes bool) ([]topology.Role, error) {
	roles := slices.Clone(next.Roles)
	for i := range roles {
		r := &roles[i]
		prev, _ := old.Role(r.Name)
		// Retired claims, whose input has disappeared, count too, because that input may come back.
		partlyRead := slices.ContainsFunc(slices.Concat(old.Claims, old.Retired.Claims), func(c Claim) bool { return c.Role == r.Name && !c.Done })
		switch {
		// The framing is unchanged, or safe to change: the pipeline starts over, or is neither running nor partly read.
		case prev.Records == r.Records || prev.Records == "" || r.Records == "" || !resumes || (!isRunning || old.Failed != nil) && !partlyRead:
		case r.AnyRecords && prev.Records != "file":
			r.Records = prev.Records
		case partlyRead:
			return nil, unsafeErrorf("pipeline %s: role %s would have records: %s instead of %s, and begin its input again: "+
				"write records: %[4]s there, or start over with --from-start", next.Name, r.Name, r.Records, prev.Records)
		default:
			return nil, unsafeErrorf("pipeline %s: role %s cannot have records: %s instead of %s while it runs, since records in flight would get other IDs: "+
				"write records: %[4]s there, or %[5]s", next.Name, r.Name, r.Records, prev.Records, restartHint)
		}
		r.AnyRecords = false // cleared, so that the flag alone does not create a new version
	}
	return roles, nil
}
