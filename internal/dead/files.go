package dead

import (
	"os"
	"path/filepath"

	"weir/internal/record/fileref"
)

// FilesDir names the directory, beside a store's file, for the program outputs that its dead letters refer to. Such an output
// is too large for a record, and its producer deletes it once the dead letter is stored. Each is named by its digest.
const FilesDir = "dead-files"

// FilePath returns where the store keeps the file with the given digest.
func (s *Store) FilePath(digest string) string {
	return filepath.Join(s.filesDir, digest)
}

// PinFile returns the path at which the caller must create the file that a record's headers refer to, before it stores the
// dead letter. The path is "" if the record needs no file, or if the store has it already. After unpin, the file is
// deleted as soon as no dead letter refers to it.
func (s *Store) PinFile(header map[string]string) (missingPath string, unpin func()) {
	s.adjustFileUses(header, 1)
	if ref, _ := fileref.Of(header); ref.Kind == fileref.Output {
		if _, err := os.Stat(s.FilePath(ref.Digest)); err != nil {
			missingPath = s.FilePath(ref.Digest)
		}
	}
	return missingPath, func() { s.adjustFileUses(header, -1) }
}

// adjustFileUses counts the users of the file that a record's headers refer to, if any, and deletes it after the last.
func (s *Store) adjustFileUses(header map[string]string, n int) {
	ref, _ := fileref.Of(header)
	if ref.Kind != fileref.Output {
		return
	}
	s.filesMu.Lock()
	defer s.filesMu.Unlock()
	if s.fileUses[ref.Digest] += n; s.fileUses[ref.Digest] == 0 {
		delete(s.fileUses, ref.Digest)
		_ = os.Remove(s.FilePath(ref.Digest)) // The next Open tries again.
	}
}

// removeUnusedFiles deletes the files that a crash has left without a dead letter.
func (s *Store) removeUnusedFiles() {
	entries, _ := os.ReadDir(s.filesDir) // The directory rarely exists.
	for _, e := range entries {
		if s.fileUses[e.Name()] == 0 {
			_ = os.Remove(s.FilePath(e.Name()))
		}
	}
}
