package generate

import (
	"cmp"
	"math"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/stream"
	"weir/topology"
)

// defaultLineBytes is the default size of a generated line.
const defaultLineBytes = 128

// TapSettings holds the pipeline file settings of a generate tap.
type TapSettings struct {
	Records int `json:",omitempty"` // the number of lines; 0 means unbounded
	Size    int `json:",omitempty"` // bytes per line, without the newline; 0 means 128
	Rate    int `json:",omitempty"` // lines per second; 0 means as fast as they are consumed
}

func (s *TapSettings) keys() configkey.Set {
	return configkey.Set{
		"records": configkey.Count(math.MaxInt).Bind(&s.Records, configkey.ChangesResults, "How many lines to generate (default: no limit)."),
		"size":    configkey.Size(topology.RecordBytesCeiling).Bind(&s.Size, configkey.ChangesResults, "The size of a line, as in 1KiB (default: 128)."),
		"rate": configkey.Count(math.MaxInt).Bind(&s.Rate, configkey.TuningOnly,
			"How many lines to generate per second (default: as fast as the pipeline accepts them)."),
	}
}

// TapKind declares the generate tap, which produces numbered test lines.
var TapKind = connector.Tap[*TapSettings]{
	Name: "generate",
	Doc:  "Generates numbered test lines.",
	Type: configkey.Object[TapSettings]{Keys: (*TapSettings).keys}.Type(),
	Traits: func(s *TapSettings, _ connector.TapOptions) connector.TapTraits {
		// Trickles means that lines arrive one at a time, as they do with a rate. Spent is set for input that can be consumed
		// only once: it is the message that explains why a second run reads nothing.
		return connector.TapTraits{
			Endless: s.Records == 0, Resumes: true, Rereadable: s.Records > 0, StableIDs: true, Ordered: true, Trickles: s.Rate > 0,
			Spent: "generates its lines only once: use a program, as in tap: {sh: seq 10}",
			Size:  func() int64 { return int64(s.Records) * int64(cmp.Or(s.Size, defaultLineBytes)+1) },
		}
	},
	Open: func(s *TapSettings, env connector.TapEnv) (stream.Tap, error) {
		return NewTap(Lines{Records: s.Records, Size: cmp.Or(s.Size, defaultLineBytes), Rate: float64(s.Rate)}, env.Text)
	},
}
