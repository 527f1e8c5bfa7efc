package handlercall

import "weir/stream"

// An output's ID includes an ordinal: its number among the outputs of its input record. Normally, outputs are numbered
// in the order of emission.
//
// portNumberer is implemented by a Handler whose outputs must instead be numbered port by port: first all outputs at
// one port, then all at the next. Earlier releases of the handler emitted its outputs grouped like that, and their IDs
// must not change. A downstream ordered role still sees the outputs in the order of emission.
//
// Such a handler never emits at PortErr, the port for a program's stderr, so ordinalsByPort does not provide for it.
type portNumberer interface {
	// NumberedPorts returns the ports in the order in which their outputs are numbered. If it returns nil, outputs are
	// numbered in the order of emission.
	NumberedPorts() []string
}

// ordinalsByPort returns, for each output of one record, the ordinal that goes into its ID. It returns nil if the
// ordinals are simply the indices.
func ordinalsByPort(h stream.Handler, outs []stream.Out) []int {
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
