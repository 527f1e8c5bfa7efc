package passes

import (
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"weir/internal/base/glob"
	"weir/internal/connector"
	"weir/internal/connector/kinds"
	"weir/node"
	"weir/node/spec"
	"weir/stream"
	"weir/topology"
)

// stdinName stands for standard input among the files.
const stdinName = "stdin"

// listMax is how long the objects of a run may take to list. Nothing else is done meanwhile.
const listMax = 15 * time.Second

// input is the files of a run's taps, as they were at its start.
type input struct {
	file    *spec.File
	files   map[string]os.FileInfo // by path
	objects map[string]string      // their versions, by address

	stdin     *os.File
	stdinRole string // "": no tap reads stdin
	stdinAt   int64  // where the run has begun to read it
}

// lookAt notes the input of f. It returns an error if that cannot be read again.
func lookAt(f *spec.File, stdin *os.File) (_ *input, err error) {
	in := &input{file: f, stdin: stdin}
	for _, role := range f.Pipeline.Roles {
		switch t := kinds.OfTap(f.Roles[role.Name].Tap); {
		case role.Kind != topology.KindTap, t.Rereadable:
		case t.Stdin:
			in.stdinRole = role.Name
			in.stdinAt, _ = stdin.Seek(0, io.SeekCurrent) // list refuses what has no place
		case t.Resumes && !t.Endless:
			return nil, fmt.Errorf("the input of tap %s may have changed unnoticed, so its records cannot be read again", role.Name)
		default:
			return nil, fmt.Errorf("tap %s is live, so its records cannot be read again", role.Name)
		}
	}
	if in.files, err = in.list(); err == nil {
		in.objects, err = in.versions()
	}
	return in, err
}

// Files returns the local files that the taps of f read, by path. It fails if one of them is no regular file.
func Files(f *spec.File) (map[string]os.FileInfo, error) { return (&input{file: f}).list() }

// list returns the files as they are now. It leaves out those that the pipeline writes, as a tap does.
func (in *input) list() (map[string]os.FileInfo, error) {
	files := make(map[string]os.FileInfo)
	if in.stdinRole != "" {
		info, err := in.stdin.Stat()
		if err != nil || !info.Mode().IsRegular() {
			return nil, fmt.Errorf("%s is not a file, so it cannot be read again", stdinName)
		}
		files[stdinName] = info
	}
	var written []os.FileInfo
	for _, r := range in.file.Roles {
		if info, err := os.Stat(kinds.OfSink(r.Sink).File); err == nil {
			written = append(written, info)
		}
	}
	for _, path := range in.paths() {
		switch info, err := os.Stat(path); {
		case err != nil, info.IsDir(): // its tap says what is wrong
		case slices.ContainsFunc(written, func(w os.FileInfo) bool { return os.SameFile(w, info) }):
		case !info.Mode().IsRegular():
			return nil, fmt.Errorf("%s is not a file, so it cannot be read again", path)
		default:
			files[path] = info
		}
	}
	return files, nil
}

// versions returns the objects as they are now.
func (in *input) versions() (map[string]string, error) {
	all := make(map[string]string)
	for _, r := range in.file.Roles {
		t := kinds.OfTap(r.Tap)
		if t.Versions == nil {
			continue
		}
		late := fmt.Errorf("%s was not listed within %v, so it cannot be read again", strings.Join(t.Objects, ", "), listMax)
		ctx, cancel := context.WithTimeoutCause(context.Background(), listMax, late)
		versions, err := t.Versions(ctx, in.file.S3Series())
		cancel()
		if err != nil {
			return nil, err
		}
		maps.Copy(all, versions)
	}
	return all, nil
}

// paths returns what the taps name.
func (in *input) paths() (paths []string) {
	for _, r := range in.file.Roles {
		t := kinds.OfTap(r.Tap)
		if t.File != "" {
			paths = append(paths, t.File)
		}
		for _, pattern := range t.Globs {
			words, _ := glob.Find(pattern) // its tap says what is wrong
			for _, w := range words {
				paths = append(paths, w.Paths...)
			}
		}
	}
	return paths
}

// unchanged returns an error that names a file which has changed, come or gone since the start.
func (in *input) unchanged() error {
	now, err := in.list()
	if err != nil {
		return err
	}
	for _, path := range slices.Concat(slices.Sorted(maps.Keys(in.files)), slices.Sorted(maps.Keys(now))) {
		was, is := in.files[path], now[path]
		if was == nil || is == nil || !os.SameFile(was, is) || was.Size() != is.Size() || !was.ModTime().Equal(is.ModTime()) {
			return fmt.Errorf("%s has changed since the run began, so the same input cannot be read again", path)
		}
	}
	objects, err := in.versions()
	if err != nil {
		return err
	}
	for _, path := range slices.Concat(slices.Sorted(maps.Keys(in.objects)), slices.Sorted(maps.Keys(objects))) {
		if in.objects[path] != objects[path] {
			return fmt.Errorf("%s has changed since the run began, so the same input cannot be read again", path)
		}
	}
	return nil
}

// rewind returns the Adopt of the role that reads stdin. Each further pass gets a new tap, since a tap reads stdin only once. Its blocks
// may end elsewhere, so its records have IDs of their own and all that comes of them is held.
func (in *input) rewind(role node.Role) func(topology.Pipeline, topology.Role) (node.Role, error) {
	pass := in.file.Pipeline.Name
	anew := connector.AbilitiesOf(role.Tap).Anew
	return func(p topology.Pipeline, _ topology.Role) (node.Role, error) {
		switch {
		case p.Name == pass:
		case anew == nil:
			return role, fmt.Errorf("this tap cannot read %s again", stdinName)
		default:
			role.Tap = &rewound{Tap: anew(in.stdin), in: in}
			role.Cut = nil
			pass = p.Name
		}
		return role, nil
	}
}

// rewound is a tap of stdin that begins where the first pass began.
type rewound struct {
	stream.Tap
	in     *input
	opened bool
}

func (*rewound) Replayable() bool { return false }

// Open is called when the tap of the pass before has ended.
func (t *rewound) Open(ctx context.Context, partition string, after stream.Position) (stream.Reader, error) {
	if !t.opened {
		if _, err := t.in.stdin.Seek(t.in.stdinAt, io.SeekStart); err != nil {
			return nil, fmt.Errorf("read %s again: %w", stdinName, err)
		}
	}
	t.opened = true
	return t.Tap.Open(ctx, partition, after)
}
