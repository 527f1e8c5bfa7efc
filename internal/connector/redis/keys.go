package redis

import (
	"math"
	"strings"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/stream"
)

// streamBytesMax is the most of a stream's name, in bytes: longer ones are mistakes.
const streamBytesMax = 512

const example = "{url: 'redis://127.0.0.1:6379', stream: lines}"

func streamKeys(url *connector.URL, stream *string, otherURL keys.EditEffect) keys.Set {
	return keys.Set{
		"url":    connector.URLType("redis", "rediss").Bind(url, otherURL, "The server, as in redis://HOST:6379/0."),
		"stream": keys.LimitedText(streamBytesMax).Bind(stream, keys.ChangesLocation, "The name of the stream."),
	}
}

// TapSettings is a stream whose entries are read.
type TapSettings struct {
	URL    connector.URL
	Stream string
	Field  string `json:",omitempty"` // that is the body; "" = the only one, or all
}

func (s *TapSettings) keys() keys.Set {
	return streamKeys(&s.URL, &s.Stream, keys.ResetsPosition).With(keys.Set{
		"field": keys.Text.Bind(&s.Field, keys.ResetsPosition, "The field of each entry whose value becomes the record."),
	})
}

// TapKind reads a stream.
var TapKind = connector.Tap[*TapSettings]{
	Name: "redis",
	Doc:  "Reads the entries of a Redis stream.",
	Type: keys.Object[TapSettings]{Keys: (*TapSettings).keys, Needs: []string{"url", "stream"}, Example: example}.Type(),
	Traits: func(*TapSettings, connector.TapOptions) connector.TapTraits {
		return connector.TapTraits{Endless: true, Resumes: true, StableIDs: true, Ordered: true, Remote: true, Messages: true, Origin: true}
	},
	Open: func(s *TapSettings, env connector.TapEnv) (stream.Tap, error) {
		return NewTap(Stream{URL: string(s.URL), Stream: s.Stream, Field: s.Field}, env.Text)
	},
}

// SinkSettings is a stream that a sink appends to.
type SinkSettings struct {
	URL    connector.URL
	Stream string // {node} in it stands for the node's ID
	MaxLen int    `json:",omitempty"` // entries that the stream keeps, about; 0 = all
}

func (s *SinkSettings) keys() keys.Set {
	return streamKeys(&s.URL, &s.Stream, keys.ChangesLocation).With(keys.Set{
		"maxlen": keys.Count(math.MaxInt).Bind(&s.MaxLen, keys.TuningOnly, "Trims the stream to about this many entries (default: no trimming)."),
	})
}

// SinkKind appends to a stream.
var SinkKind = connector.Sink[*SinkSettings]{
	Name: "redis",
	Doc:  "Appends each line to a Redis stream.",
	Type: keys.Object[SinkSettings]{Keys: (*SinkSettings).keys, Needs: []string{"url", "stream"}, Example: example}.Type(),
	Traits: func(s *SinkSettings, _ connector.SinkOptions) connector.SinkTraits {
		t := connector.SinkTraits{Repeats: connector.DuplicatesOnOtherNode}
		if !strings.Contains(s.Stream, "{node}") {
			t.Clash = "one stream: name it " + s.Stream + "-{node}"
		}
		return t
	},
	Open: func(s *SinkSettings, env connector.SinkEnv) (stream.Sink, error) {
		return NewSink(SinkConfig{URL: string(s.URL), Stream: env.ExpandNode(s.Stream), MaxLen: s.MaxLen, Log: env.Log})
	},
}
