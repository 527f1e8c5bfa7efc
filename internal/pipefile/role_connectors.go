package pipefile

// Each kind of tap and sink declares traits, such as whether several nodes can share its input. This file validates the
// keys of a role against those traits.

import (
	"slices"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
)

// tapTraits returns the traits of the role's tap, or the zero value if the role is not a tap.
func (r Role) tapTraits() connector.TapTraits { return kinds.TapTraits(r.Tap) }

// sinkTraits returns the traits of the role's sink, or the zero value if the role is not a sink.
func (r Role) sinkTraits() connector.SinkTraits { return kinds.SinkTraits(r.Sink) }

// checkTapKeys verifies that a tap supports the other keys of its role. subject names the role in errors, and keyNodes
// has the YAML node of each key that is present.
func checkTapKeys(d *configkey.Decoder, subject string, r Role, keyNodes map[string]configkey.Node) error {
	if err := checkTableKeys(d, subject, r, keyNodes); err != nil {
		return err
	}
	switch t := r.tapTraits(); {
	// The key "origin" asks for headers that say where each record came from. The trait Origin says that the tap can supply
	// them.
	case r.Origin && !t.Origin:
		return d.Errorf(keyNodes["origin"], "%s has origin, which is valid only with %s: no other tap knows where a line comes from",
			subject, kinds.FormatTapKinds(func(t connector.TapTraits) bool { return t.Origin }))
	case r.Unshared && t.Remote:
		return d.Errorf(keyNodes["shared"], "%s has shared: false, but all nodes see the same input of its tap: remove it", subject)
	case (r.Shared || r.Unshared) && !t.Sharable:
		return d.Errorf(keyNodes["shared"], "%s has shared, which is valid only with %s: other taps that support several nodes are always shared",
			subject, kinds.FormatTapKinds(func(t connector.TapTraits) bool { return t.Sharable }))
	case keyNodes["attempts"] != nil && !t.Program.IsSet():
		return d.Errorf(keyNodes["attempts"], "%s has attempts, which is valid only with a tap of exec or sh: no other tap is restarted", subject)
	// r.Records is the framing. Headers means that the tap's messages have keys or headers, which a block cannot carry.
	case r.Records == "block" && t.Headers && r.Origin:
		return d.Errorf(keyNodes["records"], "%s has records: block and origin, and a block of its tap has no headers: remove one of them", subject)
	case r.Records == "file" && !t.WholeFiles:
		return d.Errorf(keyNodes["records"], "%s has records: file, which is valid only with %s, and not with follow: no other tap has whole files",
			subject, kinds.FormatTapKinds(func(t connector.TapTraits) bool { return t.WholeFiles }))
	case r.Records == "file" && r.Tap.CSV:
		return d.Errorf(keyNodes["records"], "%s has records: file, and its tap has csv: true, which makes a record of each row: remove one of them", subject)
	// Events is set by the keys "format" and "multiline", which make the tap parse the lines of a log.
	case r.Records == "file" && (r.Tap.Events != nil || r.Tap.JSON != "" || r.Tap.Columns != nil || r.Tap.Hive):
		return d.Errorf(keyNodes["records"], "%s has records: file, and its tap splits files with columns, hive, json, format or multiline: remove one of them",
			subject)
	case r.Records == "file" && r.Tap.Encoding != "":
		return d.Errorf(keyNodes["records"], "%s has records: file, which passes on the exact bytes, and its tap has encoding: remove one of them", subject)
	// Messages means that the input consists of messages, each of which is one record.
	case keyNodes["records"] != nil && t.Messages:
		return d.Errorf(keyNodes["records"], "%s has records, which is valid only with taps of text: each request or entry is a record", subject)
	// The key "takeover" sets how long a partition waits for an unresponsive node before another node reads it. That requires
	// input which several nodes can read. Either the key "shared" declares that, or the input is on a server (Remote).
	case keyNodes["takeover"] != nil && !r.Shared && !t.Remote:
		return d.Errorf(keyNodes["takeover"],
			"%s has takeover, which is valid only with shared: true: input that only one node can read waits for that node", subject)
	}
	return nil
}

// PartitionsInput reports whether the file explicitly requests that the nodes of a tap divide its input among
// themselves, by setting the key "nodes" above 1 or by setting the key "shared".
func (f *File) PartitionsInput(role string) bool {
	// weir also sets Shared by itself, for a tap whose input any node can read. implicitlyShared lists those taps.
	return f.Roles[role].Nodes > 1 || f.Roles[role].Shared && !slices.Contains(f.implicitlyShared, role)
}
