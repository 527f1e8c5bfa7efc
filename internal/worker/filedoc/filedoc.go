// Package filedoc gives a function each file as the document {path, bytes}.
//
// The document takes the file's place before any other layer of the handler sees it, so batches, merges and the response cache
// need no special case. The inlet still has the original record, which is what a dead letter stores.
//
// A role's result for a file is marked as a file too, since a directory sink needs its name. Results must not be wrapped again, and
// the graph cannot tell them apart, because neither a shipped role nor a replay has it. The record itself says which it is: see
// isOriginal.
package filedoc

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"path"
	"strings"

	"golang.org/x/sync/semaphore"

	"weir/internal/base/rawjson"
	"weir/internal/record/docbuffer"
	"weir/internal/record/fileref"
	"weir/internal/ship/largefile"
	"weir/internal/worker/workerconfig"
	"weir/stream"
)

// maxLoadedBytes limits the files above record-max that a role has in memory. One of the largest is read while another has its call.
const maxLoadedBytes = 2 * docbuffer.MaxBytes

// A Converter prepares the files among the records of one function. A nil *Converter changes nothing.
type Converter struct {
	parsesAll bool                // the role has `input: json`
	loaded    *semaphore.Weighted // counts toward maxLoadedBytes
}

// New returns the Converter of a role, or nil if that is no function, or takes paths or slices.
func New(cfg workerconfig.Config) *Converter {
	if cfg.Function == nil || cfg.InputPath || cfg.Slices != nil {
		return nil
	}
	return &Converter{parsesAll: cfg.Function.TakesJSON, loaded: semaphore.NewWeighted(maxLoadedBytes)}
}

// LoadsFileRefs reports whether the role takes files above record-max.
func (c *Converter) LoadsFileRefs() bool { return c != nil && !c.parsesAll }

// Handle calls handle with a batch in which documents replace the files of b. It nacks the files that cannot be read.
func (c *Converter) Handle(ctx context.Context, b *stream.Batch, handle func(context.Context, *stream.Batch) error) error {
	if c == nil {
		return handle(ctx, b)
	}
	hasFiles, loadedBytes := false, int64(0)
	for i := range b.Records {
		if r := &b.Records[i]; r.IsFile() {
			hasFiles = true
			if ref, isRef := fileref.Of(r.Header); isRef && ref.Size <= docbuffer.MaxBytes {
				loadedBytes += ref.Size
			}
		}
	}
	if !hasFiles {
		return handle(ctx, b)
	}
	if loadedBytes = min(loadedBytes, maxLoadedBytes); loadedBytes > 0 {
		if err := c.loaded.Acquire(ctx, loadedBytes); err != nil {
			return context.Cause(ctx)
		}
		defer c.loaded.Release(loadedBytes)
	}
	return largefile.HandleConverted(ctx, b, handle, func(_ int, r *stream.Record) error { return c.convert(ctx, r) })
}

// Convert brings a copy of a record into the form that a function without the key input gets.
func Convert(ctx context.Context, r *stream.Record) error { return new(Converter).convert(ctx, r) }

// convert brings a copy of a record into the form that the function gets.
func (c *Converter) convert(ctx context.Context, r *stream.Record) (err error) {
	if !r.IsFile() {
		return nil
	}
	content, isJSON := r.Body, strings.EqualFold(path.Ext(r.Header[fileref.HeaderName]), ".json")
	isWrapped := !c.parsesAll && !isJSON && isOriginal(r)
	if ref, isRef := fileref.Of(r.Header); isRef {
		if content, err = load(ctx, r, ref, isWrapped); err != nil {
			return err
		}
	}
	if isWrapped {
		buffer := docbuffer.New(r.ID.Gen, docbuffer.Descriptor{Kind: docbuffer.Bytes}, content)
		text := rawjson.Normal.AppendQuoted([]byte(`{"path":`), []byte(strings.ToValidUTF8(pathOf(r), "\uFFFD")))
		r.Body, r.Buffers = append(buffer.AppendReference(append(text, `,"bytes":`...)), '}'), docbuffer.NewFileSet(buffer)
	}
	r.Header = maps.Clone(r.Header) // The outputs inherit it.
	delete(r.Header, fileref.Header)
	delete(r.Header, fileref.HeaderAttributes)
	return nil
}

// isOriginal reports whether a file is as a tap has read it, or as a role with `output: files` has written it. Both set
// HeaderAttributes, which programs and functions remove. Other roles pass it on, as earlier releases did, so the content counts too.
func isOriginal(r *stream.Record) bool {
	if r.Header[fileref.HeaderAttributes] == "" {
		return false
	}
	return isOutputFile(r) || fileref.HasInputHash(r.Header, r.ID.Sum)
}

func isOutputFile(r *stream.Record) bool {
	_, isOutput := fileref.AttributesOf(r.Header, r.Body)
	return isOutput
}

// pathOf returns the field path. A role's output file has none that lasts, so it gets the one that it would have in a directory sink.
func pathOf(r *stream.Record) string {
	if isOutputFile(r) {
		return path.Join(r.Header[fileref.HeaderDir], r.Header[fileref.HeaderName])
	}
	return r.Header[fileref.HeaderPath]
}

// load returns the content of a file above record-max, which only bytes may exceed.
func load(ctx context.Context, r *stream.Record, ref fileref.Ref, isWrapped bool) ([]byte, error) {
	const remedy = "set input: path, so that the function gets the file's path"
	switch name := fileref.Describe(r.Header); {
	case !isWrapped:
		return nil, stream.Poison(fmt.Errorf("%s has %d bytes, more than record-max allows for JSON: raise that, or %s", name, ref.Size, remedy))
	case ref.Size > docbuffer.MaxBytes:
		return nil, stream.Poison(fmt.Errorf("%s has more than %d MiB: %s", name, docbuffer.MaxBytes>>20, remedy))
	}
	content := bytes.NewBuffer(make([]byte, 0, ref.Size+bytes.MinRead)) // ReadFrom would grow a buffer with less to spare.
	err := largefile.ScopeOf(ctx).CopyTo(ctx, r.Header, content)
	return content.Bytes(), err
}
