package spec

// Sinks, and what taps and sinks have in common. Pure but for variables of the environment.

import (
	"path/filepath"
	"slices"
	"strings"
)

// OwnStream reports whether a path, such as /dev/stdin, is another stream in each process that opens it. A node that
// `weir up` started has /dev/null there, and not what the author of the file meant.
func OwnStream(path string) bool {
	path = filepath.Clean(path)
	if slices.Contains([]string{"/dev/stdin", "/dev/stdout", "/dev/stderr"}, path) {
		return true
	}
	return slices.ContainsFunc([]string{"/dev/fd/", "/proc/self/fd/", "/proc/thread-self/fd/"}, func(dir string) bool {
		return strings.HasPrefix(path, dir)
	})
}

// filePath reads the path of a tap or a sink. It refuses a stream of the process: word is what to write instead.
func (d *decoder) filePath(to *string, word string) reader {
	return func(_, v yamlNode) (err error) {
		*to, err = d.path(v, "file")
		if err == nil && OwnStream(*to) {
			err = d.fail(v, "file is %s, which each process has its own of: write %s", *to, word)
		}
		return err
	}
}

// sink reads "stdout", "discard" or a mapping.
func (d *decoder) sink(n yamlNode) (*Sink, error) {
	switch text, _ := scalar(n); text {
	case "stdout":
		return &Sink{Stdout: true}, nil
	case "discard":
		return &Sink{Discard: true}, nil
	case "result":
		return &Sink{Result: true}, nil
	}
	var s Sink
	kinds := []string{"file", "directory", "stdout", "discard", "result", "postgres", "sqlite", "redis", "s3", "kafka", "http", "exec", "sh"}
	err := d.one(n, "sink", kinds, keys{
		"file":      d.filePath(&s.File, "sink: stdout"),
		"directory": withKey(&s.Directory, d.path),
		"name": func(_, v yamlNode) (err error) {
			if s.Name, err = d.expanded(v, "name"); err == nil && !d.open(s.Name) {
				if wrong := CheckFileName(s.Name); wrong != nil {
					err = d.fail(v, "name is %q: %v", clip(s.Name), wrong)
				}
			}
			return err
		},
		"append":   d.either(&s.Append, "true", "true", "false"),
		"header":   into(&s.Header, d.headerLine),
		"rotate":   into(&s.Rotate, d.rotate),
		"stdout":   d.flag(&s.Stdout),
		"discard":  d.flag(&s.Discard),
		"result":   d.flag(&s.Result),
		"postgres": into(&s.Postgres, d.postgres),
		"sqlite":   into(&s.SQLite, d.sqlite),
		"redis":    into(&s.Redis, d.redisStream),
		"s3":       into(&s.S3, d.s3Sink),
		"kafka":    into(&s.Kafka, d.kafkaSink),
		"http":     into(&s.HTTP, d.endpoint),
		"exec":     into(&s.Exec, d.argv),
		"sh":       withKey(&s.Sh, d.text),
	}, "sink-grace")
	switch seen := keysOf(n); {
	case err != nil:
	case seen["name"] != nil && s.Directory == "":
		err = d.fail(seen["name"], "sink has name, which goes with directory")
	case s.Directory != "" && s.Name == "":
		s.Name = fileNameDefault
	}
	if err == nil {
		err = d.checkFileKeys(n, &s)
	}
	return &s, err
}

// one reads the mapping n that has exactly one of kinds.
func (d *decoder) one(n yamlNode, what string, kinds []string, known keys, later ...string) error {
	if s, ok := scalar(n); ok {
		if slices.Contains(later, s) {
			return d.notYet(n, s)
		}
		return d.fail(n, "%s must say which, as in {%s: PATH}, not %q", what, kinds[0], s)
	}
	if err := d.mapping(n, what, known, later...); err != nil {
		return err
	}
	seen := keysOf(n)
	if given := slices.DeleteFunc(slices.Clone(kinds), func(kind string) bool { return seen[kind] == nil }); len(given) != 1 {
		return d.fail(n, "%s must have exactly one of %s", what, list(kinds))
	}
	return nil
}

// yes reads true, the only value of keys such as shared.
func (d *decoder) yes(n yamlNode, what string) error {
	_, err := d.word(n, what, []string{"true"})
	return err
}
