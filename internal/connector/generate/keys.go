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

// keys declares the tap's keys in the pipeline file. Bind gives each its field, the effect of editing it in a running
// pipeline, and its documentation. An edit of a TuningOnly key changes no output.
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
		// A tap without a number of records is unbounded (Endless). Each line depends only on its number, so the tap can resume
		// from a position, and a line that is generated again has the same ID. Trickles means that lines arrive one at a time.
		// A second run would resume at the end and find no new lines, and Spent is the message that explains this to the user.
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
