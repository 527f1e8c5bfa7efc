package read

// With `records: file`, a file above record-max becomes a reference, and the tap's node serves its content on request. On a
// cluster, so does an object of any size, which the next role downloads from the store.

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"os"
	"time"

	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/text"
	"weir/internal/record/fileref"
	"weir/internal/ship/largefile"
)

// objectReadTimeout limits a read for another node, which the store would retry throughout an outage. That node has given up
// its request by then.
const objectReadTimeout = 30 * time.Second

// FileInputs implements largefile.Tap.
func (t *filesTap) FileInputs() (largefile.Inputs, bool) {
	inputs := largefile.Inputs{Name: t.Partition, Contains: t.ContainsPath}
	if t.Objects != nil {
		inputs.OpenObject = func(ctx context.Context, path string, ref fileref.Ref, from int64) io.ReadCloser {
			return &servedObject{ctx, t.Objects.Store.Open(filelist.Object{Path: path, Size: ref.Size, Version: ref.Version}, from), ref.Size - from}
		}
		if store, ok := t.Objects.Store.(largefile.ObjectStore); ok {
			if inputs.LoadObject = store.LoadObject; text.TrackingOf(t.Config).SignsRequests {
				inputs.SignObject = store.SignObject
			}
		}
	}
	return inputs, t.Config.Files
}

// sendsRefs reports whether the tap leaves even the objects that fit into a record to the next role.
func (t *filesTap) sendsRefs(ctx context.Context) bool {
	return t.Config.Files && text.TrackingOf(t.Config).SendsRefs && largefile.ScopeOf(ctx) != nil
}

// referTo returns the reference for a file that is too large for a record, and the file's CRC-32C for the read history.
// That of an object would take a download, so the checksum of its version stands in.
func (r *wholeFileReader) referTo(ctx context.Context, path string, tooLarge *FileSizeError) (ref fileref.Ref, crc uint32, err error) {
	scope := largefile.ScopeOf(ctx)
	if scope == nil {
		return ref, 0, tooLarge
	}
	inputs, _ := r.tap.FileInputs()
	scope.ServeInputs(inputs) // The runner has not seen this tap if it is wrapped, or has the settings before an edit.
	if r.storeView != nil {
		object, size := r.storeView.FindExtent(path), tooLarge.Size
		if size == math.MaxInt64 { // The view has not opened the object.
			size = object.Size
		}
		ref = scope.ObjectRef(size, object.Version)
		crc = crc32.Checksum([]byte(ref.Version), filepos.CRCTable())
	} else {
		ref, crc, err = referToLocalFile(ctx, scope, path)
	}
	if err != nil {
		return ref, 0, fmt.Errorf("read the input: %w", err)
	}
	return ref, crc, nil
}

func referToLocalFile(ctx context.Context, scope *largefile.Scope, path string) (fileref.Ref, uint32, error) {
	f, err := os.Open(path)
	if err != nil {
		return fileref.Ref{}, 0, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return fileref.Ref{}, 0, err
	}
	checksum := crc32.New(filepos.CRCTable())
	ref, err := scope.InputRef(ctx, f, info, checksum)
	return ref, checksum.Sum32(), err
}

// servedObject reads an object on behalf of a downstream role.
type servedObject struct {
	ctx       context.Context
	download  filelist.Download
	remaining int64 // bytes, according to the reference
}

func (o *servedObject) Read(p []byte) (int, error) {
	ctx, cancel := context.WithTimeout(o.ctx, objectReadTimeout)
	defer cancel()
	n, err := o.download.Read(ctx, p)
	o.remaining -= int64(n)
	switch {
	case errors.Is(err, filelist.ErrReplaced), err == io.EOF && o.remaining > 0:
		err = largefile.ErrChanged
	case err != nil && err != io.EOF && ctx.Err() == nil: // The store has retried all transient errors.
		err = largefile.Unreadable(err)
	}
	return n, err
}

func (o *servedObject) Close() error {
	o.download.Close()
	return nil
}
