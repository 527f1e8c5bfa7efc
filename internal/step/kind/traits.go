package kind

import "time"

// Traits describes the behavior of a step to the rest of weir, such as the planner and lint, which never check for a
// particular kind of step. Traits depend only on the step's settings.
type Traits struct {
	// Name is the YAML key that selects the step in a role. Package step fills it in.
	Name string
	// ReadsJSON is set if the step parses each line as a JSON document.
	ReadsJSON bool
	// MakesJSON is set if the step converts each entire line of text to a JSON object.
	MakesJSON bool
	// Passes marks a pass-through step: every output line is an unchanged input line.
	Passes bool
	// Filters is the source text of the step's jq filters. Lint searches it for numeric comparisons of fields that are
	// strings.
	Filters string
	// Func is the name of the Go function that the step runs. The function is compiled into the user's program, so it
	// cannot be shipped to other nodes.
	Func string

	// Ports lists the step's optional output ports, which do not need an edge.
	Ports []string
	// Routes lists the ports that the user defines in the settings, each with a condition that selects its lines. Each needs
	// an edge.
	Routes []string
	// RoutesAll is set if every line matches a route, so that none is emitted on the default (unnamed) port.
	RoutesAll bool

	// Table describes the table in which the step looks up rows. It is nil if there is none.
	Table *Table

	// Stateful is set if the step always runs as an operator, which has a store and processes its input in order. Each
	// output line of such a step stems from one input line, and keeps that line's order, key and headers. Package step fills
	// it in.
	Stateful bool
	// Sums is set for an aggregate, whatever its functions are. An aggregate has two phases: one computes partial results,
	// and the other reduces them to rows.
	Sums bool
	// OneGroup is set if those partial results reduce to a single row.
	OneGroup bool
	// Window is set if the step groups lines by event time. Such a step runs as an operator if its input is unbounded.
	Window *Window
	// DropsRepeats marks a deduplicating step: it forwards its input lines unchanged, except that it drops duplicates.
	DropsRepeats bool
	// Forgets is set if a deduplicating step lets its keys expire, so that it detects duplicates only within a span of event
	// time.
	Forgets bool
}

// Table describes the table of a lookup step.
type Table struct {
	// Path is the table's file, as written in the settings. It is empty if the table is on a database server.
	Path string
	// Database is set if the file is a SQLite database, whose newest rows may be in a write-ahead log next to it.
	Database bool
}

// Window describes how a step groups lines by event time.
type Window struct {
	// Live marks a streaming window: it sets an allowed lateness or an idle timeout, which apply only to unbounded input.
	Live bool
	// Idle is the idle timeout: how long a silent partition holds a window open. Zero means forever.
	Idle time.Duration
	// Sessions is set for session windows, where a later line may merge two rows into one.
	Sessions bool
}
