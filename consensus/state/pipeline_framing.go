package state

import (
	"slices"

	"weir/internal/failure/reasoncode"
	"weir/topology"
)

// A role's framing (Role.Records) determines whether it splits its input into lines, blocks or files. Unless the
// pipeline file sets it, weir chooses between lines and blocks from the graph, so an edit of the graph can imply a
// different framing. That is not always safe: a running role continues with the framing that it has, and a stored
// position is valid for only one framing.

// preserveFraming returns the roles of next, the new version of the pipeline old, with framings that are safe to use.
//
// If next gives a role a different framing, and the change is not safe, there are two outcomes. A role that works with both
// lines and blocks (Role.FlexibleFraming) keeps the one that it has. For any other role, and for one that has been reading
// its input as entire files, preserveFraming returns an error.
//
// isRunning means that nodes serve the pipeline's roles. resumes means that the new version continues from the stored
// positions.
func preserveFraming(old Pipeline, next topology.Pipeline, isRunning, resumes bool) ([]topology.Role, error) {
	roles := slices.Clone(next.Roles)
	for i := range roles {
		r := &roles[i]
		prev, _ := old.Role(r.Name)
		// A role has partly read its input if it has an unfinished claim. When the input of a partition disappears, its claim
		// moves to old.Retired. Such claims count too, because the input may come back.
		partlyRead := slices.ContainsFunc(slices.Concat(old.Claims, old.Retired.Claims), func(c Claim) bool { return c.Role == r.Name && !c.Done })
		switch {
		// Nothing needs to be done if the framing is unchanged or unset, or if the change is safe. It is safe if the pipeline
		// starts over, or if the pipeline has stopped or failed and the role has no partly read input.
		case prev.Records == r.Records || prev.Records == "" || r.Records == "" || !resumes || (!isRunning || old.Failed != nil) && !partlyRead:
		case r.FlexibleFraming && prev.Records != "file" && prev.Records != "table":
			r.Records = prev.Records
		case partlyRead:
			return nil, reasoncode.Wrap(reasoncode.NeedsFromStart,
				unsafeErrorf("pipeline %s: role %s would have records: %s instead of %s, and read its input again: "+
					"write records: %[4]s there, or start over with --from-start", next.Name, r.Name, r.Records, prev.Records))
		default:
			return nil, unsafeErrorf("pipeline %s: role %s cannot have records: %s instead of %s while it runs, since records in flight would get other IDs: "+
				"write records: %[4]s there, or %[5]s", next.Name, r.Name, r.Records, prev.Records, restartHint)
		}
		// The flag has served its purpose. Clear it, because roles are compared with the stored ones to detect an edit, and a
		// difference in this flag alone must not create a new version of the pipeline.
		r.FlexibleFraming = false
	}
	return roles, nil
}
