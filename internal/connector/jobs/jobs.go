// Package jobs declares two connectors: the tap that reads submitted jobs, and the sink that returns their results.
// Package internal/jobs implements both.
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
	// maxUnfinishedJobs is the upper limit for the key "max".
	maxUnfinishedJobs = 10_000_000
	// maxHistory is both the default and the upper limit for the key "history", the number of finished jobs to retain.
	maxHistory = 10_000
	// minBacklogBytes and maxBacklogBytes limit the key "bytes". The minimum holds the largest possible job, and the
	// maximum fits in a 32-bit int.
	minBacklogBytes, maxBacklogBytes = 128 << 10, 2000 << 20
	// maxJobTimeout is the upper limit for the key "timeout".
	maxJobTimeout = time.Hour
)

// TapSettings holds the pipeline file settings of a jobs tap, most of which limit the pipeline's jobs.
type TapSettings struct {
	Max     int           // the maximum number of unfinished jobs
	History int           // the number of finished jobs to retain
	Timeout time.Duration `json:",omitempty"` // per job; 0 means none
	Bytes   int           `json:",omitempty"` // the maximum total size of unfinished jobs; 0 means the default
	// Partial makes a job succeed if it has any result, even if one of its branches failed.
	Partial bool `json:",omitempty"`

	hasMax   bool              // The pipeline file sets Max explicitly.
	schedule topology.Schedule // when the tap submits a job by itself, as cron would; zero for never
}

func defaultSettings() *TapSettings {
	return &TapSettings{Max: state.JobsMaxUnset, History: maxHistory}
}

// limits converts the settings to the form that the Raft log stores.
//
// The log has no flag that says that the file omits "max". Releases before 0.4.0 stored their default of 10,000 in that
// case, so this number (state.JobsMaxUnset) serves as the marker. Together with Bytes == 0, it means that both limits
// have their current defaults.
func (s *TapSettings) limits() *topology.Jobs {
	limits := &topology.Jobs{Max: s.Max, Bytes: s.Bytes, History: s.History, Timeout: s.Timeout, Partial: s.Partial}
	switch {
	// Any other Max is stored as it is.
	case s.Max != state.JobsMaxUnset:
	// The user really wrote "max: 10000". Store the default of Bytes explicitly, so that the pair is not the marker.
	case s.hasMax && s.Bytes == 0:
		limits.Bytes = state.BacklogBytesDefault
	// The file sets only "bytes", so the pair is not the marker, and Max would count as 10,000. That is right for a file
	// that was written for 0.3.0, which keeps its limits. But if Bytes exceeds what releases before 0.4.0 allow, which
	// NeedsBacklog reports, the file is meant for a newer release and gets the newer default.
	case !s.hasMax && state.NeedsBacklog(topology.Jobs{Bytes: s.Bytes}):
		limits.Max = state.JobsMaxDefault
	}
	return limits
}

// keys declares the tap's keys in the pipeline file. TuningOnly marks a key whose value affects no results.
func (s *TapSettings) keys() configkey.Set {
	return configkey.Set{
		"max": configkey.Count(maxUnfinishedJobs).Bind(&s.Max, configkey.TuningOnly,
			"How many jobs may be unfinished at once.").OnPresent(func() { s.hasMax = true }),
		"bytes": configkey.Size(maxBacklogBytes).WithCheck(checkBytes).Bind(&s.Bytes, configkey.TuningOnly,
			"The maximum total size of all unfinished jobs, as in 1GiB."),
		"history": configkey.Count(maxHistory).Bind(&s.History, configkey.TuningOnly, "How many finished jobs the cluster keeps."),
		"timeout": configkey.Duration(maxJobTimeout).Bind(&s.Timeout, configkey.TuningOnly, "How long a job may take, as in 5m."),
		"partial": configkey.Flag.Bind(&s.Partial, configkey.TuningOnly, "Counts a job as done if it has any result, even if one of its branches failed."),
	}.With(s.scheduleKeys())
}

func checkBytes(d *configkey.Decoder, n configkey.Node, bytes int) error {
	if bytes < minBacklogBytes {
		return d.Errorf(n, "bytes must be at least %dKiB, so that the largest job fits", minBacklogBytes>>10)
	}
	return nil
}

// TapKind declares the jobs tap, which reads the jobs in the cluster's Raft log.
var TapKind = connector.Tap[*TapSettings]{
	Name: "jobs",
	Doc:  "Accepts jobs from weir submit and the HTTP API.",
	Type: configkey.Object[TapSettings]{Keys: (*TapSettings).keys, Default: *defaultSettings(), Check: finalizeSchedule}.Type(),
	// Bare supplies the settings for "tap: jobs" without a value.
	Bare:    defaultSettings,
	Ignores: []string{"csv"}, // has no effect, but an earlier release accepted it
	Traits: func(s *TapSettings, _ connector.TapOptions) connector.TapTraits {
		// The tap is unbounded (Endless), and after a crash it continues (Resumes) with the same record IDs. All nodes see
		// the same jobs (Remote), and each job is one record (Messages).
		return connector.TapTraits{
			Endless: true, Resumes: true, StableIDs: true, Remote: true, Messages: true, Jobs: s.limits(), Schedule: s.schedule,
		}
	},
	Open: func(*TapSettings, connector.TapEnv) (stream.Tap, error) { return new(jobs.Tap), nil },
}

// SinkKind declares the result sink, which stores the results of jobs.
var SinkKind = connector.Sink[bool]{
	Name: "result",
	Doc:  "Returns the record to the job's submitter, as a result.",
	Type: configkey.Flag,
	// Bare allows "sink: result" without a value.
	Bare: connector.NoSettings,
	Traits: func(bool, connector.SinkOptions) connector.SinkTraits {
		return connector.SinkTraits{Repeats: connector.DuplicatesNever, Results: true} // Results: each record goes to its job's submitter.
	},
	Open: func(bool, connector.SinkEnv) (stream.Sink, error) { return new(jobs.Sink), nil },
}
