package plan

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"text/tabwriter"

	"weir/topology"
)

// recordLabels has the words with which Explain describes records. Ordinary records are described by their framing. Those
// from the built-in ports "dead" and "err" are described by their port.
var recordLabels = map[string]string{Lines: "lines", Blocks: "blocks", Files: "files", Tables: "slices",
	topology.PortDead: "dead letters", topology.PortErr: "stderr"}

// Explain returns the output of `weir lint --explain`: a table with one row per role, followed by the reason for each
// decision in it.
func (p *Plan) Explain() string {
	var text, reasons strings.Builder
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "ROLE\tKIND\tGETS\tSTATE\tACKS END AT\tORDER\tIN A SECOND RUN IT")
	for _, name := range p.Roles() {
		r := p.Summary(name) // the plan's decisions for the role, each with its reason in a field that ends in Why
		var inputLabels []string
		for _, framingOrPort := range r.Gets { // Gets describes the records that the role receives.
			inputLabels = append(inputLabels, recordLabels[framingOrPort])
		}
		order := r.Order
		if r.Kind == KindTap {
			order = ""
		}
		// AcksEnd lists the roles whose acks this role waits for, and Again is what it does in a second run.
		cells := []string{name, p.describeKind(name), strings.Join(inputLabels, ", "), string(r.State), strings.Join(r.AcksEnd, ", "),
			string(order), string(r.Again)}
		for i := range cells {
			cells[i] = cmp.Or(cells[i], "-")
		}
		fmt.Fprintln(table, strings.Join(cells, "\t"))

		reasons.WriteString(p.explainDefaults(name))
		// Explain the framing of the role's output. Emits is "" if the role does not choose one. A stateless step has made a
		// choice only if it emits lines, because otherwise it just keeps the framing of its input.
		if r.Emits == Lines || r.Emits != "" && r.Kind != KindStep {
			fmt.Fprintf(&reasons, "Role %s emits %s, since %s.\n", name, recordLabels[r.Emits], r.EmitsWhy)
		}
		if columns := p.sufficientColumns(name); columns != nil {
			list, _ := json.Marshal(columns) // Strings always encode, and the result is valid YAML.
			fmt.Fprintf(&reasons, "Role %s converts all columns, since weir cannot prune them in this pipeline and mode. "+
				"To save time, add columns: %s to its tap.\n", name, list)
		}
		if r.State != StorageNone {
			fmt.Fprintf(&reasons, "Role %s keeps its state in %s, since %s.\n", name, r.State, r.StateWhy)
		}
		if r.Order != AnyOrder {
			fmt.Fprintf(&reasons, "Role %s needs the order %s, since %s.\n", name, r.Order, r.OrderWhy)
		}
		for _, e := range p.index.Out(name) {
			if p.index.LossyOf(e) != "" { // The edge drops records instead of applying backpressure.
				fmt.Fprintf(&reasons, "The edge %s is lossy, so no ack waits for it.\n", e)
			}
		}
	}
	_ = table.Flush() // Writing to a strings.Builder cannot fail.
	return text.String() + "\n" + reasons.String() + p.explainWithoutDataDir()
}

// describeKind returns the entry of a role in the KIND column.
func (p *Plan) describeKind(name string) string {
	switch r := p.role(name); {
	case r.kind == KindTotal: // An aggregate runs as two roles. This is the second, which adds up the partial sums of the first.
		return "total of " + p.file.DeclaredName(name)
	case r.kind == KindOperator && r.stepTraits.Window != nil: // an aggregate over unbounded input, which emits each window as it closes
		return "live window"
	case r.kind == KindStep && r.stepTraits.Sums: // the first role of an aggregate
		return "partial sums"
	case r.Step != nil:
		return r.stepTraits.Name + " step"
	case r.runsProgram():
		return fmt.Sprintf("program (%s)", r.Mode)
	default:
		return string(r.kind)
	}
}

// explainWithoutDataDir describes what would be different without data directories. It returns "" if nothing would.
func (p *Plan) explainWithoutDataDir() string {
	runMode := p.runMode
	runMode.DataDir = false
	withoutDir := buildPlan(p.file, runMode)
	var text strings.Builder
	for _, name := range p.Roles() {
		if behavior := withoutDir.rerunBehavior(name); behavior != p.rerunBehavior(name) {
			fmt.Fprintf(&text, "In a second run without --data-dir, role %s %s.\n", name, behavior)
		}
		// A role originates acks if it acks a record as soon as it has stored it, without waiting for the roles downstream.
		if !withoutDir.originatesAcks(name) && p.originatesAcks(name) {
			fmt.Fprintf(&text, "Without --data-dir, role %s acks a record only after the roles downstream have.\n", name)
		}
	}
	return text.String()
}
