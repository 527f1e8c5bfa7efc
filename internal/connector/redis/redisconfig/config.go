// Package redisconfig declares the keys and traits of the redis tap and sink.
// It needs no client library. Package redis has the driver.
package redisconfig

import (
	"math"
	"strings"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/stream"
)

// Driver is the part of the connector that needs the client library for Redis.
type Driver interface {
	OpenTap(*TapSettings, connector.TapEnv) (stream.Tap, error)
	OpenSink(*SinkSettings, connector.SinkEnv) (stream.Sink, error)
}

// Slot holds the Driver.
var Slot = connector.DriverSlot[Driver]{Kind: "redis"}

// maxStreamNameBytes limits the name of a Redis stream. A longer name is almost certainly a mistake.
const maxStreamNameBytes = 512

const exampleSettings = "{url: 'redis://127.0.0.1:6379', stream: lines}"

// commonConfigKeys declares the keys of a pipeline file that the tap and the sink share. urlEditEffect states what
// happens to the stored progress of a pipeline if the user edits the URL between two runs.
func commonConfigKeys(url *connector.URL, streamName *string, urlEditEffect configkey.EditEffect) configkey.Set {
	return configkey.Set{
		"url":    connector.URLType("redis", "rediss").Bind(url, urlEditEffect, "The server, as in redis://HOST:6379/0."),
		"stream": configkey.LimitedText(maxStreamNameBytes).Bind(streamName, configkey.ChangesLocation, "The name of the stream."),
	}
}

// TapSettings is the configuration of a redis tap in a pipeline file.
type TapSettings struct {
	URL    connector.URL
	Stream string
	// Field selects the field of each entry that becomes the record. If it is empty, the record is a JSON object
	// of all its fields.
	Field string `json:",omitempty"`
}

func (s *TapSettings) configKeys() configkey.Set {
	return commonConfigKeys(&s.URL, &s.Stream, configkey.ResetsPosition).With(configkey.Set{
		"field": configkey.Text.Bind(&s.Field, configkey.ResetsPosition, "The field of each entry whose value becomes the record."),
	})
}

// TapKind defines the redis tap, which reads the entries of a stream.
var TapKind = connector.Tap[*TapSettings]{
	Name: "redis",
	Doc:  "Reads the entries of a Redis stream.",
	// Needs lists the required keys.
	Type: configkey.Object[TapSettings]{Keys: (*TapSettings).configKeys, Needs: []string{"url", "stream"}, Example: exampleSettings}.Type(),
	Traits: func(*TapSettings, connector.TapOptions) connector.TapTraits {
		// A Redis stream is unbounded and totally ordered, and all nodes see the same one on the server. The tap resumes from a
		// stored position, and an entry that is read again keeps its record ID. Messages means that each entry is one record.
		// Origin means that the tap can add headers that tell where a record came from.
		return connector.TapTraits{Endless: true, Resumes: true, StableIDs: true, Ordered: true, Remote: true, Messages: true, Origin: true}
	},
	Open: connector.ViaDriver(&Slot, Driver.OpenTap),
}

// SinkSettings is the configuration of a redis sink in a pipeline file.
type SinkSettings struct {
	URL    connector.URL
	Stream string // {node} is replaced by the node's ID
	MaxLen int    `json:",omitempty"` // approximate number of entries to trim the stream to; 0 means no trimming
}

func (s *SinkSettings) configKeys() configkey.Set {
	return commonConfigKeys(&s.URL, &s.Stream, configkey.ChangesLocation).With(configkey.Set{
		"maxlen": configkey.Count(math.MaxInt).Bind(&s.MaxLen, configkey.TuningOnly, "Trims the stream to about this many entries (default: no trimming)."),
	})
}

// SinkKind defines the redis sink, which appends each line to a stream.
var SinkKind = connector.Sink[*SinkSettings]{
	Name: "redis",
	Doc:  "Appends each line to a Redis stream.",
	Type: configkey.Object[SinkSettings]{Keys: (*SinkSettings).configKeys, Needs: []string{"url", "stream"}, Example: exampleSettings}.Type(),
	Traits: func(s *SinkSettings, _ connector.SinkOptions) connector.SinkTraits {
		// Repeats says when the sink can write a record twice. Each node stores its dedup set in Redis, together with the Redis
		// stream that it writes. A duplicate therefore gets through only if the record is redelivered to another node.
		t := connector.SinkTraits{Repeats: connector.DuplicatesOnOtherNode}
		if !strings.Contains(s.Stream, "{node}") {
			// Without {node} in the name, all nodes of the role would write to the same Redis stream, but only one may. Clash is
			// the message for that conflict: it names the shared resource and gives the remedy.
			t.Clash = "one stream: name it " + s.Stream + "-{node}"
		}
		return t
	},
	Open: connector.ViaDriver(&Slot, Driver.OpenSink),
}
