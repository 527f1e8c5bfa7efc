package sim

import "weir/sim/internal/check"

// gatewayVerbs are the steps that put nodes behind a gateway which admits only replies. The same words may follow
// "behind" in an "add" step.
var gatewayVerbs = []string{verbNAT, verbFirewall}

// startGateways executes a "nat" or "firewall" step. Each member gets a gateway of its own.
func (d *scenarioDriver) startGateways(st scenarioStep, members []*member) (undo func() error) {
	var removals []func()
	for _, m := range members {
		removals = append(removals, d.addGateway(st.action.verb, m))
	}
	d.cluster.history.Add(check.Event{Kind: check.EventFaultBegin, Text: st.text})
	return func() error {
		for _, remove := range removals {
			remove()
		}
		d.cluster.history.Add(check.Event{Kind: check.EventFaultEnd, Text: st.text})
		return nil
	}
}

// addGateway puts m behind a gateway, whose kind is one of gatewayVerbs.
func (d *scenarioDriver) addGateway(kind string, m *member) (remove func()) {
	if kind == verbNAT {
		return d.net.NAT(m.name)
	}
	return d.net.Firewall(m.name)
}
