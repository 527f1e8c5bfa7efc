package connector

import (
	"cmp"
	"fmt"
)

// RepeatHarm names the roles that are harmed if a tap delivers lines a second time. Everything that can repeat input
// consults it first. Package rerun computes it, and the zero value means that repeats do no harm.
type RepeatHarm struct {
	// SideEffect is a role with `idempotent: false`, which would repeat its calls.
	SideEffect string
	// Tables lists the tables without upsert, which would get their rows twice.
	Tables []string
	// Doubled is a sink of any kind that would store the lines twice.
	Doubled string
	// SplitTotal is a role that cannot add lines to totals that it has emitted, so that new lines get totals of their own. It is
	// the name in the plan, and SplitTotalName the one in the file. Both are "" if the user has accepted such totals.
	SplitTotal, SplitTotalName string
	// Total is a role whose totals in a table would count the lines twice.
	Total string
	// ResentTotal is a role that emits all its totals again after any input, even new input. ResentTo is a role with
	// `idempotent: false` that gets them. Either both are set or neither.
	ResentTotal, ResentTo string
	// BeforeUpsert lists the upsert tables and the roles that lead to them. Repeats do no harm there, but a replay of the
	// dead letters of the earlier lines would then overwrite newer rows.
	BeforeUpsert []string

	// Changed is the tap's key "changed".
	Changed string
	// Confirmation tells the user how to accept repeated calls. IsConfirmed means that the user has done so.
	Confirmation string
	IsConfirmed  bool
}

// ConfirmByFlag is the Confirmation of weir run and weir up.
const ConfirmByFlag = "confirm with --allow-duplicates"

// RejectRepeat returns the message for input that would repeat the calls of h.SideEffect, or "" if it may be read. cause
// is a clause that says what would happen.
func (h RepeatHarm) RejectRepeat(cause string) string {
	if h.SideEffect == "" || h.IsConfirmed {
		return ""
	}
	return fmt.Sprintf("%s, and may repeat calls of role %s, which has idempotent: false: "+
		"remove the lines that have had their call, and %s", cause, h.SideEffect, h.Confirmation)
}

// RejectResentTotals returns the message for more input after h.ResentTotal has emitted, or "" if it may be read.
func (h RepeatHarm) RejectResentTotals() string {
	if h.ResentTo == "" || h.IsConfirmed {
		return ""
	}
	return fmt.Sprintf("more lines would send all totals for the upsert table through role %s again, which has idempotent: false: "+
		"to repeat those calls, %s", h.ResentTo, h.Confirmation)
}

// RejectSplitTotal returns the message for a scheduled run that finds new input after h.SplitTotal has emitted.
func (h RepeatHarm) RejectSplitTotal() string {
	return fmt.Sprintf("role %s has emitted its totals, and the new lines would get a partial total beside them: "+
		"for one total of all input, write it to a table with upsert, or start over with weir apply --from-start; "+
		"for a total of each run, use weir apply --keep-results %[1]s", h.SplitTotalName)
}

// RejectDoubling returns the message for rows that some role would get twice, or "" if they may be read. cause is a clause that
// says what would happen.
func (h RepeatHarm) RejectDoubling(cause string) string {
	role := cmp.Or(h.Doubled, h.SideEffect)
	if role == "" || h.IsConfirmed {
		return ""
	}
	remedy := h.Confirmation
	if remedy == ConfirmByFlag {
		remedy = "start over with --from-start, or " + remedy
	}
	return fmt.Sprintf("%s, so role %s would get rows twice: %s", cause, role, remedy)
}
