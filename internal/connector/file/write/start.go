package write

import "weir/internal/connector"

// This file is pure: it decides whether a sink starts empty.

// start is what a sink does with the text that its file has.
type start string

const (
	startResume   start = "resume"   // Keep what this run has written, and drop those records if they come again.
	startAppend   start = "append"   // Keep all.
	startRename   start = "rename"   // Keep the output of another run under another name.
	startContinue start = "continue" // Keep what earlier runs have acked.
	startEmpty    start = "empty"
	startRefuse   start = "refuse" // To empty the file would lose lines, and to keep it would double others.
)

// startOf empties a file only if no tap can begin behind a record that the file has. fresh says that the log has no positions from a
// time when the sink took records.
func startOf(cfg FileConfig, fresh, hasText bool) start {
	switch {
	case !fresh:
		return startResume
	case cfg.Append:
		return startAppend
	case cfg.Keep:
		return startRename
	case !cfg.feed.Continues, !hasText:
		return startEmpty
	case cfg.feed.Restarts:
		return startRefuse
	}
	return startContinue
}

// FileConfigFor returns the settings of a pipeline's sink with one file.
func FileConfigFor(path string, env connector.SinkEnv) FileConfig {
	return FileConfig{Path: path, Append: env.Append, Keep: env.Keep, Header: env.Header, Log: env.Log, feed: env.Feed, pipeline: env.Pipeline}
}

// SeriesConfigFor returns the settings of a pipeline's sink with files that rotate.
func SeriesConfigFor(path string, env connector.SinkEnv) SeriesConfig {
	return SeriesConfig{
		Path: path, Size: env.Rotate.Size, Every: env.Rotate.Every, Header: env.Header, Log: env.Log, owner: ownerOf(env), zone: env.NameZone(),
	}
}
