package step

import (
	"encoding/json"
	"strings"
	"time"

	"weir/internal/step/aggregate"
)

// Traits is all that the rest of weir knows of a step. It follows from the step's settings alone.
type Traits struct {
	// Name is the key of a role that selects the step.
	Name string
	// ReadsJSON says that the step takes each line for a JSON document.
	ReadsJSON bool
	// MakesJSON says that the step makes a JSON object of each whole line of text.
	MakesJSON bool
	// Filters has the text of the jq filters that may compare fields of its input.
	Filters string
	// Func names the Go code that the step runs. That is compiled into the user's program, so it cannot travel to other nodes.
	Func string

	// Ports are those by which lines may leave. They need no edge.
	Ports []string
	// Routes are the ports that the settings name. Each needs an edge.
	Routes []string
	// RoutesAll says that no line leaves by the plain port.
	RoutesAll bool

	// Table describes the table in which the step looks up rows; nil: it has none.
	Table *Table

	// Stateful says that the step always runs as an operator, over a store and in the order of its input.
	Stateful bool
	// Sums says that the step runs in two halves: one makes partial sums, and the other adds them up.
	Sums bool
	// OneGroup says that these sums make a single row.
	OneGroup bool
	// Window is set if the step groups lines by their time. It runs as an operator if its input does not end.
	Window *Window
	// DropsRepeats says that the step passes on the very lines that it gets, except those that it has seen.
	DropsRepeats bool
	// Forgets says that it remembers a line only for a span of event time.
	Forgets bool
	// StateFormat names the settings on which the stored state depends. State of another format is refused.
	StateFormat string
}

// Table is where a step looks up rows.
type Table struct {
	// Path is that of its file, as the settings have it; "": a server has the table.
	Path string
	// Database says that the file is one of SQLite, whose newest rows may be in a log beside it.
	Database bool
}

// Window is how a step groups lines by their time.
type Window struct {
	// Live says that the settings are meant for input that does not end.
	Live bool
	// Idle is how long a silent partition holds a window open; 0: for ever.
	Idle time.Duration
	// Sessions says that a further line may join two rows into one.
	Sessions bool
}

// TraitsOf returns the traits of a step. It returns none for nil.
func TraitsOf(s *Settings) Traits {
	k := KindOf(s)
	t := Traits{Name: k.Name, ReadsJSON: k.ReadsJSON, Ports: k.Ports, Stateful: k.Stateful}
	if s == nil {
		return t
	}
	t.MakesJSON = s.Parse != nil && s.Parse.From == ""
	t.Filters, t.Func = s.JQ, s.Go
	for _, r := range s.Routes {
		t.Filters += "," + r.Filter
		t.Routes = append(t.Routes, r.Port)
		t.RoutesAll = t.RoutesAll || strings.TrimSpace(r.Filter) == "true"
	}
	if s.Lookup != nil {
		t.Table = &Table{Path: s.Lookup.Path(""), Database: s.Lookup.SQLite != nil}
	}
	kept := *s
	if s.Aggregate != nil {
		t.Sums, t.OneGroup = true, len(s.Aggregate.By) == 0
	}
	if w := s.window(); w != nil {
		t.Window = &Window{Live: w.HasLate || w.Late+w.Idle > 0, Idle: w.Idle, Sessions: w.Gap > 0}
		a := *s.Aggregate // A window's late and idle may change between runs.
		a.Window = &aggregate.Window{Size: w.Size, Step: w.Step, Gap: w.Gap, Time: w.Time, Zone: w.Zone}
		kept.Aggregate = &a
	}
	if s.Dedupe != nil { // Its time may change, since times compare whichever filter gives them.
		t.DropsRepeats, t.Forgets = true, s.Dedupe.Within > 0
		kept.Dedupe = &Dedupe{Key: s.Dedupe.Key, Within: s.Dedupe.Within}
	}
	if t.Stateful || t.Window != nil {
		format, _ := json.Marshal(kept) // Settings can be encoded.
		t.StateFormat = string(format)
	}
	return t
}
