package kind

import "time"

// Traits describes the behavior of a step to the rest of weir, such as the planner and lint, which never check for a
// particular kind of step. Traits depend only on the step's settings.
type Traits struct {
	// Name is the YAML key that selects the step in a role. A step leaves it empty, and the table of all steps fills it in.
	Name string
	// ReadsJSON is set if the step parses each line as a JSON document.
	ReadsJSON bool
	// MakesJSON is set if the step converts lines of text to JSON objects, as opposed to parsing only one field of a document.
	MakesJSON bool
	// Passes marks a pass-through step: every output line is an unchanged input line.
	Passes bool
	// Func is the name of the Go function that the step runs. The function is compiled into the user's program, so it
	// cannot be shipped to other nodes.
	Func string

	// Ports lists the step's optional output ports, which do not need an edge.
	Ports []string
	// Routes lists the ports that the user defines in the settings, each with a condition that selects its lines. Each needs
	// an edge.
	Routes []string
	// RoutesAll is set if every line goes to one of Routes. Otherwise, the lines that match no condition are emitted on the
	// default (unnamed) port.
	RoutesAll bool

	// Table describes the table in which the step looks up rows. It is nil if there is none.
	Table *Table

	// Stateful is set if the step always runs as an operator, which has a store and processes its input in order. Each
	// output line of such a step stems from one input line, and keeps that line's order, key and headers. Like Name, the
	// field is filled in by the table of all steps.
	Stateful bool
	// Sums is set for every aggregate step, including one that computes no sum. An aggregate has two phases: one computes
	// partial results, and the other combines them into one output row for each group of lines.
	Sums bool
	// OneGroup is set if all lines form one group, so that the aggregate outputs a single row.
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
	// Live is set if the step's settings allow for late lines or have an idle timeout. Both apply only to unbounded input.
	Live bool
	// Idle is the idle timeout: how long a window stays open for a partition of the input that delivers no lines. Zero means
	// forever.
	Idle time.Duration
	// Sessions is set for session windows, which end at a gap in event time. A line that arrives later may close such a gap,
	// and so merge two windows into one.
	Sessions bool
}
