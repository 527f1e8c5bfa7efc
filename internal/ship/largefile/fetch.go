package largefile

import (
	"cmp"
	"context"
	"crypto/rand"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"weir/internal/record/fileref"
)

const (
	// maxPrefetches covers the next record, and one that a handler has taken but not yet opened.
	maxPrefetches = 2
	// prefetchLifetime is how long a prefetch outlasts its latest announcement. Its record has gone to another node by then.
	prefetchLifetime = 2 * time.Second
)

// prefetch is a file that is fetched before a handler needs it.
type prefetch struct {
	expiry *time.Timer // calls cancel
	cancel context.CancelFunc
	result chan *File // unbuffered; delivers the file, or is closed if there is none
}

// prefetchKey includes the path, because objects without a version may have equal references.
func prefetchKey(header map[string]string) string {
	return header[fileref.Header] + "\x00" + header[fileref.HeaderPath]
}

// Open returns the content of a reference as a local file, which it downloads if necessary. Errors have a class of package
// stream.
func (s *Scope) Open(ctx context.Context, header map[string]string) (*File, error) {
	s.mu.Lock()
	p := s.prefetches[prefetchKey(header)]
	delete(s.prefetches, prefetchKey(header))
	s.mu.Unlock()
	if p != nil {
		p.expiry.Stop()
		defer context.AfterFunc(ctx, p.cancel)()
		if f := <-p.result; f != nil {
			return f, nil
		}
	}
	f, err := s.fetch(ctx, header)
	return f, s.scratchError(err)
}

// Prefetch announces that Open will soon be called for a reference. The announcement must be repeated until then. ctx is
// that of the role.
func (s *Scope) Prefetch(ctx context.Context, header map[string]string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	key := prefetchKey(header)
	if p := s.prefetches[key]; p != nil {
		p.expiry.Reset(prefetchLifetime)
		return
	}
	if len(s.prefetches) == maxPrefetches || s.closed {
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	p := &prefetch{expiry: time.AfterFunc(prefetchLifetime, cancel), cancel: cancel, result: make(chan *File)}
	s.prefetches[key] = p
	s.background.Go(func() { // exits when Open has the file, or on cancel
		defer cancel()
		f, _ := s.fetch(ctx, header) // After a failure, Open tries again and reports the error.
		select {
		case p.result <- f:
			return
		case <-ctx.Done():
		}
		if close(p.result); f != nil {
			f.Close()
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.prefetches[key] == p {
			delete(s.prefetches, key)
		}
	})
}

// fetch opens a file in place, or downloads it into the scratch directory.
func (s *Scope) fetch(ctx context.Context, header map[string]string) (*File, error) {
	r := s.newRequest(header)
	if local, err := r.locate(ctx); local != nil || err != nil {
		return local, err
	}
	scratch, err := s.openScratch(ctx)
	if err != nil {
		return nil, err
	}
	if scratch.FreeBytes() < r.ref.Size { // Filling the disk would also fail the work in progress.
		return nil, &os.PathError{Op: "download to", Path: scratch.Dir, Err: syscall.ENOSPC}
	}
	dst, err := createFile(filepath.Join(scratch.Dir, "download-"+rand.Text()))
	if err != nil {
		return nil, err
	}
	f := &File{request: r, isDownload: true}
	downloadErr := r.download(ctx, dst)
	closeErr := dst.Close()
	if err = cmp.Or(downloadErr, closeErr); err == nil {
		f.File, err = os.Open(dst.Name())
	}
	if err != nil {
		scratch.Remove(dst.Name())
		return nil, err
	}
	return f, nil
}
