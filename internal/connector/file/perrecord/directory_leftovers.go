package perrecord

// A directory sink locks each temporary file while it writes it, so an unlocked one was left by a killed sink. Removing it
// loses nothing: its record was never acked. Searching the entire tree would take longer with every output, so a sink
// searches only these directories:
//
//   - The top directory, when it opens and closes.
//   - The subdirectories in which a killed sink was writing. Each Write lists them in a temporary file at the top.
//   - A subdirectory before it first writes there, because a power failure may have lost that list.
//
// Errors are ignored, since the files that stay behind are hidden and do no harm.

import (
	"crypto/rand"
	"io"
	"os"
	"path/filepath"
	"strings"

	"weir/internal/connector/file/diskio"
)

const (
	// dirListSuffix ends the name of a list of subdirectories. Each relative path in it is followed by a zero byte.
	dirListSuffix = ".dirs"
	// maxDirListBytes limits how much of a list is read.
	maxDirListBytes = 16 << 20
	// maxSearchedDirs is how many subdirectories a sink remembers having searched.
	maxSearchedDirs = 1 << 14
)

// enterSubdirs must be called before temporary files are created in subdirectories, and leave once those are gone.
func (s *directorySink) enterSubdirs(subdirs map[string]bool) (leave func()) {
	if len(subdirs) == 0 {
		return func() {}
	}
	if s.searchedDirs == nil || len(s.searchedDirs) > maxSearchedDirs {
		s.searchedDirs = make(map[string]bool)
	}
	var names []byte
	for name := range subdirs {
		names = append(append(names, name...), 0)
		if !s.searchedDirs[name] {
			s.searchedDirs[name] = true
			removeStaleTempFiles(filepath.Join(s.cfg.Path, name))
		}
	}
	path := filepath.Join(s.cfg.Path, tempFilePrefix+rand.Text()+dirListSuffix)
	list, err := diskio.OS{}.Open(path)
	if err != nil {
		return func() {}
	}
	_ = list.Lock()
	_, _ = list.WriteAt(names, 0)
	return func() {
		_ = os.Remove(path)
		_ = list.Close()
	}
}

// removeStaleTempFiles removes the unlocked temporary files in dir, and in the subdirectories that those list.
func removeStaleTempFiles(dir string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), tempFilePrefix) || !e.Type().IsRegular() {
			continue
		}
		f, err := openForLocking(filepath.Join(dir, e.Name()))
		if err != nil {
			continue
		}
		if diskio.FileOf(f).Lock() == nil {
			if strings.HasSuffix(e.Name(), dirListSuffix) {
				searchListedDirs(dir, f)
			}
			_ = os.Remove(f.Name())
		}
		_ = f.Close() // Nothing was written.
	}
}

func searchListedDirs(top string, list io.Reader) {
	names, _ := io.ReadAll(io.LimitReader(list, maxDirListBytes))
	for name := range strings.SplitSeq(string(names), "\x00") {
		if filepath.IsLocal(name) {
			removeStaleTempFiles(filepath.Join(top, name))
		}
	}
}
