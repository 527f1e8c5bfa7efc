package plan

import (
	"cmp"
	"fmt"
	"strings"
	"text/tabwriter"

	"weir/topology"
)

// plurals has the words for what records may be.
var plurals = map[string]string{Lines: "lines", Blocks: "blocks", Files: "files", topology.PortDead: "dead letters", topology.PortErr: "stderr"}

// Explain returns a table with a row for each role, and then the reasons for its entries.
func (p *Plan) Explain() string {
	var text, reasons strings.Builder
	table := tabwriter.NewWriter(&text, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "ROLE\tKIND\tGETS\tSTATE\tACKS END AT\tORDER\tIN A SECOND RUN IT")
	for _, name := range p.Roles() {
		r := p.Summary(name)
		var gets []string
		for _, records := range r.Gets {
			gets = append(gets, plurals[records])
		}
		order := r.Order
		if r.Kind == KindTap {
			order = ""
		}
		cells := []string{name, p.kindInWords(name), strings.Join(gets, ", "), string(r.State), strings.Join(r.AcksEnd, ", "), string(order), string(r.Again)}
		for i := range cells {
			cells[i] = cmp.Or(cells[i], "-")
		}
		fmt.Fprintln(table, strings.Join(cells, "\t"))

		if r.Emits == Lines || r.Emits != "" && r.Kind != KindStep { // A step with blocks passes on the cut that it gets.
			fmt.Fprintf(&reasons, "Role %s emits %s, since %s.\n", name, plurals[r.Emits], r.EmitsWhy)
		}
		if r.State != StorageNone {
			fmt.Fprintf(&reasons, "Role %s keeps its state in %s, since %s.\n", name, r.State, r.StateWhy)
		}
		if r.Order != AnyOrder {
			fmt.Fprintf(&reasons, "Role %s needs the order %s, since %s.\n", name, r.Order, r.OrderWhy)
		}
		for _, e := range p.index.Out(name) {
			if p.index.LossyOf(e) != "" {
				fmt.Fprintf(&reasons, "The edge %s is lossy, so no ack waits for it.\n", e)
			}
		}
	}
	_ = table.Flush() // A strings.Builder takes all.
	return text.String() + "\n" + reasons.String() + p.withoutDataDir()
}

func (p *Plan) kindInWords(name string) string {
	switch r := p.of(name); {
	case r.kind == KindTotal:
		return "total of " + p.file.DeclaredName(name)
	case r.kind == KindOperator && r.step.Window != nil:
		return "live window"
	case r.kind == KindStep && r.step.Sums:
		return "partial sums"
	case r.Step != nil:
		return r.step.Name + " step"
	case r.program():
		return fmt.Sprintf("program (%s)", r.Mode)
	default:
		return string(r.kind)
	}
}

// withoutDataDir says what would differ without data directories; "": nothing.
func (p *Plan) withoutDataDir() string {
	way := p.way
	way.DataDir = false
	bare := analyse(p.file, way)
	var text strings.Builder
	for _, name := range p.Roles() {
		if again := bare.again(name); again != p.again(name) {
			fmt.Fprintf(&text, "In a second run without --data-dir, role %s %s.\n", name, again)
		}
		if !bare.endsAcks(name) && p.endsAcks(name) {
			fmt.Fprintf(&text, "Without --data-dir, role %s acks a record only after the roles downstream have.\n", name)
		}
	}
	return text.String()
}
