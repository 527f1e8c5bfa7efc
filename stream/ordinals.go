package stream

// portNumberer is a handler whose outputs get their IDs as if it had emitted them port by port. Their places in an order are still those
// of its calls. It never emits at PortErr.
type portNumberer interface {
	// NumberedPorts returns the ports in the order of their numbers; nil: the outputs are numbered as they come.
	NumberedPorts() []string
}

// ordinalsByPort returns the ordinal of each output of one record; nil: it is the output's index. Pure.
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
