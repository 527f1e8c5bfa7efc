// Package jobs declares the tap of jobs and the sink of their results. Package internal/jobs implements both.
package jobs

import (
	"time"

	"weir/consensus/state"
	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/jobs"
	"weir/stream"
	"weir/topology"
)

const (
	// jobsMax is the highest max.
	jobsMax = 10_000_000
	// historyMax is how many ended ones are kept by default, and the most.
	historyMax = 10_000
	// bytesMin holds the largest job, and bytesMax fits an int of 32 bits.
	bytesMin, bytesMax = 128 << 10, 2000 << 20
	// timeoutMax is the longest timeout of a job.
	timeoutMax = time.Hour
)

// TapSettings limits the jobs of a pipeline.
type TapSettings struct {
	Max     int           // that have not ended
	History int           // that have ended and are kept
	Timeout time.Duration `json:",omitempty"` // of each; 0 = none
	Bytes   int           `json:",omitempty"` // of those that have not ended; 0 = the default
	Partial bool          `json:",omitempty"` // a result is enough, though a part of the job failed

	hasMax   bool // The file sets Max.
	schedule topology.Schedule
}

func defaults() *TapSettings { return &TapSettings{Max: state.JobsMaxUnset, History: historyMax} }

// limits returns the settings as the log has them, where JobsMaxUnset without Bytes stands for both defaults.
func (s *TapSettings) limits() *topology.Jobs {
	limits := &topology.Jobs{Max: s.Max, Bytes: s.Bytes, History: s.History, Timeout: s.Timeout, Partial: s.Partial}
	switch {
	case s.Max != state.JobsMaxUnset:
	case s.hasMax && s.Bytes == 0:
		limits.Bytes = state.BacklogBytesDefault
	case !s.hasMax && state.NeedsBacklog(topology.Jobs{Bytes: s.Bytes}): // A file of 0.3.0 keeps its limits.
		limits.Max = state.JobsMaxDefault
	}
	return limits
}

func (s *TapSettings) keys() keys.Set {
	return keys.Set{
		"max":     keys.Count(jobsMax).Bind(&s.Max, keys.TuningOnly, "How many jobs may be unfinished at once.").OnPresent(func() { s.hasMax = true }),
		"bytes":   keys.Size(bytesMax).WithCheck(checkBytes).Bind(&s.Bytes, keys.TuningOnly, "The maximum total size of all unfinished jobs, as in 1GiB."),
		"history": keys.Count(historyMax).Bind(&s.History, keys.TuningOnly, "How many ended jobs the cluster keeps."),
		"timeout": keys.Duration(timeoutMax).Bind(&s.Timeout, keys.TuningOnly, "How long a job may take, as in 5m."),
		"partial": keys.Flag.Bind(&s.Partial, keys.TuningOnly, "Counts a job as done if it has any result, even if one of its branches failed."),
	}.With(s.scheduleKeys())
}

func checkBytes(d *keys.Decoder, n keys.Node, bytes int) error {
	if bytes < bytesMin {
		return d.Errorf(n, "bytes must be at least %dKiB, so that the largest job fits", bytesMin>>10)
	}
	return nil
}

// TapKind reads the jobs in the cluster's log.
var TapKind = connector.Tap[*TapSettings]{
	Name:    "jobs",
	Doc:     "Accepts jobs from weir submit and the HTTP API.",
	Type:    keys.Object[TapSettings]{Keys: (*TapSettings).keys, Default: *defaults(), Check: checkSchedule}.Type(),
	Bare:    defaults,
	Ignores: []string{"csv"},
	Traits: func(s *TapSettings, _ connector.TapOptions) connector.TapTraits {
		return connector.TapTraits{
			Endless: true, Resumes: true, StableIDs: true, Remote: true, Messages: true, Jobs: s.limits(), Schedule: s.schedule,
		}
	},
	Open: func(*TapSettings, connector.TapEnv) (stream.Tap, error) { return new(jobs.Tap), nil },
}

// SinkKind stores the results of jobs.
var SinkKind = connector.Sink[bool]{
	Name: "result",
	Doc:  "Returns the record to the job's submitter, as a result.",
	Type: keys.Flag,
	Bare: connector.NoSettings,
	Traits: func(bool, connector.SinkOptions) connector.SinkTraits {
		return connector.SinkTraits{Repeats: connector.DuplicatesNever, Results: true}
	},
	Open: func(bool, connector.SinkEnv) (stream.Sink, error) { return new(jobs.Sink), nil },
}
