package cli

import (
	"cmp"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"

	"weir/internal/platform"
	"weir/node/spec"
	"weir/topology"
)

// capacityDefault is how many requests a node of an http role makes at once, unless the file says otherwise (stream.CapacityDefault).
const capacityDefault = 50

// pipedBytesMax is how much is read of a pipeline file that is a pipe, in bytes. It is more than spec.Parse accepts.
const pipedBytesMax = 1 << 20

// loadOnce is loadSpec for a file that may be a pipe. A pipe is in no directory, so the paths in it are relative to the current one.
func loadOnce(path string, set map[string]string, w io.Writer) (*spec.File, error) {
	if !isStream(path) {
		return loadSpec(path, set, w)
	}
	const name = "(pipe)"
	f, err := parsePipe(path, name, set)
	if err == nil {
		err = f.Unset()
	}
	if err != nil {
		return nil, tell(w, problemsOf(name, err))
	}
	return f, tell(w, f.Lint())
}

// parsePipe reads the pipeline file at path, and calls it name.
func parsePipe(path, name string, set map[string]string) (*spec.File, error) {
	pipe, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer pipe.Close()
	text, err := io.ReadAll(io.LimitReader(pipe, pipedBytesMax))
	if err != nil {
		return nil, err
	}
	f, err := spec.Parse(name, text, set)
	if err != nil {
		return nil, err
	}
	own, _ := pipe.Stat()
	stdin, _ := os.Stdin.Stat() // without one, SameFile is false
	for role, r := range f.Roles {
		if r.Tap != nil && r.Tap.Stdin && os.SameFile(own, stdin) {
			return nil, fmt.Errorf("role %s reads stdin, which has brought the pipeline file: give that as <(COMMAND), or write it to a file", role)
		}
	}
	return f, nil
}

// onOneNode changes a file so that one node can serve it all. A program or an endpoint may spend its time waiting, so its role gets the
// processes and the capacity of all its nodes together. The exception is a program that stays and has keys: it may rely on getting all
// records of a key. The program of a whole role runs once, over all keys.
func onOneNode(f *spec.File) {
	for name, r := range f.Roles {
		keyed := slices.ContainsFunc(f.Pipeline.Keys, func(k topology.EdgeKey) bool { return k.To == name })
		switch {
		case r.Nodes < 2, r.Mode == topology.KindWhole:
		case r.HTTP != nil:
			r.Capacity = min(r.Nodes*cmp.Or(r.Capacity, capacityDefault), capacityMax)
		case (len(r.Exec) > 0 || r.Sh != "") && (r.Mode == topology.KindEach || !keyed):
			r.Procs = min(r.Nodes*cmp.Or(r.Procs, platform.CPUs()), procsMax)
			r.Capacity = min(r.Nodes*r.Capacity, capacityMax)
		}
		r.Nodes, r.Needs = 1, nil
		f.Roles[name] = r
	}
	// One node has all groups of an aggregate, so its partial sums need not be parted by key.
	f.Pipeline.Keys = slices.DeleteFunc(f.Pipeline.Keys, func(k topology.EdgeKey) bool { return f.Roles[k.To].IsTotal() })
	for i := range f.Pipeline.Roles {
		r := &f.Pipeline.Roles[i]
		r.Nodes, r.Needs = min(r.Nodes, 1), nil
	}
}

// isStream reports whether path names something that can be read only once, such as a pipe.
func isStream(path string) bool {
	fi, err := os.Stat(path)
	return err == nil && (spec.OwnStream(path) || fi.Mode()&(fs.ModeNamedPipe|fs.ModeSocket) != 0)
}
