package generate

import (
	"cmp"
	"math"

	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/stream"
	"weir/topology"
)

// sizeDefault is the size of a line, in bytes.
const sizeDefault = 128

// TapSettings says what made-up records look like.
type TapSettings struct {
	Records int `json:",omitempty"` // how many; 0 = without end
	Size    int `json:",omitempty"` // bytes of a line, without its end; 0 = 128
	Rate    int `json:",omitempty"` // records a second; 0 = as fast as they are taken
}

func (s *TapSettings) keys() keys.Set {
	return keys.Set{
		"records": keys.Count(math.MaxInt).Bind(&s.Records, keys.ChangesResults, "How many lines to generate (default: no limit)."),
		"size":    keys.Size(topology.RecordBytesCeiling).Bind(&s.Size, keys.ChangesResults, "The size of a line, as in 1KiB (default: 128)."),
		"rate":    keys.Count(math.MaxInt).Bind(&s.Rate, keys.TuningOnly, "How many lines to generate per second (default: as fast as the pipeline accepts them)."),
	}
}

// TapKind makes lines up.
var TapKind = connector.Tap[*TapSettings]{
	Name: "generate",
	Doc:  "Generates numbered test lines.",
	Type: keys.Object[TapSettings]{Keys: (*TapSettings).keys}.Type(),
	Traits: func(s *TapSettings, _ connector.TapOptions) connector.TapTraits {
		return connector.TapTraits{
			Endless: s.Records == 0, Resumes: true, Rereadable: s.Records > 0, StableIDs: true, Ordered: true, Trickles: s.Rate > 0,
			Spent: "generates its lines only once: use a program, as in tap: {sh: seq 10}",
			Size:  func() int64 { return int64(s.Records) * int64(cmp.Or(s.Size, sizeDefault)+1) },
		}
	},
	Open: func(s *TapSettings, env connector.TapEnv) (stream.Tap, error) {
		return NewTap(Lines{Records: s.Records, Size: cmp.Or(s.Size, sizeDefault), Rate: float64(s.Rate)}, env.Text)
	},
}
