package api

import (
	"fmt"
	"strings"
	"time"
)

// Lag is the amount of a tap's input that has not been acked yet, like consumer lag in Kafka. It describes either one
// partition or the sum over several. The zero value means that the lag is unknown, which differs from a lag of 0.
//
// The struct tags named "doc" appear in the OpenAPI document. There, "of a sum" means that Lag covers several partitions.
type Lag struct {
	Unit string `json:"unit" doc:"bytes, offsets, entries or rows"`
	// Behind is the lag itself, in Unit.
	Behind int64 `json:"behind" doc:"input that is not acked yet"`
	Total  int64 `json:"total,omitempty" doc:"the whole input, the acked part included; absent if it has no end"`
	Files  int64 `json:"files,omitempty" doc:"files or objects that are not acked to their end"`
	// Done estimates how much of Behind has already reached the sinks. A block is acked only once all its lines are
	// stored, and a Parquet sink stores them only with their file, so the lag alone understates the progress.
	Done int64 `json:"done,omitempty" doc:"of a sum: an estimate of the part of behind whose lines have reached the sinks, though they are not acked yet"`

	AckedPerSecond  float64 `json:"acked_per_s,omitempty" doc:"how fast input was acked in the last seconds"`
	GrowthPerSecond float64 `json:"growth_per_s,omitempty" doc:"how fast the lag grows; negative while it shrinks, absent until it was measured twice"`
	CatchUpSeconds  float64 `json:"catch_up_seconds,omitempty" doc:"when the lag will be gone at this pace; absent if never, or not known"`
	// Far means that the tap would need more than 10 seconds to work off its lag, at the current rate of acks.
	Far bool `json:"far,omitempty" doc:"the lag is more than the tap gets acked in 10 seconds"`

	AgeSeconds float64 `json:"age_seconds" doc:"how long ago it was measured; of a sum, the oldest part"`
	// Old means that the lag cannot be measured at present, so the other fields hold the last known values.
	Old     bool `json:"old,omitempty" doc:"the tap's server or its node does not respond, so this is the last lag that is known"`
	Partial bool `json:"partial,omitempty" doc:"of a sum: the lag of some partitions is not known, so the true one may be larger"`
}

// Known reports whether the lag has been measured.
func (l Lag) Known() bool { return l.Unit != "" }

// Amount formats the lag in its unit, such as "3.2 MiB in 12 files" or "1 entry". It returns "-" if the lag is unknown.
func (l Lag) Amount() string {
	if !l.Known() {
		return "-"
	}
	text := l.formatAmount(l.Behind)
	if l.Files > 1 {
		text += " in " + Plural(l.Files, "file")
	}
	if l.Partial {
		text = "at least " + text
	}
	if l.Old {
		text += " (old)"
	}
	return text
}

// Percent returns the percentage of a bounded input that is done. It rounds down, so 100 means complete.
func (l Lag) Percent() int {
	return int(100 * float64(max(l.Total-l.Behind+l.Done, 0)) / float64(max(l.Total, 1)))
}

// Text describes the lag and its trend, such as "3.2 MiB behind, and catches up in 40s". For bounded input it describes
// the progress instead, such as "12 % done with 3.2 MiB, 40s left".
func (l Lag) Text() string {
	stale := l.Old
	l.Old = false // keep Amount from appending its own marker
	text := l.Amount() + " behind"
	if l.Total > 0 {
		text = fmt.Sprintf("%d %% done with %s", l.Percent(), l.formatAmount(l.Total))
	}
	switch {
	case stale:
		return text + ", as last measured"
	case l.Total > 0 && l.CatchUpSeconds > 0:
		return text + ", " + Seconds(l.CatchUpSeconds) + " left"
	case l.Total > 0:
		return text
	case l.GrowthPerSecond >= 0.5:
		return fmt.Sprintf("%s, and falls further behind by %s a second", text, l.formatAmount(int64(l.GrowthPerSecond+0.5)))
	case l.CatchUpSeconds > 0:
		return text + ", and catches up in " + Seconds(l.CatchUpSeconds)
	default:
		return text
	}
}

// formatAmount formats n in the unit of the lag.
func (l Lag) formatAmount(n int64) string {
	switch {
	case l.Unit == "bytes":
		return Size(n)
	case n != 1:
		return Count(uint64(n)) + " " + l.Unit
	case l.Unit == "entries":
		return "1 entry"
	}
	return "1 " + strings.TrimSuffix(l.Unit, "s")
}

// Seconds formats an estimated duration with fitting precision: "40s", "3m20s", "5h10m".
func Seconds(s float64) string {
	const year = 365 * 24 * 3600
	if s > year {
		return "more than a year"
	}
	d := max(time.Duration(s*float64(time.Second)).Round(time.Second), time.Second)
	if d < time.Hour {
		return d.String()
	}
	return strings.TrimSuffix(d.Round(time.Minute).String(), "0s")
}

// RoleLag is the lag of a tap, summed over its partitions.
type RoleLag struct {
	Role  string `json:"role"`
	Lag   Lag    `json:"lag,omitzero" doc:"absent if the lag of no partition is known"`
	Error string `json:"error,omitempty" doc:"why the lag of a partition cannot be measured now"`
	Text  string `json:"text" doc:"all of this as a sentence"`
}
