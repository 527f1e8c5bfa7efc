package seqpath

// AckGroup is a set of outputs of one input that a downstream role acks together. Protected by Outlet.mu.
type AckGroup struct {
	Acked  bool // at least one of the outputs is acked
	IsFork bool // the outputs are the copies of a fork, which a merge acks together
	// outer is set if the group is a fork of one output, and the input has further outputs. outer is then the AckGroup of all
	// those outputs, which an assembling role after the merge acks together.
	outer   *AckGroup
	outputs *SiblingSet // all outputs of the input; set only in the outermost group, and may be nil there too
}

// MarkAcked records that one output of the group is acked. g may be nil.
func (g *AckGroup) MarkAcked() {
	for ; g != nil; g = g.outer {
		g.Acked = true
	}
}

// HasAckedOutput reports whether an output of the group, or of its outer group, is acked. g may be nil.
func (g *AckGroup) HasAckedOutput() bool { return g != nil && (g.Acked || g.outer.HasAckedOutput()) }

// SiblingsIfAnyAcked returns the set of all outputs of the group's input, if they go to several edge groups and those of
// at least one edge group are acked. Otherwise it returns nil. g may be nil.
func (g *AckGroup) SiblingsIfAnyAcked() *SiblingSet {
	if g != nil && g.outer != nil {
		g = g.outer
	}
	// ParentPath, the sequence path of the input, is set only if there are several edge groups.
	if g != nil && g.outputs != nil && g.outputs.ParentPath != nil {
		for _, group := range g.outputs.AckGroups {
			if group.Acked {
				return g.outputs
			}
		}
	}
	return nil
}
