package pipefile

// This file has what follows from the traits of taps and sinks. It is pure.

import (
	"slices"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
)

// tap returns the traits of the role's tap. Any other role has none.
func (r Role) tap() connector.TapTraits { return kinds.TapTraits(r.Tap) }

// sink returns the traits of the role's sink. Any other role has none.
func (r Role) sink() connector.SinkTraits { return kinds.SinkTraits(r.Sink) }

// fitsTap checks that the keys of a tap's role go with its traits.
func fitsTap(d *configkey.Decoder, what string, r Role, seen map[string]configkey.Node) error {
	switch t := r.tap(); {
	case r.Origin && !t.Origin:
		return d.Errorf(seen["origin"], "%s has origin, which goes with %s: no other tap knows where a line comes from",
			what, kinds.FormatTapKinds(func(t connector.TapTraits) bool { return t.Origin }))
	case r.Shared && !t.Sharable:
		return d.Errorf(seen["shared"], "%s has shared, which goes with %s: what else can be read on several nodes is shared anyway",
			what, kinds.FormatTapKinds(func(t connector.TapTraits) bool { return t.Sharable }))
	case seen["attempts"] != nil && !t.Program.IsSet():
		return d.Errorf(seen["attempts"], "%s has attempts, which goes with a tap of exec or sh: no other tap is started again", what)
	case r.Records == "block" && t.Headers && r.Origin:
		return d.Errorf(seen["records"], "%s has records: block and origin, and a block of its tap has no headers: leave one out", what)
	case r.Records == "file" && !t.WholeFiles:
		return d.Errorf(seen["records"], "%s has records: file, which goes with %s, and not with follow: no other tap has whole files",
			what, kinds.FormatTapKinds(func(t connector.TapTraits) bool { return t.WholeFiles }))
	case r.Records == "file" && r.Tap.CSV:
		return d.Errorf(seen["records"], "%s has records: file, and its tap has csv: true, which makes a record of each row: leave one out", what)
	case r.Records == "file" && (r.Tap.Events != nil || r.Tap.JSON != "" || r.Tap.Columns != nil || r.Tap.Hive):
		return d.Errorf(seen["records"], "%s has records: file, and its tap takes files apart by columns, hive, json, format or multiline: leave one out", what)
	case r.Records == "file" && r.Tap.Encoding != "":
		return d.Errorf(seen["records"], "%s has records: file, which passes on the exact bytes, and its tap has encoding: leave one out", what)
	case seen["records"] != nil && t.Messages:
		return d.Errorf(seen["records"], "%s has records, which goes with taps of text: each request or entry is a record", what)
	case seen["takeover"] != nil && !r.Shared && !t.Remote:
		return d.Errorf(seen["takeover"], "%s has takeover, which goes with shared: true: what only one node can read waits for that node", what)
	}
	return nil
}

// PartitionsInput reports whether the file asks that the nodes of a tap divide its input: by nodes above 1, or by shared.
func (f *File) PartitionsInput(role string) bool {
	return f.Roles[role].Nodes > 1 || f.Roles[role].Shared && !slices.Contains(f.undivided, role)
}
