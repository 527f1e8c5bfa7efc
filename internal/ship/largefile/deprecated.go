package largefile

import (
	"context"

	"weir/internal/record/fileref"
)

// Programs can reach these methods of release 0.6.0 through runner.Config.Files, so they stay.

// PlaceInput creates a copy of f, or of body if f is nil, and returns its path.
//
// Deprecated: Use CopyInput.
func (w *Workspace) PlaceInput(ctx context.Context, name string, f *File, body []byte, _ bool) (string, error) {
	c, err := w.CopyInput(ctx, name, f, body, fileref.Attributes{})
	return c.Path, err
}

// Verify returns an error unless the file still has the content of its reference.
//
// Deprecated: Each copy and each reader verifies the content.
func (f *File) Verify(ctx context.Context) error { return f.verify(ctx) }

// IsLinked returns false.
//
// Deprecated: A program always gets a copy.
func (f *File) IsLinked() bool { return false }

// HasBlockedWriter returns false.
//
// Deprecated: Writers are never blocked.
func (f *File) HasBlockedWriter() bool { return false }

// UnblockWriters does nothing.
//
// Deprecated: Writers are never blocked.
func (f *File) UnblockWriters() {}
