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

// StdinKind declares the tap that reads standard input. Its traits do not promise that the input can be read again.
// That is possible only if stdin is a regular file, which is not known until the command runs.
var StdinKind = connector.Tap[bool]{
	Name:    "stdin",
	Doc:     "Reads standard input.",
	Type:    configkey.Flag,                   // The only value that the key "stdin" accepts is true.
	Bare:    connector.NoSettings,             // The value may be left out, as in "tap: stdin".
	Options: connector.TextOptions("columns"), // the other keys that may appear next to "stdin"
	Traits: func(bool, connector.TapOptions) connector.TapTraits {
		return connector.TapTraits{Stdin: true, Ordered: true}
	},
	Open: func(_ bool, env connector.TapEnv) (stream.Tap, error) { return text.Stdin(env.Stdin, env.Text) },
}

// PutKind declares the tap for the records that the command "weir put" sends to a node. There is no input to open, and
// so no Open function: whichever node the command connects to passes the records into the pipeline.
var PutKind = connector.Tap[bool]{
	Name:    "put",
	Doc:     "Accepts the lines that weir put sends.",
	Type:    configkey.Flag,
	Bare:    connector.NoSettings,
	Options: []string{"csv"},
	Traits: func(bool, connector.TapOptions) connector.TapTraits {
		// The input never ends, and its lines trickle in, more or less one at a time. The tap is Unserved because no node is
		// assigned to run it. Origin says that it can add headers that tell where each line came from.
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
			return d.Errorf(configkey.KeyNodes(n)["header"], "sink has header, which stdout supports only with csv: true")
		}
		return o.CheckHeader(d, n)
	},
	Traits: func(_ bool, o connector.SinkOptions) connector.SinkTraits {
		// The sink writes plain lines of text, and may repeat some after a crash. With CSV, it parses each line as JSON and
		// encodes it separately, which ReadsJSON and ByLine declare. Otherwise it copies the bytes.
		return connector.SinkTraits{Repeats: connector.DuplicatesAfterCrash, Stores: connector.StoresText, Stdout: true, ByLine: o.CSV, ReadsJSON: o.CSV}
	},
	Open: func(_ bool, env connector.SinkEnv) (stream.Sink, error) {
		if env.CSV {
			return write.CSVWriter(env, write.Writer(env.Stdout, "stdout")), nil
		}
		if script, ok := env.Stdout.(SectionOutput); ok {
			return &sectionSink{Sink: write.Writer(env.Stdout, "stdout"), marker: script.Marker}, nil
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
