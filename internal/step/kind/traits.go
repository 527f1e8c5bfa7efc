package kind

import "time"

// Traits is all that the rest of weir knows of a step. It follows from the step's settings alone.
type Traits struct {
	// Name is the key of a role that selects the step. The table of steps fills it in.
	Name string
	// ReadsJSON says that the step takes each line for a JSON document.
	ReadsJSON bool
	// MakesJSON says that the step makes a JSON object of each whole line of text.
	MakesJSON bool
	// Passes says that each line of its output is one of its input, unchanged.
	Passes bool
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

	// Stateful says that the step always runs as an operator, over a store and in the order of its input. The table fills it in.
	// Its output follows its input line by line, with the keys and headers of those lines.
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
