package filelist

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// Store is the interface through which a tap reads a store such as S3. Its methods retry transient errors until their
// context ends, so any other error is permanent. A missing object is reported as fs.ErrNotExist, and denied access as
// fs.ErrPermission. The methods are safe for concurrent use.
type Store interface {
	// List calls yield for each object whose path starts with prefix, in path order, until yield returns false. Unless
	// recursive is set, it omits objects that have a slash after the prefix.
	List(ctx context.Context, prefix string, recursive bool, yield func(Object) bool) error
	// Stat describes one object. It may be permitted where List is not.
	Stat(ctx context.Context, path string) (Object, error)
	// Open returns a download of an object from offset on. It does not send a request yet.
	Open(o Object, offset int64) Download
	// Away reports an outage of the store, by returning the error of a request that is being retried. It returns nil while
	// the store is available.
	Away() error
}

// Object describes one version of an object, as a listing reports it.
type Object struct {
	Path    string    // includes the scheme and the bucket
	Size    int64     // in bytes; a download may differ, as when the store decompresses the object while serving it
	Written time.Time // modification time
	Version string    // changes with the content
}

// Download reads one version of an object. It is not safe for concurrent use.
type Download interface {
	// Read behaves like io.Reader.Read. It returns ErrReplaced if the store has a different version by now.
	Read(ctx context.Context, p []byte) (int, error)
	Close()
}

// ErrReplaced reports that an object's version differs from the one that was listed.
var ErrReplaced = errors.New("the object was replaced while it was read")

// ByteRange selects the lines of a file that start at an offset in [start, end). An end of -1 means the end of the
// file.
type ByteRange struct{ Start, End int64 }

// Extent is an object, or a range of one, that is read as if it were a file.
type Extent struct {
	Object
	ByteRange
}

// IsRange reports whether the extent is only one of several of its object.
func (p *Extent) IsRange() bool { return p.Start > 0 || p.End < p.Size }

// rangePathPrefix starts the synthetic path of every range of an object but the first.
const rangePathPrefix = "the range at byte "

// RangePathOf returns the path under which a listing has the range of an object that starts at start.
func RangePathOf(object string, start int64) string {
	return fmt.Sprintf("%s%d of %s", rangePathPrefix, start, object)
}
