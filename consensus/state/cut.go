package state

import (
	"slices"

	"weir/topology"
)

// How the taps and whole roles of a new version cut their inputs. The graph decides between lines and blocks unless the file does. So
// a change of the graph may ask for another cut. But a role that runs goes on with the cut that it has, and a position holds for one cut only.

// keepCuts returns the roles of p, each with the cut that it has in old where it cannot change now. It returns an error if p needs the
// change. live says that nodes serve the pipeline, and goesOn that it keeps its claims.
func keepCuts(old Pipeline, p topology.Pipeline, live, goesOn bool) ([]topology.Role, error) {
	roles := slices.Clone(p.Roles)
	for i := range roles {
		r := &roles[i]
		was, _ := old.Role(r.Name)
		midway := slices.ContainsFunc(slices.Concat(old.Claims, old.Retired.Claims), func(c Claim) bool { return c.Role == r.Name && !c.Done })
		switch {
		case was.Records == r.Records || was.Records == "" || r.Records == "" || !goesOn || (!live || old.Failed != nil) && !midway:
		case r.AnyRecords && was.Records != "file":
			r.Records = was.Records
		case midway:
			return nil, unsafef("pipeline %s: role %s would have records: %s instead of %s, and begin its input again: "+
				"write records: %[4]s there, or start over with --from-start", p.Name, r.Name, r.Records, was.Records)
		default:
			return nil, unsafef("pipeline %s: role %s cannot have records: %s instead of %s while it runs, since records in flight would get other IDs: "+
				"write records: %[4]s there, or %[5]s", p.Name, r.Name, r.Records, was.Records, remedy)
		}
		r.AnyRecords = false // it makes no new version
	}
	return roles, nil
}
