package write

import "weir/internal/connector"

// This file decides whether a file sink starts with an empty file. It does no I/O.

// startPolicy says what a sink does with the existing content of its file when it starts.
type startPolicy string

const (
	startResumeRun startPolicy = "resume"   // The same run restarts. Keep what it has written, and drop those records if they are redelivered.
	startAppend    startPolicy = "append"   // Keep everything.
	startRename    startPolicy = "rename"   // Preserve the output of another run under another name.
	startKeepAcked startPolicy = "continue" // A new run's taps continue where earlier runs stopped. Keep what those runs have acked.
	startEmpty     startPolicy = "empty"    // Discard everything.
	startReject    startPolicy = "refuse"   // Fail, because emptying the file would lose lines and keeping it would duplicate others.
)

// chooseStartPolicy picks the policy for a sink's file. The file is emptied only if every record in it will be read
// again. That is not so if a tap continues from a position stored outside weir, such as a Kafka consumer group's
// offsets.
//
// fresh means that the run starts from the beginning, because the Raft log has no tap checkpoint from a time when this
// sink was accepting records. Otherwise the run resumes. hasText means that the file is not empty.
func chooseStartPolicy(cfg FileConfig, fresh, hasText bool) startPolicy {
	switch {
	case !fresh:
		return startResumeRun
	case cfg.Append:
		return startAppend
	case cfg.Keep: // The output of another run must be preserved.
		return startRename
	case !cfg.upstream.Continues, !hasText: // No tap continues from an outside position, or there is nothing to lose.
		return startEmpty
	case cfg.upstream.Restarts: // One tap continues, while another delivers all of its input again.
		return startReject
	}
	return startKeepAcked
}

// FileConfigFor returns the configuration of a pipeline's sink that writes a single file.
func FileConfigFor(path string, env connector.SinkEnv) FileConfig {
	// env.Feed describes where the taps that feed the sink start reading.
	return FileConfig{Path: path, Append: env.Append, Keep: env.Keep, Header: env.Header, Log: env.Log, upstream: env.Feed, pipeline: env.Pipeline}
}

// SeriesConfigFor returns the configuration of a pipeline's sink that writes rotating files.
func SeriesConfigFor(path string, env connector.SinkEnv) SeriesConfig {
	return SeriesConfig{
		// owner describes this sink for a later run with --from-start. zone is the time zone of the dates in the files' names.
		Path: path, Size: env.Rotate.Size, Every: env.Rotate.Every, Header: env.Header, Log: env.Log, owner: newListingSinkInfo(env), zone: env.NameZone(),
	}
}
