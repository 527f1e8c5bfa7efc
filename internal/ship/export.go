package ship

import (
	"bufio"
	"context"
	"fmt"
	"io"
)

// Export writes a bundle in the form that Import reads, after downloading what the cache lacks.
func (s *Store) Export(ctx context.Context, hash string, w io.Writer) error {
	lease, err := s.acquireBundle(ctx, hash, false) // without a working copy
	if err != nil {
		return err
	}
	defer lease.release()
	cache, err := s.findAndOpenCache(false) // The directory exists.
	if err != nil {
		return err
	}
	out := bufio.NewWriterSize(w, streamBufferBytes)
	if err := lease.manifest.writeTo(out); err != nil {
		return err
	}
	for _, entry := range lease.manifest.uniqueFiles {
		if !cache.verifyOrRemove(entry.hash) {
			return fmt.Errorf("the cached copy of %q is damaged: try again", entry.name)
		}
		if err := cache.sendFile(out, fileRequest{Hash: entry.hash, Size: entry.size}); err != nil {
			return err
		}
	}
	return out.Flush()
}
