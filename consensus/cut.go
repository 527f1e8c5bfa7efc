package consensus

import (
	"fmt"
	"slices"

	"weir/topology"
)

// Pure: when a tap or a whole role may cut its input in another way. The graph decides between lines and blocks unless the file does. So
// a change of the graph may change the cut, though nobody asked for that.

// MayCut returns an error if a node must not run a role whose input it cuts in this way; "" is any way.
func (p Pipeline) MayCut(r topology.Role, records string) error {
	if recut(r.Records, records) && (p.midway(r.Name) || p.Gathered(r.Name)) {
		return fmt.Errorf("it has records: %s here, and records: %s in the cluster: write records: %[2]s in its file", records, r.Records)
	}
	return nil
}

// checkCuts returns an error if a role that stays must not cut its input as p says. live says that nodes serve the pipeline.
func checkCuts(old Pipeline, p topology.Pipeline, live bool) error {
	for _, r := range p.Roles {
		switch was, _ := old.Role(r.Name); {
		case !recut(was.Records, r.Records):
		case old.midway(r.Name):
			return fmt.Errorf("pipeline %s: role %s would have records: %s instead of %s, and begin its input again: "+
				"write records: %[4]s there, or begin anew with weir remove %[1]s", p.Name, r.Name, r.Records, was.Records)
		case live && p.Gathered(r.Name):
			return fmt.Errorf("pipeline %s: role %s cannot have records: %s instead of %s before a merge or an order while it runs: "+
				"write records: %[4]s there, or %[5]s", p.Name, r.Name, r.Records, was.Records, remedy)
		}
	}
	return nil
}

// recut reports whether two cuts are known, and differ.
func recut(a, b string) bool { return a != "" && b != "" && a != b }

// midway reports whether a role has begun a partition and not finished it. A position there holds for one cut only.
func (p Pipeline) midway(role string) bool {
	return p.Failed == nil && slices.ContainsFunc(p.Claims, func(c Claim) bool { return c.Role == role && !c.Done })
}
