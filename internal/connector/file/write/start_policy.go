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
// again. That is not so if a tap delivers only new lines, as a webhook or a Kafka consumer group does, or if it reads a stream,
// which may have lost its earlier lines.
//
// isFreshRun is false if the run resumes, which it does if a tap has stored a checkpoint in the Raft log while this sink
// was accepting records. hasContent means that the file is not empty.
func chooseStartPolicy(cfg FileConfig, isFreshRun, hasContent bool) startPolicy {
	switch {
	case !isFreshRun:
		return startResumeRun
	case cfg.Append:
		return startAppend
	case hasContent && cfg.upstream.Continues && !cfg.upstream.Restarts:
		return startKeepAcked
	case cfg.Keep: // The output of another run must be preserved.
		return startRename
	case !hasContent:
		return startEmpty
	case cfg.upstream.Continues: // One tap continues, while another delivers all of its input again.
		return startReject
	case cfg.upstream.Streams:
		return startRename
	}
	return startEmpty
}

// FileConfigFor returns the configuration of a pipeline's sink that writes a single file.
func FileConfigFor(path string, env connector.SinkEnv) FileConfig {
	// env.Feed describes where the taps that feed the sink start reading.
	return FileConfig{
		Path: path, Append: env.Append, Keep: env.Keep, Header: env.Header, Log: env.Log,
		upstream: env.Feed, pipeline: env.Pipeline, published: env.PublishedName, hidesCopies: env.HidesCopies,
	}
}

// SeriesConfigFor returns the configuration of a pipeline's sink that writes rotating files.
func SeriesConfigFor(path string, env connector.SinkEnv) SeriesConfig {
	return SeriesConfig{
		// A later run with --from-start deletes the pipeline's output. owner tells it which pipeline wrote these files, and
		// whether deleting them is safe. zone is the time zone of the dates in the files' names.
		Path: path, Size: env.Rotate.Size, Every: env.Rotate.Every, Header: env.Header, Log: env.Log, pipelineInfo: newSinkRemovalInfo(env), zone: env.NameZone(),
		published: env.PublishedName,
	}
}
