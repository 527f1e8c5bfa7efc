package letters

import (
	"cmp"
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"weir/internal/base/atomicfile"
	"weir/internal/dead"
	"weir/internal/record/fileref"
	"weir/stream"
)

// storeFileTimeout replaces storeTimeout if the other node must download files first. A download that stalls fails much
// sooner by itself.
const storeFileTimeout = 24 * time.Hour

// storeTimeoutFor returns how long another node may take to store dead letters.
func storeTimeoutFor(letters ...wireLetter) time.Duration {
	refersToOutput := func(w wireLetter) bool {
		content, _ := dead.Decode(w.Record) // The other node reports a damaged record.
		ref, _ := fileref.Of(content.Header)
		return ref.Kind == fileref.Output
	}
	if slices.ContainsFunc(letters, refersToOutput) {
		return storeFileTimeout
	}
	return storeTimeout
}

// holdsFile reports whether this node keeps a file for a stored dead letter.
func (ls *Letters) holdsFile(l dead.Letter) bool {
	ref, _ := fileref.Of(l.Header)
	if ref.Kind != fileref.Output {
		return false
	}
	_, err := os.Stat(ls.Store.FilePath(ref.Digest))
	return err == nil
}

// saveFile durably stores at path the program output that a dead letter refers to. If no node has that output any more, the
// dead letter is stored without it.
func (ls *Letters) saveFile(ctx context.Context, w wireLetter, header map[string]string, path string) error {
	if ref, _ := fileref.Of(header); w.FileHolder != "" {
		ref.Owner, header = string(w.FileHolder), maps.Clone(header)
		header[fileref.Header] = ref.String()
	}
	dir := filepath.Dir(path)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	if err := atomicfile.SyncDir(filepath.Dir(dir)); err != nil {
		return err
	}
	f, err := os.CreateTemp(dir, "partial-")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name()) // fails after the rename
	scope := ls.Files.NewScope(w.Letter.Pipeline)
	defer scope.Close()
	if err = scope.SaveAs(ctx, header, f); err == nil {
		err = atomicfile.Sync(f)
	}
	closeErr := f.Close()
	switch err := cmp.Or(err, closeErr); {
	case stream.IsPoison(err) && w.FileHolder == "":
		ls.Log.Warn("a dead letter is stored without its file, and cannot be replayed", "pipeline", w.Letter.Pipeline, "err", err)
		return nil
	case err != nil:
		return err
	}
	return atomicfile.Rename(f.Name(), path, true)
}
