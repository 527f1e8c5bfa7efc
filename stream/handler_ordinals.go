package stream

// portNumberer is implemented by a Handler whose outputs must get their IDs as if it had emitted them port by port.
// This keeps the IDs compatible with releases in which it did. A downstream ordered role still sees the outputs in the
// order of emission. Such a handler never emits at PortErr.
type portNumberer interface {
	// NumberedPorts returns the ports in the order in which their outputs are numbered. If it returns nil, outputs are
	// numbered in the order of emission.
	NumberedPorts() []string
}

// ordinalsByPort returns, for each output of one record, the ordinal that goes into its ID. It returns nil if the
// ordinals are simply the indices.
func ordinalsByPort(h Handler, outs []Out) []int {
	numberer, ok := h.(portNumberer)
	if len(outs) < 2 || !ok {
		return nil
	}
	ports := numberer.NumberedPorts()
	if ports == nil {
		return nil
	}
	ordinals, next := make([]int, len(outs)), 0
	for _, port := range ports {
		for i := range outs {
			if outs[i].Port == port {
				ordinals[i] = next
				next++
			}
		}
	}
	return ordinals
}
