// Package stdio declares the taps and sinks that belong to the weir command rather than to an external system: stdin,
// stdout, put and discard.
package stdio

import (
	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/connector/file/write"
	"weir/internal/connector/text"
	"weir/stream"
)

// StdinKind declares the tap that reads standard input. The input can be read again only if it is a file, which the
// caller has to check.
var StdinKind = connector.Tap[bool]{
	Name:    "stdin",
	Doc:     "Reads standard input.",
	Type:    configkey.Flag,
	Bare:    connector.NoSettings, // The bare form "tap: stdin", without a value, is allowed.
	Options: connector.TextOptions(),
	Traits: func(bool, connector.TapOptions) connector.TapTraits {
		return connector.TapTraits{Stdin: true, Ordered: true}
	},
	Open: func(_ bool, env connector.TapEnv) (stream.Tap, error) { return text.Stdin(env.Stdin, env.Text) },
}

// PutKind declares the tap for the records that "weir put" sends. It has no Open function, because any node can accept
// these records from the command.
var PutKind = connector.Tap[bool]{
	Name:    "put",
	Doc:     "Accepts the lines that weir put sends.",
	Type:    configkey.Flag,
	Bare:    connector.NoSettings,
	Options: []string{"csv"},
	Traits: func(bool, connector.TapOptions) connector.TapTraits {
		// Endless: the input is unbounded. Unserved: no node is assigned to run the tap. Origin: it is known where each
		// line came from. Trickles: lines arrive one at a time.
		return connector.TapTraits{Endless: true, Unserved: true, Origin: true, Trickles: true}
	},
}

// StdoutKind declares the sink that writes to standard output.
var StdoutKind = connector.Sink[bool]{
	Name:    "stdout",
	Doc:     "Writes standard output.",
	Type:    configkey.Flag,
	Bare:    connector.NoSettings,
	Options: []string{"csv", "formulas", "header"},
	Check: func(d *configkey.Decoder, n configkey.Node, _ bool, o *connector.SinkOptions) error {
		if o.Header != "" && !o.CSV {
			return d.Errorf(configkey.KeyNodes(n)["header"], "sink has header, which stdout takes only with csv: true")
		}
		return o.CheckHeader(d, n)
	},
	Traits: func(_ bool, o connector.SinkOptions) connector.SinkTraits {
		// Repeats says when the sink may write a record twice. With CSV, the sink parses each line as JSON (ReadsJSON) and
		// encodes it separately (ByLine), instead of copying bytes.
		return connector.SinkTraits{Repeats: connector.DuplicatesAfterCrash, Stores: connector.StoresText, Stdout: true, ByLine: o.CSV, ReadsJSON: o.CSV}
	},
	Open: func(_ bool, env connector.SinkEnv) (stream.Sink, error) {
		if env.CSV {
			return write.CSVWriter(env, write.Writer(env.Stdout, "stdout")), nil
		}
		return write.Writer(env.Stdout, "stdout"), nil
	},
}

// DiscardKind declares the sink that acks and drops all records.
var DiscardKind = connector.Sink[bool]{
	Name: "discard",
	Doc:  "Acks and drops all records, like /dev/null.",
	Type: configkey.Flag,
	Bare: connector.NoSettings,
	Traits: func(bool, connector.SinkOptions) connector.SinkTraits {
		return connector.SinkTraits{Repeats: connector.DuplicatesNever, Stores: connector.StoresText}
	},
	Open: func(bool, connector.SinkEnv) (stream.Sink, error) { return write.Discard(), nil },
}
