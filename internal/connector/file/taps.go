package file

import (
	"errors"
	"os"
	"path/filepath"

	"weir/internal/base/glob"
	"weir/internal/base/keys"
	"weir/internal/connector"
	"weir/internal/connector/file/read"
	"weir/stream"
)

// TapKind reads or follows one file.
var TapKind = connector.Tap[string]{
	Name:    "file",
	Doc:     "A file to read.",
	Type:    pathType("tap: stdin"),
	Options: connector.TextOptions("follow", "from", "until", "columns", "hive"),
	Check:   checkFollow[string],
	Traits: func(path string, o connector.TapOptions) connector.TapTraits {
		return tapTraits(path, nil, o)
	},
	Open: func(path string, env connector.TapEnv) (stream.Tap, error) {
		if err := refuseStream(path, "tap: stdin"); err != nil {
			return nil, err
		}
		if env.Follow {
			if env.AnyRecords && env.Text.Numbered && env.Events == nil && env.DataDir == "" && !env.Alone {
				env.Text.Block = false // Its successor would have no journal, and single lines need none.
			}
			tap, err := read.FollowFile(path, env.Text, env.FromEnd)
			return limited(tap, err, env)
		}
		return read.File(path, env.Text)
	},
}

var (
	// GlobTapKind reads the files that match patterns.
	GlobTapKind = globKind("glob", "The files that match a pattern. ** is any number of directories.", keys.Reading(keys.OneOrMore, readGlobs))
	// DirectoryTapKind is another way to write a glob.
	DirectoryTapKind = globKind("directory", "All files of a directory.", keys.Reading(keys.TextSchema, readDirectory))
)

func globKind(name, doc string, patterns keys.Type[[]string]) connector.Tap[[]string] {
	return connector.Tap[[]string]{
		Name:    name,
		Doc:     doc,
		Type:    patterns,
		Options: connector.TextOptions("watch", "follow", "from", "until", "columns", "hive"),
		Check:   checkFollow[[]string],
		Traits:  func(patterns []string, o connector.TapOptions) connector.TapTraits { return tapTraits("", patterns, o) },
		Open: func(patterns []string, env connector.TapEnv) (stream.Tap, error) {
			if env.Follow {
				tap, err := read.FollowGlob(patterns, env.Text, env.FromEnd)
				return limited(tap, err, env)
			}
			return read.Glob(patterns, env.Text)
		},
	}
}

// limited applies until to the result of opening a tap with follow.
func limited(tap stream.Tap, err error, env connector.TapEnv) (stream.Tap, error) {
	switch {
	case err != nil || !env.UntilEnd:
		return tap, err
	case env.DataDir == "":
		return nil, &stream.ConfigError{Err: errors.New("until: end leaves what is open to the next run, so it needs --data-dir: " +
			"add that, or leave out follow and until")}
	}
	return read.UntilEnd(tap), nil
}

func checkFollow[S any](d *keys.Decoder, n keys.Node, _ S, o *connector.TapOptions) error {
	switch seen := keys.Of(n); {
	case o.Follow && o.CSV && !o.UntilEnd:
		return d.Fail(seen["csv"], "tap has csv, which goes with follow only beside until: end: "+
			"add that, or read a file that grows by {sh: 'tail -n +1 -f PATH', csv: true}")
	case o.Follow && o.Watch:
		return d.Fail(seen["watch"], "tap has follow, for files that grow, and watch, for files that come complete: leave one out")
	case !o.Follow && seen["from"] != nil:
		return d.Fail(seen["from"], "tap has from, which says where a followed file begins: add follow: true, or leave it out")
	case !o.Follow && o.UntilEnd:
		return d.Fail(seen["until"], "tap has until, which says where a followed file ends: add follow: true, or leave it out")
	}
	return nil
}

func tapTraits(path string, patterns []string, o connector.TapOptions) connector.TapTraits {
	endless := o.Follow && !o.UntilEnd || o.Watch
	takesTurns := o.Follow && patterns != nil
	return connector.TapTraits{
		Endless: endless, Suspends: o.UntilEnd, Resumes: true, Rereadable: !endless, StableIDs: true, Ordered: !o.Watch && !takesTurns,
		Sharable: true, Origin: true, WholeFiles: !o.Follow, Follows: o.Follow, Journals: takesTurns || o.UntilEnd || o.Follow && o.Events != nil,
		File: path, Globs: patterns, SkipsOld: o.FromEnd,
		Size: func() int64 { return read.Size(path, patterns) },
	}
}

func readDirectory(d *keys.Decoder, n keys.Node, key string) ([]string, error) {
	dir, err := d.Path(n, key)
	return []string{glob.Quote(dir) + "/*"}, err
}

// readGlobs reads a pattern or a list of them.
func readGlobs(d *keys.Decoder, n keys.Node, _ string) ([]string, error) {
	return keys.Items(d, keys.AsList(n), "glob", "['logs/*.txt']", func(v keys.Node) (string, error) {
		g, err := readPattern(d, v)
		if err != nil {
			return "", err
		}
		if err := glob.Check(g); err != nil && !d.Unresolved(g) {
			return "", d.Fail(v, "glob: %v", err)
		}
		return g, nil
	})
}

// readPattern reads one pattern. The name of the file's directory is no pattern, nor is a variable's value that names a directory or a file.
func readPattern(d *keys.Decoder, n keys.Node) (string, error) {
	text, err := d.Text(n, "glob")
	if err != nil {
		return "", err
	}
	pattern, err := d.ExpandBy(n, text, func(before, value, _ string) string {
		if quoted := glob.Quote(value); quoted != value {
			path, _ := glob.Prefix(before)
			if _, err := os.Lstat(d.Join(path + value)); err == nil {
				return quoted
			}
		}
		return value
	})
	if err == nil && pattern == "" {
		_, err = d.Expanded(n, "glob") // it says that the value is empty
	}
	if err != nil || filepath.IsAbs(pattern) {
		return pattern, err
	}
	return filepath.Join(glob.Quote(d.Dir), pattern), nil
}
