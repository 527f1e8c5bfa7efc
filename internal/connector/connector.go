// Package connector says what a kind of tap or sink is. Each folder below it is one connector, with its keys, its tap and its sink, or
// is shared by several: text, csv, table and endpoint. Package kinds has the table of all kinds.
//
// Code outside the connectors asks for the traits of a tap or sink, and never for its kind. docs/design.md says how to add one.
package connector

import (
	"fmt"
	"io"
	"log/slog"
	"strings"
	"time"

	"weir/internal/configkey"
	"weir/internal/connector/text"
	"weir/stream"
)

// A Kind is a kind of tap or sink: see Tap and Sink.
type Kind[Settings, Options, Traits, Env, Instance any] struct {
	Name string                   // the key that selects it, as in tap: {kafka: ...}
	Doc  string                   // describes that key to users
	Type configkey.Type[Settings] // reads the value of that key. Its JSON is part of the program hash.
	Bare func() Settings          // returns the settings if the name stands alone, as in tap: stdin; nil: it cannot

	Options []string // the keys that may stand beside Name
	Ignores []string // options without effect, which a release has accepted
	// Check refuses options that do not fit the settings, and fills in their defaults. n is the whole mapping. It may be nil.
	Check func(d *configkey.Decoder, n configkey.Node, s Settings, o *Options) error

	// Traits does no I/O, since lint calls it.
	Traits func(Settings, Options) Traits
	// Open makes the tap or sink on the node that serves its role. It must not wait for a server.
	Open func(Settings, Env) (Instance, error)
}

type (
	// A Tap is a kind of tap whose key has a value of type S.
	Tap[S any] = Kind[S, TapOptions, TapTraits, TapEnv, stream.Tap]
	// A Sink is a kind of sink whose key has a value of type S.
	Sink[S any] = Kind[S, SinkOptions, SinkTraits, SinkEnv, stream.Sink]
)

// NoSettings is the Bare of a kind whose Type is configkey.Flag.
func NoSettings() bool { return true }

// Env says where a tap or a sink runs.
type Env struct {
	Pipeline, Role, Node string

	Dir     string       // of the pipeline file
	DataDir string       // of the node; "" = it has none
	Environ []string     // the role's key env, as NAME=VALUE
	Log     *slog.Logger // never nil
}

// ExpandNode puts the node's ID in place of {node}.
func (e Env) ExpandNode(name string) string { return strings.ReplaceAll(name, "{node}", e.Node) }

// QualifiedRole names the role among all pipelines.
func (e Env) QualifiedRole() string { return e.Pipeline + "/" + e.Role }

// TapEnv is what a tap gets beside its settings.
type TapEnv struct {
	Env
	TapOptions
	Text    text.Config // how records are cut
	Stdin   io.Reader
	Counted Counted

	Alone        bool     // No other node serves the role.
	Divided      bool     // The user has asked that the nodes of the role divide the input.
	VolatileAcks bool     // A role downstream acks records that only its temporary files hold.
	OwnObjects   []string // The pipeline writes numbered objects at these addresses, and must not read them.

	// These are for a tap of a broker's messages.
	AnyRecords bool // The user has not chosen between blocks and lines, and either will do.
	Documents  bool // Each JSON document must be one line.
	Tombstones bool // A sink downstream stores tombstones.
	Meta       bool // A filter downstream reads $meta.
}

// SinkEnv is what a sink gets beside its settings.
type SinkEnv struct {
	Env
	SinkOptions
	Stdout io.Writer
	Feed   UpstreamTaps

	Keep     bool          // The file of an earlier run is renamed, and not replaced.
	Endless  bool          // A tap of the pipeline never ends.
	Ordered  bool          // The role has order: source.
	Attempts int           // of a record; at least 1
	Deadline time.Duration // of a program; 0 = the default
}

// UpstreamTaps says where the taps upstream of a sink begin when weir has no positions for them.
type UpstreamTaps struct {
	Continues bool // One may continue from a position that it has committed outside weir.
	Restarts  bool // One gives all of its input again.
	Fleeting  bool // One does not give again what the sink has got, so the output may be the only copy.
}

// Counted says what the whole roles downstream of a tap keep of its lines. Roles with periods do not count.
type Counted struct {
	By      string // One such role; "" = there is none.
	ForEver bool   // It keeps them after its result too, since the next result replaces that one.

	// These tell what follows if the tap begins behind lines that no role has got.
	Keeper   string // One role with any state, also with periods, whose output would differ.
	Replaces string // One role whose result would replace a total in a table by a part.
}

// Twice returns the error of a tap whose input would start over.
func (c Counted) Twice(why string) error {
	return &stream.ConfigError{Err: fmt.Errorf("%s, and role %s would count lines twice: "+
		"start over with --from-start", why, c.By)}
}
